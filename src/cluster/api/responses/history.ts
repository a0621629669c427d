import * as z from 'zod'
import { ApplicationDeploy } from './applications.ts'
import { boolean, type Infer, integer, isoTime, number, text, texts, Why } from './common.ts'
import type { HISTORY_KINDS } from './constants.ts'
import { MemberReport } from './members.ts'
import { ReceiptReport } from './plan.ts'
import { Alert, Status, Summary } from './alerts.ts'

const index = integer.describe(
  'A number that increases with every record, even after a restart or if the clock is set back.',
)
const cut = z
  .record(text, integer)
  .optional()
  .describe(
    'The lists and strings that were truncated because the record was too long, as a map of their paths to their original lengths.',
  )

function recordSchema<const K extends (typeof HISTORY_KINDS)[number], S extends z.ZodRawShape>(
  kind: K,
  fields: S,
) {
  return z.object({ index, at: isoTime, kind: z.literal(kind), ...fields, cut })
}

const memberState = MemberReport.omit({ name: true })
const checkState = z.enum(['ready', 'down'])

export const MemberRecord = recordSchema('member', {
  event: z.enum(['join', 'leave', 'failed', 'update', 'reap']),
  member: text,
  before: memberState.nullable(),
  after: memberState,
  seenBy: text.describe('The node that observed the event and wrote this record.'),
}).describe('A member of the cluster changed.')

export const ServiceRecord = recordSchema('service', {
  service: text,
  before: text.nullable(),
  after: text,
  pid: integer.optional(),
  reason: text.optional(),
  why: Why.optional(),
}).describe('The state of a service on this host changed.')

export const ReceiptRecord = recordSchema('receipt', {
  ...ReceiptReport.shape,
  commands: texts
    .optional()
    .describe('The commands that were sent to HAProxy. Absent in the response to `GET /v1/why`.'),
  problem: text.optional().describe('The reason why the change was not completed.'),
  part: integer
    .optional()
    .describe(
      'The position of this record, from 1 to `parts`, when the changes are split across several records.',
    ),
  parts: integer.optional(),
}).describe('HAProxy was changed.')

export const CommandRecord = recordSchema('command', {
  actor: text,
  command: text,
  outcome: text,
  reason: text.optional().describe('The reason that the operator gave.'),
  tookMs: number.optional(),
  settings: texts.optional().describe('The paths of the settings that `apply` changed.'),
  server: text.optional(),
  refusal: text.optional().describe('The reason why the command was refused.'),
  why: Why.optional(),
  deploy: z
    .object({
      application: text,
      number: integer,
      outcome: text,
      reason: text.optional(),
      buildLines: texts.optional().describe('The last lines of output from a failed build.'),
      offer: ApplicationDeploy.optional(),
    })
    .optional()
    .describe('Only present in the records for the start and the end of a deploy.'),
}).describe('Someone ran a command.')

export const GuardRecord = recordSchema('guard', {
  guard: text.describe('The safeguard that acted: `drain`, `last server` or `min_servers`.'),
  what: text.describe('A description of the event, for example `drained by root@lb-1`.'),
  reason: text.optional(),
  pool: text.optional(),
  server: text.optional(),
  why: z.record(text, z.unknown()).optional().describe('The values that appear in `what`, by name.'),
}).describe("A server was drained, or a stop had to wait for the server's pool.")

export const OutlierRecord = recordSchema('outlier', {
  detector: text.describe(
    'The detector that found the problem: `flapping`, `outlier`, `silent pool`, `slow server` or `mass disappearance`.',
  ),
  what: text.describe(
    'A description of the problem. When the problem is resolved, the description starts with `over:`.',
  ),
  pool: text,
  server: text.optional(),
  why: z.record(text, z.unknown()).optional().describe('The values that appear in `what`, by name.'),
}).describe('Outlier detection found a problem, or a problem that it found earlier was resolved.')

export const CheckRecord = recordSchema('check', {
  pool: text,
  server: text,
  address: text,
  before: checkState,
  after: checkState,
  reason: text,
  why: Why.optional(),
}).describe("HAProxy's health checks took a server out of rotation, or put it back.")

export const AgentRecord = recordSchema('agent', {
  event: z
    .enum(['started', 'stopped', 'handed over', 'gap', 'absent'])
    .describe(
      "`gap` means that the event log couldn't be written for some time. `absent` means that no agent was running between `sinceMs` and this record.",
    ),
  sinceMs: number.optional(),
  node: text.optional(),
  version: text.optional(),
  pid: integer.optional(),
  reason: text.optional(),
  missing: integer.optional().describe('The number of records that were lost in a gap.'),
}).describe('An event in the lifecycle of the agent, or a gap in its event log.')

export const AlertRecord = recordSchema('alert', {
  event: z.enum(['firing', 'changed', 'resolved']),
  alert: Alert.optional(),
  status: Status.describe('The overall status after this event.'),
}).describe('A warning or critical alert fired, changed or was resolved.')

export const ScaleRecord = recordSchema('scale', {
  service: text,
  pool: text.optional(),
  what: text.describe('A description of the event, for example `web: 3 → 5 replicas`.'),
  before: integer
    .optional()
    .describe('The previous number of desired replicas. Only present if that number changed.'),
  after: integer.optional(),
  reason: text.optional(),
  why: Why,
}).describe('The number of replicas changed, or this host started or stopped a replica.')

export const AddressRecord = recordSchema('address', {
  address: text,
  what: text.describe(
    'A description of the event, such as the move of a virtual IP from one load balancer to another.',
  ),
  why: Why.describe(
    'The machine-readable reason. For a move, it has the code `vip-moved` and the fields `from`, `to` and `cause`.',
  ),
}).describe(
  'A virtual IP moved to another load balancer, or is now held by several load balancers or by none.',
)

export const HistoryRecord = z
  .discriminatedUnion('kind', [
    MemberRecord,
    ServiceRecord,
    ReceiptRecord,
    CommandRecord,
    GuardRecord,
    OutlierRecord,
    CheckRecord,
    AgentRecord,
    AlertRecord,
    ScaleRecord,
    AddressRecord,
  ])
  .describe('A record in the event log.')
export type HistoryRecord = Infer<typeof HistoryRecord>

const begins = isoTime.optional().describe('The time of the oldest record in the event log.')

export const HistoryPage = z.object({
  records: z.array(HistoryRecord).describe('The records, sorted by index.'),
  more: boolean.describe(
    'True if more records are available. These are newer records if the request used `after`, and older ones otherwise.',
  ),
  begins,
  damaged: integer.describe('The number of damaged records that were skipped.'),
  problem: text.optional().describe("The reason why the event log currently can't be written."),
})
export type HistoryPage = Infer<typeof HistoryPage>

export const HistoryPools = z
  .object({
    at: isoTime,
    known: boolean.describe('False if the event log begins after `at`.'),
    servers: z.array(
      z.object({
        pool: text,
        server: text,
        address: text,
        state: text,
        weight: number,
        since: isoTime.describe("The time of the server's last change."),
        reason: text,
      }),
    ),
    agent: z
      .object({ event: text, at: isoTime })
      .optional()
      .describe("The agent's last start, stop or handover before `at`."),
    summary: Summary.optional().describe('The status at that time. Only present on load balancers.'),
    alerts: z
      .array(Alert)
      .optional()
      .describe('The warnings and critical alerts that were firing at that time.'),
    whole: boolean.describe('False if servers may be missing, because some records are damaged.'),
    begins,
  })
  .describe('The state of the pools at a point in the past.')
export type HistoryPools = Infer<typeof HistoryPools>

export const History = z
  .union([HistoryPage, HistoryPools])
  .describe('A page of records or, if the request used `at`, the pools at that time.')
