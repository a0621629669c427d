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
      'The source: `process`, `readiness`, `gossip`, `haproxy`, `traffic`, `drain`, `outlier`, `replicas`, `balancer` or `cluster`.',
    ),
    about: text.describe('The server, member or service that the facts describe.'),
    seenBy: text.describe('The node that reported the facts.'),
    facts: z.record(text, WhyFact).describe('Names that end in `Ms` are durations in milliseconds.'),
  })
  .describe('Facts from one source.')
export type WhyEvidence = Infer<typeof WhyEvidence>

export const WhyReport = z.object({
  what: text
    .optional()
    .describe('The name or address in the question. Absent: the report is about this node.'),
  node: text.describe('The node that wrote the report.'),
  alerts: z.array(Alert).describe('Its alerts, also the pending and the inhibited ones.'),
  states: texts.describe('Sentences about its parts that have no fault.'),
  related: z.array(Alert).describe('The alerts of the pools that it belongs to.'),
  isGone: boolean.optional().describe('True if only the event log knows the name.'),
  failures: z
    .array(FailureList)
    .optional()
    .describe('Its failed requests of the last ten minutes, on all balancers. One list for each pool.'),
  evidence: z.array(WhyEvidence),
  records: z.array(HistoryRecord).describe("The event log's newest records about the subject."),
  silent: texts.describe('Nodes that did not answer.'),
  needsKey: boolean
    .optional()
    .describe('True if other nodes were not asked, because the cluster has no key.'),
})
export type WhyReport = Infer<typeof WhyReport>
