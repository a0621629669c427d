import * as z from 'zod'
import { boolean, type Infer, integer, isoTime, number, text } from './common.ts'

export const RequestReport = z.object({
  id: text
    .optional()
    .describe('The value of the `X-Request-Id` header. Absent if the request was refused as invalid.'),
  client: text,
  host: text.optional().describe('The domain that the client requested.'),
  method: text,
  path: text.describe("The request's path, without the query string."),
  status: integer.optional().describe('The HTTP status. Absent if there was no response.'),
  ms: number,
  pool: text,
  server: text
    .optional()
    .describe('The server that received the request. Absent if the request never reached a server.'),
  ending: text.optional().describe("HAProxy's termination state, if the request ended early."),
})
export type RequestReport = Infer<typeof RequestReport>

export const LogLineReport = z.object({
  at: isoTime.describe(
    'When the agent read the line. Lines written while the agent was down reuse the timestamp of the last line that it read.',
  ),
  service: text,
  line: text,
  request: RequestReport.optional().describe(
    "The details of the request. Only present in a load balancer's access log.",
  ),
})
export type LogLineReport = Infer<typeof LogLineReport>

export const LogPage = z.object({
  lines: z.array(LogLineReport).describe('The log lines, oldest first.'),
  next: text.describe('A cursor. To get the next lines, pass it as `after` in your next request.'),
  more: boolean.describe('True if more lines are already available.'),
})
export type LogPage = Infer<typeof LogPage>
