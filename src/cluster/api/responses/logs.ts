import * as z from 'zod'
import { boolean, type Infer, integer, isoTime, number, text } from './common.ts'

export const RequestReport = z.object({
  id: text.optional().describe('The `X-Request-Id`. Absent if the request was refused as invalid.'),
  client: text,
  host: text.optional().describe('The host name that the client has asked for.'),
  method: text,
  path: text.describe('Without the query.'),
  status: integer.optional().describe('Absent if there was no response.'),
  ms: number,
  pool: text,
  server: text.optional().describe('Absent if no server got the request.'),
  ending: text.optional().describe("HAProxy's termination state, if the request ended early."),
})
export type RequestReport = Infer<typeof RequestReport>

export const LogLineReport = z.object({
  at: isoTime.describe(
    'The time at which the agent saw the line. Lines that were written while no agent ran have the time of the last one.',
  ),
  service: text,
  line: text,
  request: RequestReport.optional().describe("Only in the balancer's access log."),
})
export type LogLineReport = Infer<typeof LogLineReport>

export const LogPage = z.object({
  lines: z.array(LogLineReport).describe('The oldest line is first.'),
  next: text.describe('The client sends this text as `after` in its next request.'),
  more: boolean.describe('True if there are more lines now.'),
})
export type LogPage = Infer<typeof LogPage>
