import * as z from 'zod'
import { Alert } from './alerts.ts'
import { ApplicationReport } from './applications.ts'
import { AddressReport } from './addresses.ts'
import { CertificateReport } from './certificates.ts'
import { boolean, type Infer, integer, number, text, texts, Why } from './common.ts'
import { ReportContainer } from './report.ts'
import { ScaleReport } from './scale.ts'
import { ScheduleReport } from './schedules.ts'
import { SinkReport } from './sinks.ts'

export const ServiceReport = z.object({
  name: text,
  state: text,
  pid: integer.optional(),
  restarts: integer.optional(),
  reason: text.optional(),
  why: Why.optional().describe('The machine-readable form of `reason`.'),
  pool: text.optional(),
  port: integer.optional(),
  hasAutoPort: boolean.optional().describe('True if every instance gets its own port.'),
})
export type ServiceReport = Infer<typeof ServiceReport>

export const ServerReport = z.object({
  name: text.describe(
    "The member's name, or `member:port` if the member has several servers in the pool.",
  ),
  container: ReportContainer.optional().describe(
    "Only present for a server that comes from container labels. Use the container's name when you display the server.",
  ),
  address: text,
  state: text,
  reason: text,
  why: Why.optional().describe('The machine-readable form of `reason`.'),
  source: z
    .object({
      provider: text.describe("The provider's name, for example `cluster`, `docker` or `file`."),
      list: text
        .optional()
        .describe(
          "Where the provider found the server, such as a file. Only present if the server doesn't run on a cluster member.",
        ),
    })
    .optional()
    .describe(
      'Where the server comes from. Absent if the server was found in HAProxy, but no provider lists it.',
    ),
  slot: text.optional().describe("The server's name in HAProxy, if the template uses `slots`."),
  sessions: integer.optional(),
  id: text.optional().describe("The server's pool, member and port, for example `web/web-2:3000`."),
})
export type ServerReport = Infer<typeof ServerReport>

export const PoolReport = z.object({
  name: text,
  title: text.optional().describe('The domain and path of a pool that comes from container labels.'),
  isUnused: boolean
    .optional()
    .describe('True for a default pool that has never had a server. Such a pool responds with a 404.'),
  retries: integer
    .optional()
    .describe('The number of retries since the agent started or HAProxy was last reloaded.'),
  waiting: integer.optional().describe('The number of requests that are waiting for a server.'),
  servers: z.array(ServerReport),
  staticServers: z
    .array(z.object({ name: text, address: text, state: text }))
    .optional()
    .describe("Servers that are hard-coded in the template, and don't belong to any member."),
})
export type PoolReport = Infer<typeof PoolReport>

export const BalancerReport = z.object({
  haproxy: z.object({
    pid: integer.optional(),
    version: text.optional(),
    state: text,
    reloads: integer,
    oldWorkers: z
      .array(z.object({ pid: integer, sessions: integer, ageMs: number }))
      .optional()
      .describe('The old HAProxy processes that still have open sessions from before a reload.'),
  }),
  pools: z.array(PoolReport),
  certificates: z.array(CertificateReport).optional(),
  refused: integer
    .optional()
    .describe(
      "The number of invalid endpoints and tags since the agent started. The reasons are in the agent's log.",
    ),
  detections: texts
    .optional()
    .describe(
      'Descriptions of the current problems found by outlier detection, such as a flapping server.',
    ),
  drifts: texts
    .optional()
    .describe('Descriptions of changes that were made to HAProxy outside of Muster, oldest first.'),
  lacksAccessLog: boolean
    .optional()
    .describe(
      "True if HAProxy writes no access log, either because it is turned off or because the template doesn't configure it.",
    ),
  advice: texts.describe('Advice about settings that are missing from the template.'),
})
export type BalancerReport = Infer<typeof BalancerReport>

export const AgentStatus = z.object({
  node: text,
  pid: integer,
  version: text,
  members: z
    .object({ alive: integer, leaving: integer, left: integer, failed: integer })
    .describe("The number of cluster members in each of Serf's states."),
  services: z.array(ServiceReport),
  templates: z
    .array(ServiceReport.pick({ name: true, pool: true }))
    .optional()
    .describe(
      "This host's services that have `scale`, even if the host currently runs none of their replicas.",
    ),
  applications: z
    .array(ApplicationReport)
    .optional()
    .describe('The applications that `muster deploy` deployed to this host.'),
  scale: z
    .array(ScaleReport)
    .optional()
    .describe('All services and pools with `scale` in the cluster.'),
  schedules: z
    .array(ScheduleReport)
    .optional()
    .describe(
      "This host's scheduled jobs. A load balancer also lists the scheduled jobs of other hosts.",
    ),
  balancer: BalancerReport.optional().describe('Only present on load balancers.'),
  addresses: z
    .array(AddressReport)
    .optional()
    .describe('Only present on load balancers that have virtual IPs.'),
  sinks: z
    .array(SinkReport)
    .optional()
    .describe(
      "This host's log sinks, if it has any. A load balancer also lists the sinks of other hosts, with a delay of about 10 seconds.",
    ),
  alerts: z
    .array(Alert)
    .optional()
    .describe(
      'The alerts that `muster doctor` shows, most severe first. They are based on the latest responses from other nodes.',
    ),
})
export type AgentStatus = Infer<typeof AgentStatus>

export const Version = z.object({ version: text })

export const HandoverBegun = z.object({ handover: z.literal('begun') })
