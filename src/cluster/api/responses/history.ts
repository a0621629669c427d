import * as z from 'zod'
import { ApplicationDeploy } from './applications.ts'
import { boolean, type Infer, integer, isoTime, number, text, texts, Why } from './common.ts'
import type { HISTORY_KINDS } from './constants.ts'
import { MemberReport } from './members.ts'
import { ReceiptReport } from './plan.ts'
import { Alert, Status, Summary } from './alerts.ts'

const index = integer.describe(
  'Grows with each record, even after a restart or if the clock is set back.',
)
const cut = z
  .record(text, integer)
  .optional()
  .describe('The lists and texts that were cut in a long record: their paths and full lengths.')

function record<const K extends (typeof HISTORY_KINDS)[number], S extends z.ZodRawShape>(
  kind: K,
  fields: S,
) {
  return z.object({ index, at: isoTime, kind: z.literal(kind), ...fields, cut })
}

const memberState = MemberReport.omit({ name: true })
const checkState = z.enum(['ready', 'down'])

export const MemberRecord = record('member', {
  event: z.enum(['join', 'leave', 'failed', 'update', 'reap']),
  member: text,
  before: memberState.nullable(),
  after: memberState,
  seenBy: text.describe('The node that saw the event and wrote this record.'),
}).describe('A member of the cluster changed.')

export const ServiceRecord = record('service', {
  service: text,
  before: text.nullable(),
  after: text,
  pid: integer.optional(),
  reason: text.optional(),
  why: Why.optional(),
}).describe('The state of a service on this host changed.')

export const ReceiptRecord = record('receipt', {
  ...ReceiptReport.shape,
  commands: texts.optional().describe('Absent in the response of `GET /v1/why`.'),
  problem: text.optional().describe('Why the change was not completed.'),
  part: integer
    .optional()
    .describe('Number of this record, from 1 to `parts`, if the changes need several records.'),
  parts: integer.optional(),
}).describe('HAProxy was changed.')

export const CommandRecord = record('command', {
  actor: text,
  command: text,
  outcome: text,
  reason: text.optional().describe('The reason that the operator gave.'),
  tookMs: number.optional(),
  settings: texts.optional().describe('The paths of the settings that `apply` has changed.'),
  server: text.optional(),
  refusal: text.optional().describe('Why the command was refused.'),
  why: Why.optional(),
  deploy: z
    .object({
      application: text,
      number: integer,
      outcome: text,
      reason: text.optional(),
      buildLines: texts.optional().describe('The last lines of a build that has failed.'),
      offer: ApplicationDeploy.optional(),
    })
    .optional()
    .describe('Only for the start and the end of a deploy.'),
}).describe('Somebody gave a command.')

export const GuardRecord = record('guard', {
  guard: text.describe('`drain`, `last server` or `min_servers`.'),
  what: text.describe('The event as a text, for example `drained by root@lb-1`.'),
  reason: text.optional(),
  pool: text.optional(),
  server: text.optional(),
  why: z.record(text, z.unknown()).optional().describe('The values in `what`, by name.'),
}).describe('A drain, or a stop that has waited for its pool.')

export const OutlierRecord = record('outlier', {
  detector: text.describe(
    '`flapping`, `outlier`, `silent pool`, `slow server` or `mass disappearance`.',
  ),
  what: text.describe('The fault as a sentence. At its end, the sentence begins with `over:`.'),
  pool: text,
  server: text.optional(),
  why: z.record(text, z.unknown()).optional().describe('The values in `what`, by name.'),
}).describe('Outlier detection has found a fault, or the fault is over.')

export const CheckRecord = record('check', {
  pool: text,
  server: text,
  address: text,
  before: checkState,
  after: checkState,
  reason: text,
  why: Why.optional(),
}).describe("HAProxy's checks took a server out of traffic, or brought it back.")

export const AgentRecord = record('agent', {
  event: z
    .enum(['started', 'stopped', 'handed over', 'gap', 'absent'])
    .describe(
      '`gap`: the event log could not be written for some time. `absent`: no agent has run since `sinceMs`.',
    ),
  sinceMs: number.optional(),
  node: text.optional(),
  version: text.optional(),
  pid: integer.optional(),
  reason: text.optional(),
  missing: integer.optional().describe('Number of records that were lost in a gap.'),
}).describe('Something happened to the agent.')

export const AlertRecord = record('alert', {
  event: z.enum(['firing', 'changed', 'resolved']),
  alert: Alert.optional(),
  status: Status.describe('The status after this record.'),
}).describe('A warning or a critical alert has begun, changed or ended.')

export const ScaleRecord = record('scale', {
  service: text,
  pool: text.optional(),
  what: text.describe('The event as a text, for example `web: 3 → 5 replicas`.'),
  before: integer.optional().describe('Only for a change of the desired replicas.'),
  after: integer.optional(),
  reason: text.optional(),
  why: Why,
}).describe('The number of replicas changed, or this host starts or stops a replica.')

export const AddressRecord = record('address', {
  address: text,
  what: text.describe('The event as a text, for example `10.0.0.50 has moved from lb-1 to lb-2`.'),
  why: Why.describe('For a move: the code `vip-moved`, with `from`, `to` and `cause`.'),
}).describe('A shared address has a new active balancer, more than one, or none.')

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
  .describe('A record of the event log.')
export type HistoryRecord = Infer<typeof HistoryRecord>

const begins = isoTime.optional().describe("Time of the event log's oldest record.")

export const HistoryPage = z.object({
  records: z.array(HistoryRecord).describe('Sorted by index.'),
  more: boolean.describe(
    'True if there are more records: newer ones if the request has `after`, otherwise older ones.',
  ),
  begins,
  damaged: integer.describe('Number of damaged records that were skipped.'),
  problem: text.optional().describe('Why the event log cannot be written at the moment.'),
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
        since: isoTime.describe('Time of the last change.'),
        reason: text,
      }),
    ),
    agent: z
      .object({ event: text, at: isoTime })
      .optional()
      .describe('The last start, stop or handover of the agent before `at`.'),
    summary: Summary.optional().describe('The status at that time. Only on balancers.'),
    alerts: z.array(Alert).optional().describe('The warnings and critical alerts that fired then.'),
    whole: boolean.describe('False if servers may be missing, because some records are damaged.'),
    begins,
  })
  .describe('The pools at a past time.')
export type HistoryPools = Infer<typeof HistoryPools>

export const History = z
  .union([HistoryPage, HistoryPools])
  .describe('A page of records. With the parameter `at`, the pools.')
