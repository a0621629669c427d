/**
 * The traffic of all balancers over time, and the requests that have failed. Counts come from HAProxy's
 * counters. Response times and paths come from its access log. Times are Unix times in ms.
 */
import * as z from 'zod'
import { RANGES } from './constants.ts'
import { boolean, type Infer, integer, number, text, texts } from './common.ts'

export type Range = (typeof RANGES)[number]

export const MissingBalancer = z
  .object({ name: text, why: text.describe('A few words, such as `does not answer`.') })
  .describe('A balancer whose traffic is not in the metrics.')
export type MissingBalancer = Infer<typeof MissingBalancer>

export const ResponseTimes = z
  .object({
    medianMs: number,
    p95Ms: number.describe('95 % of the responses took this long, or less.'),
    responses: integer.describe(
      'The number of those responses. An estimate if the access log was sampled.',
    ),
    windowMs: number.describe('The length of the time in which these responses came.'),
  })
  .describe(
    'How long requests have waited for the start of their response. Failed ones do not count. Exact to about 10 %.',
  )
export type ResponseTimes = Infer<typeof ResponseTimes>

export const MetricPoint = z.object({
  atMs: number.describe('The start of its step.'),
  requests: number.describe('All requests a second.'),
  failed: number.describe('Failed requests a second.'),
  clientErrors: number.describe('Requests a second that got a 4xx.'),
  waiting: number.describe('The most requests that waited for a server at one time.'),
  medianMs: number.optional().describe('Absent, like `p95Ms`, if no response was timed in this step.'),
  p95Ms: number.optional(),
  isPartial: boolean
    .optional()
    .describe('True if a balancer has measured nothing during a part of the step.'),
})
export type MetricPoint = Infer<typeof MetricPoint>

export const MetricSeries = z.object({
  stepMs: number,
  points: z
    .array(MetricPoint)
    .describe(
      'The oldest is first. A step of which nothing is known has no point: it is a gap, not 0.',
    ),
  requests: integer.describe('The number of requests in the whole range.'),
  failed: integer.describe('The number of those that have failed.'),
  clientErrors: integer.describe('The number of those that got a 4xx.'),
  times: ResponseTimes.optional().describe('Of the whole range.'),
})
export type MetricSeries = Infer<typeof MetricSeries>

const coverage = {
  range: z.enum(RANGES),
  fromMs: number,
  untilMs: number,
  missing: z.array(MissingBalancer),
  notes: texts.describe(
    'Sentences about what the response lacks, for example because the access log is off, or only a sample of it was read.',
  ),
}

export const MetricHistory = z.object({
  ...coverage,
  series: MetricSeries.describe('Steps: 10 s for `10m` and `1h`, 5 min for `24h`, 30 min for `7d`.'),
})
export type MetricHistory = Infer<typeof MetricHistory>

export const FailedRequests = z
  .object({
    pool: text.describe('Empty for refused connections, and for requests that fit no route.'),
    status: integer.optional().describe('The HTTP status. Absent if the client got none.'),
    what: text.describe('A few words, such as `the server did not answer in time`.'),
    method: text,
    path: text.describe(
      'Without the query, and at most 80 characters. Parts that look like ids or secrets are `*`. Only `*`: all paths that are too rare to be listed. Visitors choose it.',
    ),
    server: text.optional().describe("The server's name. Absent if no server got the requests."),
    count: integer,
    lastMs: number.describe('The time of the newest one.'),
  })
  .describe('Failed requests that are alike.')
export type FailedRequests = Infer<typeof FailedRequests>

export const SlowRequests = z
  .object({
    pool: text,
    method: text,
    path: text.describe('As in `FailedRequests`.'),
    count: integer,
    meanMs: number,
    maxMs: number,
  })
  .describe('The requests for one path whose responses began after 250 ms or later.')
export type SlowRequests = Infer<typeof SlowRequests>

export const FailureList = z.object({
  ...coverage,
  failed: integer.describe("The number of all failed requests in the range, by HAProxy's counters."),
  requests: z.array(FailedRequests).describe('The most frequent are first. At most 20.'),
  others: integer.describe('The number of failed requests that `requests` does not have.'),
  slow: z
    .array(SlowRequests)
    .optional()
    .describe('The slowest are first. At most 20. Absent if there is none.'),
})
export type FailureList = Infer<typeof FailureList>
