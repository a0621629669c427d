/**
 * The response schemas for the traffic of all load balancers over time, and for failed requests. Counts
 * come from HAProxy's counters, while response times and paths come from its access log. Timestamps are
 * Unix times in milliseconds.
 */
import * as z from 'zod'
import { RANGES } from './constants.ts'
import { boolean, type Infer, integer, number, text, texts } from './common.ts'

export type Range = (typeof RANGES)[number]

export const MissingBalancer = z
  .object({ name: text, why: text.describe('A short reason, such as `does not answer`.') })
  .describe('A load balancer whose traffic is missing from the metrics.')
export type MissingBalancer = Infer<typeof MissingBalancer>

export const ResponseTimes = z
  .object({
    medianMs: number,
    p95Ms: number.describe('The 95th percentile of the response times, in milliseconds.'),
    responses: integer.describe(
      'The number of responses that were measured. This is an estimate if the access log was sampled.',
    ),
    windowMs: number.describe(
      'The length of the period in which the responses were measured, in milliseconds.',
    ),
  })
  .describe(
    'How long requests waited for the start of their response, excluding failed requests. The values are accurate to about 10%.',
  )
export type ResponseTimes = Infer<typeof ResponseTimes>

export const MetricPoint = z.object({
  atMs: number.describe('The start of the time step.'),
  requests: number.describe('The number of requests per second.'),
  failed: number.describe('The number of failed requests per second.'),
  clientErrors: number.describe('The number of requests per second that got a 4xx status.'),
  waiting: number.describe(
    'The highest number of requests that were waiting for a server at the same time.',
  ),
  medianMs: number
    .optional()
    .describe(
      'The median response time. Like `p95Ms`, it is absent if no response was timed in this step.',
    ),
  p95Ms: number.optional(),
  isPartial: boolean
    .optional()
    .describe('True if a load balancer has no measurements for part of the step.'),
})
export type MetricPoint = Infer<typeof MetricPoint>

export const MetricSeries = z.object({
  stepMs: number,
  points: z
    .array(MetricPoint)
    .describe(
      'The data points, oldest first. A step without data has no point, and should be treated as a gap rather than as 0.',
    ),
  requests: integer.describe('The number of requests in the whole range.'),
  failed: integer.describe('The number of failed requests in the whole range.'),
  clientErrors: integer.describe('The number of requests in the whole range that got a 4xx status.'),
  times: ResponseTimes.optional().describe('The response times over the whole range.'),
})
export type MetricSeries = Infer<typeof MetricSeries>

const coverage = {
  range: z.enum(RANGES),
  fromMs: number,
  untilMs: number,
  missing: z.array(MissingBalancer),
  notes: texts.describe(
    'Explanations of any missing data, for example because the access log is turned off or was only sampled.',
  ),
}

export const MetricHistory = z.object({
  ...coverage,
  series: MetricSeries.describe(
    'The time series. A step is 10 seconds for the ranges `10m` and `1h`, 5 minutes for `24h`, and 30 minutes for `7d`.',
  ),
})
export type MetricHistory = Infer<typeof MetricHistory>

export const FailedRequests = z
  .object({
    pool: text.describe(
      'The pool that the requests were routed to. Empty for refused connections, and for requests that matched no route.',
    ),
    status: integer.optional().describe("The HTTP status. Absent if the client didn't receive one."),
    what: text.describe(
      'A short description of the failure, such as `the server did not answer in time`.',
    ),
    method: text,
    path: text.describe(
      "The path without its query string, limited to 80 characters. Segments that look like IDs or secrets are replaced with `*`, and a lone `*` stands for all paths that are too rare to list. Clients control this value, so don't trust it.",
    ),
    server: text.optional().describe("The server's name. Absent if the requests reached no server."),
    count: integer,
    lastMs: number.describe('The time of the most recent request in this group.'),
  })
  .describe('A group of similar failed requests.')
export type FailedRequests = Infer<typeof FailedRequests>

export const SlowRequests = z
  .object({
    pool: text,
    method: text,
    path: text.describe('The path, in the same form as in `FailedRequests`.'),
    count: integer,
    meanMs: number,
    maxMs: number,
  })
  .describe('The requests to one path that waited 250 ms or more for the response to start.')
export type SlowRequests = Infer<typeof SlowRequests>

export const FailureList = z.object({
  ...coverage,
  failed: integer.describe(
    "The total number of failed requests in the range, according to HAProxy's counters.",
  ),
  requests: z
    .array(FailedRequests)
    .describe('Up to 20 groups of failed requests, most frequent first.'),
  others: integer.describe("The number of failed requests that aren't included in `requests`."),
  slow: z
    .array(SlowRequests)
    .optional()
    .describe('Up to 20 groups of slow requests, slowest first. Absent if there are none.'),
})
export type FailureList = Infer<typeof FailureList>
