import * as z from 'zod'
import { LEVELS } from '../../../base/tools/index.ts'
import { boolean, type Infer, number, text, texts } from './common.ts'
import { FailureList } from './metrics.ts'
import { HistoryRecord } from './history.ts'

export const AlertReport = z
  .object({
    code: text.describe(
      'Codes never change. docs/reference/alerts.md lists them, and says what to do about each.',
    ),
    level: z
      .enum(LEVELS)
      .describe(
        '`muster doctor` fails from `warning`. An `error` counts for the status, and for `notify`.',
      ),
    sentence: text,
    sinceMs: number.optional().describe('The Unix time since which a balancer has had this error.'),
    subject: text.describe('The name of the server, service, pool or node.'),
  })
  .describe('An alert about a server, a service, a pool or a node.')
export type AlertReport = Infer<typeof AlertReport>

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
  answer: AlertReport,
  also: z.array(AlertReport).describe('Further alerts, the worst first.'),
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
