import * as z from 'zod'
import { SEVERITIES } from '../../../base/tools/index.ts'
import { boolean, type Infer, integer, number, text, texts } from './common.ts'

export const Alert = z
  .object({
    id: text.describe(
      "An identifier that is the same on all load balancers, and doesn't change while the alert fires.",
    ),
    code: text.describe(
      "The alert's code, which is stable across versions. All codes are listed in docs/reference/alerts.md.",
    ),
    severity: z
      .enum(SEVERITIES)
      .describe(
        'A `critical` alert sets the status to `outage`, and a `warning` sets it to `degraded`.',
      ),
    labels: z.object({
      subject: text.describe(
        'The name of the affected server, service, pool or node. You can pass it to `muster why`.',
      ),
      reason: text
        .optional()
        .describe(
          'Distinguishes different causes of alerts with the same code. Reasons may change between versions.',
        ),
      server: text.optional().describe('The `id` of a server in the report.'),
      pools: texts,
      applications: texts,
    }),
    summary: text.describe('A short description of the alert, such as `web keeps crashing on web-2`.'),
    description: text,
    errorLine: text.optional().describe("The line from a service's log that explains why it crashed."),
    failure: text.optional().describe("Why a service's process exited, such as `killed by SIGKILL`."),
    worker: z
      .object({ service: text, node: text })
      .optional()
      .describe("Set if the alert is about a service in an agent's configuration that has no pool."),
    next: z
      .object({ advice: text, command: text.optional() })
      .describe(
        'What to do next. If the advice comes from another agent, it is enclosed in quotation marks and `command` is absent.',
      ),
    sinceMs: number
      .optional()
      .describe(
        "When the alert's condition became true, as a Unix time in milliseconds. Only available on load balancers.",
      ),
    isPending: boolean
      .optional()
      .describe(
        "True if the alert's condition is met, although it may not have lasted long enough for the alert to fire.",
      ),
    cause: text.optional().describe('The `id` of the alert that is the cause of this one.'),
    isInhibited: boolean
      .optional()
      .describe('True if the alert in `cause` is at least as severe as this one.'),
  })
  .describe(
    'A problem, or something else that you should know about. Healthy states are not reported as alerts.',
  )
export type Alert = Infer<typeof Alert>

export const Status = z
  .enum(['ok', 'degraded', 'outage', 'unknown'])
  .describe(
    '`outage` if a critical alert is firing, `degraded` if a warning is firing, `ok` if neither is, and `unknown` if no load balancer is reporting.',
  )
export type Status = Infer<typeof Status>

export const SummaryCount = z
  .object({
    name: text
      .optional()
      .describe(
        'The domain, application or pool whose requests were counted. Absent if all requests were counted.',
      ),
    requests: integer.min(0),
    failed: integer.min(0),
    withoutPool: integer
      .min(0)
      .optional()
      .describe(
        'The number of refused connections, plus requests for a known domain that no longer has a pool.',
      ),
    missing: texts.describe('The load balancers whose requests are missing from the count.'),
  })
  .describe('Request counts for the last 5 minutes.')
export type SummaryCount = Infer<typeof SummaryCount>

export const Summary = z
  .object({
    status: Status,
    headline: text.describe("The request count and the alert's summary, as text."),
    count: SummaryCount.optional().describe('Absent if the summary describes a time in the past.'),
    alert: Alert.optional().describe(
      'The most severe firing alert or, if it was caused by another alert, that other alert. Absent if the status is `ok`.',
    ),
  })
  .describe('The overall status, with a request count and the most important alert.')
export type Summary = Infer<typeof Summary>

export const SummaryResponse = z.object({
  summary: Summary.optional().describe('Absent if the cluster has no load balancer.'),
  alerts: z
    .array(Alert)
    .describe('The alerts that are firing on the load balancers, most severe first.'),
})
export type SummaryResponse = Infer<typeof SummaryResponse>
