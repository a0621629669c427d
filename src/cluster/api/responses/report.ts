/**
 * The response schemas for the dashboard and `/metrics`, which describe all pools and their traffic as
 * one load balancer sees them. Timestamps are Unix times in milliseconds, according to the agent's
 * clock. Strings may come from untrusted peers.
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
  problem: text.optional().describe('A short description of a problem with the load balancer itself.'),
  isDown: boolean
    .optional()
    .describe(
      "True while the load balancer's HAProxy is down. No traffic is measured during that time.",
    ),
})
export type ReportBalancer = Infer<typeof ReportBalancer>

export const ReportAddress = z
  .object({
    ip: text,
    active: texts,
    moves: integer.describe('How many times the virtual IP has moved since this agent started.'),
    balancers: z.array(
      z.object({
        name: text,
        role: text.describe(
          'One of the roles in `GET /v1/addresses`, or `former active` or `unknown`.',
        ),
        note: text.describe('For example `ready; still has 14 connections, oldest 3 m`.'),
        needsLook: boolean.describe(
          'True if an unexpected problem prevents the load balancer from serving the virtual IP properly.',
        ),
      }),
    ),
    notes: texts.describe('Info-level alerts about the virtual IP.'),
  })
  .describe('A virtual IP that moves between load balancers.')
export type ReportAddress = Infer<typeof ReportAddress>

export const ReportContainer = z
  .object({
    name: text.describe("The container's name, as in `docker ps`. You can pass it to `muster why`."),
    host: text.describe('The member on which the container runs.'),
    project: text.optional().describe("The container's Compose project or Swarm stack."),
    service: text.optional().describe("The container's service in that project or stack."),
    image: text.optional().describe("The container's image, including the tag."),
    health: z
      .enum(['starting', 'healthy', 'unhealthy'])
      .optional()
      .describe(
        "The result of Docker's health check. Absent if the container has no health check, or isn't running.",
      ),
    notes: texts.describe('Notes on labels that are ignored or do not work as intended.'),
  })
  .describe(
    "A labeled container that Muster didn't start. Muster doesn't have its log, and can't restart it.",
  )
export type ReportContainer = Infer<typeof ReportContainer>

export const ReportRefusal = z
  .object({
    container: ReportContainer,
    routes: texts.describe(
      'The routes that the container claims, for example `shop.example.org/api`. Empty if its labels contain no valid route.',
    ),
    code: text.describe('The reason for the refusal, such as `host-not-listed`.'),
    sentence: text.describe('The explanation that `muster why` gives.'),
  })
  .describe('Routes that a container claims, but that this load balancer does not serve.')
export type ReportRefusal = Infer<typeof ReportRefusal>

export const ReportServer = z.object({
  id: text.describe(
    "The server's pool, member and port, such as `web/web-2:3000`. The ID only changes if the service uses `port: auto`.",
  ),
  name: text.describe('The name to pass to `muster why` and `muster drain`.'),
  member: text
    .optional()
    .describe(
      'The member that runs the server. Absent for a server that is hard-coded in the template. Such a server does not support any actions.',
    ),
  container: ReportContainer.optional().describe(
    "Only present for a server that comes from container labels. In a user interface, show the container's name for such a server.",
  ),
  address: text.optional(),
  state: z
    .enum(['ready', 'drained', 'draining', 'out'])
    .describe(
      "`drained` means that an operator drained the server, and can undo that. `draining` means that the server's own agent is draining it.",
    ),
  needsLook: boolean.describe(
    'True if the server needs attention, which can be the case even while it is `ready`.',
  ),
  note: text.describe('A short note, such as `crashed`. Empty if the server has no problem.'),
  sentence: text
    .optional()
    .describe('The explanation that `muster why` gives. Absent if the server has no problem.'),
  errorLine: text.optional().describe("The line from the server's log that explains its last crash."),
  isSlow: boolean
    .optional()
    .describe(
      'True if the server gets less traffic because it is slow. In that case its metrics always include `responseMs`.',
    ),
  weight: integer
    .optional()
    .describe(
      "The server's weight. Only present while the server is in rotation and the pool's servers have different weights.",
    ),
  isBackup: boolean
    .optional()
    .describe('True if the server only gets requests while no other server is up.'),
  isCutOff: boolean
    .optional()
    .describe(
      "True if a network partition separates this node from the server's agent. The server itself may be healthy.",
    ),
  unreachable: text
    .optional()
    .describe(
      "Why restarts, logs and metrics are unavailable from the server's agent. Absent if the agent is reachable.",
    ),
})
export type ReportServer = Infer<typeof ReportServer>

export const ReportPool = z.object({
  name: text,
  title: text.describe(
    "The pool's display name, which you can pass to `muster why`. For a pool that comes from container labels, it looks like `shop.example.org` or `example.org/api`. Otherwise it equals `name`.",
  ),
  needsServer: boolean
    .optional()
    .describe('True if the pool should have a server in rotation, but has none.'),
  servers: z
    .array(ReportServer)
    .describe("The pool's servers, sorted by name. A server that crashed stays in the list."),
})
export type ReportPool = Infer<typeof ReportPool>

export const ReportRoute = z
  .object({
    host: text
      .optional()
      .describe("The route's domain. Absent for the route that matches all other domains."),
    path: text.optional(),
    pool: text
      .optional()
      .describe(
        "The route's pool. Absent if no pool serves the route, in which case the load balancer responds with an error.",
      ),
    certificateEndMs: number.optional(),
  })
  .describe('Where the requests for a domain and path are sent.')
export type ReportRoute = Infer<typeof ReportRoute>

export const ReportAction = z.object({
  label: text.describe('The text of the button.'),
  command: text.optional().describe('The command that does the same as the button, if there is one.'),
  method: z.enum(['POST', 'DELETE']),
  path: text.describe(
    'The path of the request, including its parameters, such as `/v1/drain?server=api-2`.',
  ),
})
export type ReportAction = Infer<typeof ReportAction>

export const ReportJob = z
  .object({
    title: text.describe('For example `Draining api-2`.'),
    note: text.describe('For example `3 requests left` or `1 of 4 hosts done`.'),
    progress: number.optional().describe("The job's progress, from 0 to 1. Absent if it is unknown."),
    stop: ReportAction.optional().describe(
      "The action that stops the job. Absent if the job can't be stopped.",
    ),
  })
  .describe('A drain, restart or deploy that is in progress.')
export type ReportJob = Infer<typeof ReportJob>

export const ReportChange = z.object({
  atMs: number,
  what: text.describe(
    'A description of the change. Repeated changes are combined, as in `web-2 crashed, 4 times`.',
  ),
  why: text,
  who: text.describe('The person who made the change. Empty if the change was automatic.'),
  isFault: boolean,
  isOutage: boolean.optional().describe('True if a critical alert started firing.'),
})
export type ReportChange = Infer<typeof ReportChange>

export const ReportProvider = z
  .object({
    name: text.describe('For example `cluster`, `docker` or `consul`.'),
    list: text.optional().describe('What the provider reads, such as a file or the name of a service.'),
    pool: text
      .optional()
      .describe('The pool that the provider supplies. Absent if it can supply servers for any pool.'),
    state: z
      .enum(['ok', 'incomplete', 'unknown'])
      .describe(
        '`incomplete` means that some entries were refused. `unknown` means that the provider currently has no list, so its last known servers are kept.',
      ),
    servers: integer.describe('The number of servers from this provider.'),
    note: text.describe('The reason for the state. Empty if the state is `ok`.'),
  })
  .describe('A source of servers on this load balancer.')
export type ReportProvider = Infer<typeof ReportProvider>

export const HealthReport = z
  .object({
    name: text.optional().describe('The setting `dashboard.name`.'),
    colour: text.optional().describe('The setting `dashboard.colour`.'),
    node: text.describe('The load balancer that produced the report.'),
    hears: z
      .object({ alive: integer, all: integer })
      .describe(
        '`alive` is the number of members that this node can reach, and `all` is the number that it should be able to reach. Both numbers include this node.',
      ),
    status: Status,
    alerts: z
      .array(Alert)
      .describe('Up to 100 alerts that are firing on any load balancer, most severe first.'),
    addresses: texts.describe(
      'The addresses on which this load balancer accepts requests, such as `:443`.',
    ),
    balancers: z.array(ReportBalancer).describe('The load balancers, starting with this node.'),
    sharedAddresses: z.array(ReportAddress).optional(),
    pools: z.array(ReportPool),
    scale: z.array(ScaleReport).optional().describe('All services and pools with `scale`.'),
    sinks: z
      .array(SinkReport)
      .optional()
      .describe(
        'The log sinks of all hosts. Requires `log.ship` to be set on this load balancer too. Absent in historical reports.',
      ),
    providers: z
      .array(ReportProvider)
      .optional()
      .describe('The providers configured on this load balancer. Absent in historical reports.'),
    routes: z.array(ReportRoute),
    refusals: z
      .array(ReportRefusal)
      .optional()
      .describe(
        'Up to 100 routes that containers claimed but the load balancer refused. Absent if there are none.',
      ),
    jobs: z.array(ReportJob),
    applications: z
      .array(ReportApplication)
      .optional()
      .describe('The deployed applications. Absent if there are none.'),
    changes: z
      .array(ReportChange)
      .describe(
        'The changes made in the last hour, newest first. The list has at most 50 entries, and always includes the last five changes.',
      ),
  })
  .describe('Everything that the dashboard shows, except for traffic metrics.')
export type HealthReport = Infer<typeof HealthReport>

export const TrafficMetrics = z.object({
  requests: number.describe('The number of requests per second.'),
  failed: number.describe('The number of failed requests per second.'),
  waiting: number.describe('The number of requests that are waiting for a server.'),
  responseMs: number
    .optional()
    .describe(
      'The mean time to the first byte, in milliseconds. Absent below 10 requests per second, because the value would be stale.',
    ),
  times: ResponseTimes.optional().describe(
    'The response times over the last 10 seconds, or over a longer period if there were few requests. Absent if there was no response in the last hour, or if the access log is off.',
  ),
})
export type TrafficMetrics = Infer<typeof TrafficMetrics>

export const RequestCounts = z.object({
  requests: integer.describe('The number of requests, including failed ones.'),
  failed: integer.describe(
    'The number of requests that got a 5xx status, a broken response, or no response.',
  ),
  clientErrors: integer.describe(
    "The number of requests that got a 4xx status. These don't count as failed.",
  ),
  times: ResponseTimes.optional(),
})
export type RequestCounts = Infer<typeof RequestCounts>

export const RecentCounts = z
  .object({
    total: RequestCounts.describe(
      'The totals, which include requests and connections that reached no pool.',
    ),
    pools: z
      .record(text, RequestCounts)
      .describe('The counts by pool. A pool that had no requests may be absent.'),
    missing: z
      .array(MissingBalancer)
      .optional()
      .describe('The load balancers that are missing from the counts. Absent if all were counted.'),
  })
  .describe('Request counts for the last 5 minutes, across all load balancers.')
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
      .describe(
        'The metrics by server `id`. In large pools, the agent reads these metrics less often. If this field is absent, the previous values still apply.',
      ),
    balancers: z
      .record(text, number)
      .describe('The requests per second on every known load balancer, including this one.'),
    missing: z
      .array(MissingBalancer)
      .optional()
      .describe(
        'The load balancers that are missing from the metrics. Absent if the metrics are complete.',
      ),
  })
  .describe('The combined traffic of all load balancers.')
export type TrafficSample = Infer<typeof TrafficSample>

export const PastMetrics = TrafficMetrics.extend({ atMs: number })

export const TrafficHistory = z
  .object({
    seconds: z.array(PastMetrics).describe('One sample per second, for the last ten minutes.'),
    hour: z.array(PastMetrics).describe('One sample every ten seconds, for the last hour.'),
  })
  .describe(
    "Past traffic metrics, oldest first. There are no samples for times when the agent or HAProxy wasn't running.",
  )
export type TrafficHistory = Infer<typeof TrafficHistory>

export const ReportMoment = z.object({
  atMs: number,
  report: HealthReport,
  traffic: TrafficSample.optional().describe(
    'The traffic at that time, including `servers`. Absent if nothing was measured.',
  ),
})
export type ReportMoment = Infer<typeof ReportMoment>

export const ApplicationStatus = ReportApplication.extend({
  summary: Summary,
  alerts: HealthReport.shape.alerts,
  recent: RequestCounts.optional().describe(
    "The requests to the application's pools in the last 5 minutes. `times` refers to its slowest pool.",
  ),
  services: z.array(ReportService),
  asleep: texts
    .optional()
    .describe(
      'The entries in `domains` whose service is scaled to zero. A request to one of them starts a replica.',
    ),
  usage: z.array(HostUsage).optional(),
  backups: z.array(VolumeReport).optional(),
  deploys: z.array(ReportDeploy).describe('Up to 10 deploys, newest first.'),
}).describe('The status of one application across all of its hosts.')
export type ApplicationStatus = Infer<typeof ApplicationStatus>

export const ReportEvent = z
  .discriminatedUnion('event', [
    z
      .object({ event: z.literal('report'), data: ReportMoment })
      .describe('Sent as the first event, and again whenever the report changes.'),
    z.object({ event: z.literal('traffic'), data: TrafficSample }).describe('Sent every second.'),
    z
      .object({ event: z.literal('bye'), data: z.object({ why: z.enum(['handover', 'stop']) }) })
      .describe(
        'Sent when the agent exits. With `handover`, HAProxy keeps running and another agent takes over.',
      ),
  ])
  .describe('A server-sent event. Its `data` is JSON.')
export type ReportEvent = Infer<typeof ReportEvent>

export const PrometheusText = z
  .string()
  .describe("Metrics in Prometheus's text format. They are listed in docs/reference/metrics.md.")
