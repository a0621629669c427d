import * as z from 'zod'
import { Alert } from './alerts.ts'
import { boolean, type Infer, number, text, texts } from './common.ts'
import { FailureList } from './metrics.ts'
import { HistoryRecord } from './history.ts'

const WhyFact = z.union([text, number, boolean, texts])
export type WhyFact = Infer<typeof WhyFact>

export const WhyEvidence = z
  .object({
    from: text.describe(
      'The source of the facts: `process`, `readiness`, `gossip`, `haproxy`, `traffic`, `drain`, `outlier`, `replicas`, `balancer` or `cluster`.',
    ),
    about: text.describe('The server, member or service that the facts describe.'),
    seenBy: text.describe('The node that reported the facts.'),
    facts: z
      .record(text, WhyFact)
      .describe('The facts, by name. Those whose names end in `Ms` are durations in milliseconds.'),
  })
  .describe('Facts from one source.')
export type WhyEvidence = Infer<typeof WhyEvidence>

export const WhyReport = z.object({
  what: text
    .optional()
    .describe('The name or address that was asked about. Absent if the report is about this node.'),
  node: text.describe('The node that wrote the report.'),
  alerts: z.array(Alert).describe("The subject's alerts, including pending and inhibited ones."),
  states: texts.describe('Descriptions of what is working normally.'),
  related: z.array(Alert).describe('Alerts about the pools that contain the subject.'),
  isGone: boolean.optional().describe('True if the name only appears in the event log.'),
  failures: z
    .array(FailureList)
    .optional()
    .describe(
      "The subject's failed requests in the last ten minutes, across all load balancers. There is one list per pool.",
    ),
  evidence: z.array(WhyEvidence),
  records: z
    .array(HistoryRecord)
    .describe('The most recent records about the subject in the event log.'),
  silent: texts.describe("The nodes that didn't answer."),
  needsKey: boolean
    .optional()
    .describe('True if other nodes were not queried, because no cluster key is configured.'),
})
export type WhyReport = Infer<typeof WhyReport>
