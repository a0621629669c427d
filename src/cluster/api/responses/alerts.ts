import * as z from 'zod'
import { SEVERITIES } from '../../../base/tools/index.ts'
import { boolean, type Infer, integer, number, text, texts } from './common.ts'

export const Alert = z
  .object({
    id: text.describe('Equal on all balancers, and for as long as the alert fires.'),
    code: text.describe('Codes never change. docs/reference/alerts.md lists them.'),
    severity: z
      .enum(SEVERITIES)
      .describe('`critical` makes the status `outage`, and `warning` makes it `degraded`.'),
    labels: z.object({
      subject: text.describe('The name of the server, service, pool or node. `muster why` takes it.'),
      reason: text.optional().describe('Tells the kinds of one code apart. Reasons may change.'),
      server: text.optional().describe('The `id` of a server in the report.'),
      pools: texts,
      applications: texts,
    }),
    summary: text.describe('For example `web keeps crashing on web-2`.'),
    description: text,
    errorLine: text.optional().describe("The line of a service's log that explains its crash."),
    next: z
      .object({ advice: text, command: text.optional() })
      .describe('The next step. The step of another agent is a quote, and has no `command`.'),
    sinceMs: number
      .optional()
      .describe('The Unix time since which its condition has held. Only balancers know it.'),
    isPending: boolean
      .optional()
      .describe('True if its condition holds, but may not have held for long enough to fire.'),
    cause: text.optional().describe('The `id` of the alert that explains this one.'),
    isInhibited: boolean.optional().describe('True if that cause is at least as severe.'),
  })
  .describe('A fault, or something worth knowing. A good state is no alert.')
export type Alert = Infer<typeof Alert>

export const Status = z
  .enum(['ok', 'degraded', 'outage', 'unknown'])
  .describe(
    '`outage`: a critical alert fires. `degraded`: a warning fires. `ok`: neither. `unknown`: no balancer reports.',
  )
export type Status = Infer<typeof Status>

export const SummaryCount = z
  .object({
    name: text.optional().describe('The host name, application or pool. Absent: all requests.'),
    requests: integer.min(0),
    failed: integer.min(0),
    withoutPool: integer
      .min(0)
      .optional()
      .describe('The requests for a known name that has lost its pool, and the refused connections.'),
    missing: texts.describe('The balancers whose requests are not in the count.'),
  })
  .describe('The requests of the last 5 minutes.')
export type SummaryCount = Infer<typeof SummaryCount>

export const Summary = z
  .object({
    status: Status,
    headline: text.describe('The count, and the summary of the alert.'),
    count: SummaryCount.optional().describe('Absent for a past time.'),
    alert: Alert.optional().describe('The worst alert that fires, or its cause. Absent with `ok`.'),
  })
  .describe('The status, a count and an alert.')
export type Summary = Infer<typeof Summary>

export const SummaryResponse = z.object({
  summary: Summary.optional().describe('Absent if the cluster has no balancer.'),
  alerts: z.array(Alert).describe('The alerts that fire on the balancers. The worst is first.'),
})
export type SummaryResponse = Infer<typeof SummaryResponse>
