/**
 * All pools and their traffic as one balancer sees them: the data of the dashboard and `/metrics`.
 * Times are Unix times in ms by the agent's clock. Texts can come from untrusted peers.
 */
import * as z from 'zod'
import { Alert, Status, Summary } from './alerts.ts'
import {
  HostUsage,
  ReportApplication,
  ReportDeploy,
  ReportService,
  VolumeReport,
} from './applications.ts'
import { boolean, type Infer, integer, number, text, texts } from './common.ts'
import { ResponseTimes, MissingBalancer } from './metrics.ts'
import { ScaleReport } from './scale.ts'
import { SinkReport } from './sinks.ts'

export const ReportBalancer = z.object({
  name: text,
  problem: text.optional().describe('A fault of the balancer itself, in a few words.'),
  isDown: boolean.optional().describe('True while its HAProxy is down. Nothing is measured then.'),
})
export type ReportBalancer = Infer<typeof ReportBalancer>

export const ReportAddress = z
  .object({
    ip: text,
    active: texts,
    moves: integer.describe("The number of its moves since this agent's start."),
    balancers: z.array(
      z.object({
        name: text,
        role: text.describe('As in `GET /v1/addresses`, or `former active` or `unknown`.'),
        note: text.describe('For example `ready; still has 14 connections, oldest 3 m`.'),
        needsLook: boolean.describe(
          'True if it could not serve the address well, and nobody wanted that.',
        ),
      }),
    ),
    notes: texts.describe('Its alerts with the severity `info`.'),
  })
  .describe('An address that the balancers share.')
export type ReportAddress = Infer<typeof ReportAddress>

export const ReportContainer = z
  .object({
    name: text.describe('As in `docker ps`. `muster why` takes it.'),
    host: text.describe('The member on which it runs.'),
    project: text.optional().describe('Its Compose project, or its Swarm stack.'),
    service: text.optional().describe('Its service in that project.'),
    image: text.optional().describe('With its tag.'),
    health: z
      .enum(['starting', 'healthy', 'unhealthy'])
      .optional()
      .describe("The result of Docker's health check. Absent if it has none, or does not run."),
    notes: texts.describe('Its labels that have no effect, or not the wanted one.'),
  })
  .describe(
    'A container with labels. Others have started it: Muster has no log of it, and cannot restart it.',
  )
export type ReportContainer = Infer<typeof ReportContainer>

export const ReportRefusal = z
  .object({
    container: ReportContainer,
    routes: texts.describe(
      'For example `shop.example.org/api`. Empty if the labels name no valid one.',
    ),
    code: text.describe('The reason, such as `host-not-listed`.'),
    sentence: text.describe('The sentence of `muster why`.'),
  })
  .describe('Requests that a container asks for, and that have no pool on this balancer.')
export type ReportRefusal = Infer<typeof ReportRefusal>

export const ReportServer = z.object({
  id: text.describe('Pool, member and port, such as `web/web-2:3000`. Only `port: auto` changes it.'),
  name: text.describe('The name for `muster why` and `muster drain`.'),
  member: text
    .optional()
    .describe('Absent for a server that the template lists itself. Nothing can be done with it.'),
  container: ReportContainer.optional().describe(
    'Only with labels. People know the server by this name.',
  ),
  address: text.optional(),
  state: z
    .enum(['ready', 'drained', 'draining', 'out'])
    .describe('`drained`: by an operator, who can take it back. `draining`: by its own agent.'),
  needsLook: boolean.describe('True if somebody should look at the server. It can still be `ready`.'),
  note: text.describe('A few words, such as `crashed`. Empty if all is well.'),
  sentence: text.optional().describe('The sentence of `muster why`. Absent if all is well.'),
  errorLine: text.optional().describe('The line of its log that explains its last crash.'),
  isSlow: boolean
    .optional()
    .describe(
      'True if it gets less traffic, because it is slow. Its metrics then always have `responseMs`.',
    ),
  weight: integer
    .optional()
    .describe('Only while it is in traffic, and the servers of the pool have different weights.'),
  isBackup: boolean.optional().describe('True if it gets requests only while no other server is up.'),
  isCutOff: boolean
    .optional()
    .describe('True if this node is cut off from its agent. The server itself may be well.'),
  unreachable: text
    .optional()
    .describe('Why its agent cannot be asked for a restart, logs or metrics. Absent: it can.'),
})
export type ReportServer = Infer<typeof ReportServer>

export const ReportPool = z.object({
  name: text,
  title: text.describe(
    'The name for people: `shop.example.org` or `example.org/api` for a pool of labels, otherwise `name`. `muster why` takes it.',
  ),
  needsServer: boolean.optional().describe('True if no server is in traffic, and that is a fault.'),
  servers: z
    .array(ReportServer)
    .describe('Sorted by name. A server that has crashed stays in the list.'),
})
export type ReportPool = Infer<typeof ReportPool>

export const ReportRoute = z
  .object({
    host: text.optional().describe('Absent: all other names.'),
    path: text.optional(),
    pool: text
      .optional()
      .describe('Absent: no pool serves it, and the balancer answers with an error.'),
    certificateEndMs: number.optional(),
  })
  .describe('Where requests for a host name and a path go.')
export type ReportRoute = Infer<typeof ReportRoute>

export const ReportAction = z.object({
  label: text.describe('The text of the button.'),
  command: text.optional().describe('The same action on the command line, if there is one.'),
  method: z.enum(['POST', 'DELETE']),
  path: text.describe('With its parameters, such as `/v1/drain?server=api-2`.'),
})
export type ReportAction = Infer<typeof ReportAction>

export const ReportJob = z
  .object({
    title: text.describe('For example `Draining api-2`.'),
    note: text.describe('For example `3 requests left` or `1 of 4 hosts done`.'),
    progress: number.optional().describe('From 0 to 1. Absent: not known.'),
    stop: ReportAction.optional().describe('Absent if the job cannot be stopped.'),
  })
  .describe('A drain, a restart or a deploy that runs now.')
export type ReportJob = Infer<typeof ReportJob>

export const ReportChange = z.object({
  atMs: number,
  what: text.describe('Repeats are folded, such as `web-2 crashed, 4 times`.'),
  why: text,
  who: text.describe('Empty if no person did it.'),
  isFault: boolean,
  isOutage: boolean.optional().describe('True if a critical alert began.'),
})
export type ReportChange = Infer<typeof ReportChange>

export const ReportProvider = z
  .object({
    name: text.describe('For example `cluster`, `docker` or `consul`.'),
    list: text.optional().describe('What it reads, such as a file or the name of a service.'),
    pool: text.optional().describe('Absent: it has servers for any pool.'),
    state: z
      .enum(['ok', 'incomplete', 'unknown'])
      .describe(
        '`incomplete`: some entries are refused. `unknown`: it has no list now, and its last servers stay.',
      ),
    servers: integer.describe('The number of its servers.'),
    note: text.describe('The reason for the state. Empty with `ok`.'),
  })
  .describe('A source of servers on this balancer.')
export type ReportProvider = Infer<typeof ReportProvider>

export const HealthReport = z
  .object({
    name: text.optional().describe('The setting `dashboard.name`.'),
    colour: text.optional().describe('The setting `dashboard.colour`.'),
    node: text.describe('The balancer that reports.'),
    hears: z
      .object({ alive: integer, all: integer })
      .describe(
        'Numbers of members that this node hears, and that it should hear. Both count this node.',
      ),
    status: Status,
    alerts: z
      .array(Alert)
      .describe('The alerts that fire on any balancer. The worst is first. At most 100.'),
    addresses: texts.describe('The addresses on which this balancer takes requests, such as `:443`.'),
    balancers: z.array(ReportBalancer).describe('This node is first.'),
    sharedAddresses: z.array(ReportAddress).optional(),
    pools: z.array(ReportPool),
    scale: z.array(ScaleReport).optional().describe('All services and pools with `scale`.'),
    sinks: z
      .array(SinkReport)
      .optional()
      .describe(
        'The sinks of `log.ship` on all hosts, if this balancer has one. Absent for a past time.',
      ),
    providers: z.array(ReportProvider).optional().describe('Absent for a past time.'),
    routes: z.array(ReportRoute),
    refusals: z.array(ReportRefusal).optional().describe('Absent if there is none. At most 100.'),
    jobs: z.array(ReportJob),
    applications: z.array(ReportApplication).optional().describe('Absent if there is none.'),
    changes: z
      .array(ReportChange)
      .describe(
        'The changes of the last hour, but at least the last five. The newest is first. At most 50.',
      ),
  })
  .describe('All that the dashboard shows, except metrics of traffic.')
export type HealthReport = Infer<typeof HealthReport>

export const TrafficMetrics = z.object({
  requests: number.describe('All requests a second.'),
  failed: number.describe('Failed requests a second.'),
  waiting: number.describe('Number of requests that wait for a server.'),
  responseMs: number
    .optional()
    .describe(
      'Mean time to the first byte. Absent with less than 10 requests a second, because it would be old.',
    ),
  times: ResponseTimes.optional().describe(
    'Of the last 10 s. With few requests, of a longer time. Absent without a response in the last hour, and without an access log.',
  ),
})
export type TrafficMetrics = Infer<typeof TrafficMetrics>

export const RequestCounts = z.object({
  requests: integer.describe('All requests, the failed ones included.'),
  failed: integer.describe('Requests that got a 5xx, a broken response, or none.'),
  clientErrors: integer.describe('Requests that got a 4xx. They have not failed.'),
  times: ResponseTimes.optional(),
})
export type RequestCounts = Infer<typeof RequestCounts>

export const RecentCounts = z
  .object({
    total: RequestCounts.describe('Also has the requests and connections that reached no pool.'),
    pools: z.record(text, RequestCounts).describe('A pool without a request can be absent.'),
    missing: z.array(MissingBalancer).optional().describe('Absent if all balancers are counted.'),
  })
  .describe('The requests of the last 5 minutes, on all balancers.')
export type RecentCounts = Infer<typeof RecentCounts>

export const TrafficSample = z
  .object({
    atMs: number,
    recent: RecentCounts.optional(),
    total: TrafficMetrics,
    pools: z.record(text, TrafficMetrics),
    servers: z
      .record(text, TrafficMetrics)
      .optional()
      .describe('By `id`. In large pools they are read less often. Absent: the last ones still hold.'),
    balancers: z
      .record(text, number)
      .describe('Requests a second of each balancer that is known, also of this one.'),
    missing: z.array(MissingBalancer).optional().describe('Absent if the metrics are complete.'),
  })
  .describe('The traffic of all balancers together.')
export type TrafficSample = Infer<typeof TrafficSample>

export const PastMetrics = TrafficMetrics.extend({ atMs: number })

export const TrafficHistory = z
  .object({
    seconds: z.array(PastMetrics).describe('Each second of the last ten minutes.'),
    hour: z.array(PastMetrics).describe('Each ten seconds of the last hour.'),
  })
  .describe('The oldest metrics are first. Times without an agent or HAProxy are missing.')
export type TrafficHistory = Infer<typeof TrafficHistory>

export const ReportMoment = z.object({
  atMs: number,
  report: HealthReport,
  traffic: TrafficSample.optional().describe('With `servers`. Absent if nothing was measured then.'),
})
export type ReportMoment = Infer<typeof ReportMoment>

export const ApplicationStatus = ReportApplication.extend({
  summary: Summary,
  alerts: HealthReport.shape.alerts,
  recent: RequestCounts.optional().describe(
    'Of its pools in the last 5 minutes. `times` are those of its slowest pool.',
  ),
  services: z.array(ReportService),
  asleep: texts.optional().describe('The `domains` at which a request would start a replica.'),
  usage: z.array(HostUsage).optional(),
  backups: z.array(VolumeReport).optional(),
  deploys: z.array(ReportDeploy).describe('The newest is first. At most 10.'),
}).describe('One application on all its hosts.')
export type ApplicationStatus = Infer<typeof ApplicationStatus>

export const ReportEvent = z
  .discriminatedUnion('event', [
    z
      .object({ event: z.literal('report'), data: ReportMoment })
      .describe('The first event, and one at each change.'),
    z.object({ event: z.literal('traffic'), data: TrafficSample }).describe('Each second.'),
    z
      .object({ event: z.literal('bye'), data: z.object({ why: z.enum(['handover', 'stop']) }) })
      .describe(
        'The agent ends. With `handover`, HAProxy keeps running and another agent will follow.',
      ),
  ])
  .describe('A server-sent event. Its `data` is JSON.')
export type ReportEvent = Infer<typeof ReportEvent>

export const PrometheusText = z
  .string()
  .describe('The text format of Prometheus. docs/reference/metrics.md lists the metrics.')
