import * as z from 'zod'
import { boolean, type Infer, number, text, texts } from './common.ts'
import { FailureList } from './figures.ts'
import { HistoryRecord } from './history.ts'

export const WhySeverity = z
  .enum(['ok', 'wished', 'wrong'])
  .describe(
    '`ok`: all is well. `wished`: an operator is the cause, or the site is not harmed. `wrong`: somebody must act.',
  )
export type WhySeverity = Infer<typeof WhySeverity>

export const FindingReport = z
  .object({
    code: text.describe('Codes never change. docs/why.md lists them, and says what to do about each.'),
    severity: WhySeverity,
    isWarning: z
      .boolean()
      .describe('True for problems, and for other findings that make `muster doctor` fail.'),
    sentence: text,
    about: text.describe('The name of the server, service, pool or node.'),
  })
  .describe('A finding about a server, a service, a pool or a node.')
export type FindingReport = Infer<typeof FindingReport>

const WhyFact = z.union([text, number, boolean, texts])
export type WhyFact = Infer<typeof WhyFact>

export const WhyEvidence = z
  .object({
    from: text.describe(
      'The source: `process`, `readiness`, `gossip`, `haproxy`, `traffic`, `drain`, `outlier`, `replicas`, `balancer` or `ring`.',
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
  verdict: FindingReport,
  also: z.array(FindingReport).describe('Further findings, the worst first.'),
  failures: z
    .array(FailureList)
    .optional()
    .describe('Its failed requests of the last ten minutes, on all balancers. One list for each pool.'),
  evidence: z.array(WhyEvidence),
  records: z.array(HistoryRecord).describe("The journal's newest records about the subject."),
  silent: texts.describe('Nodes that did not answer.'),
})
export type WhyReport = Infer<typeof WhyReport>
