import * as z from 'zod'
import { boolean, type Infer, integer, number, text } from './common.ts'

export const SinkReport = z
  .object({
    host: text,
    sink: text.describe('The key in `log.ship`.'),
    target: text.optional().describe('The URL without its query, or the path. Only for this host.'),
    behindBytes: integer.describe("The bytes in the host's logs that the sink has not confirmed."),
    behindMs: number.describe('The age of the oldest such line. 0 if there is none.'),
    shippedRecords: integer,
    lostBytes: integer.describe('The size of the lines that were deleted before the sink had them.'),
    gapsWithoutSize: integer.optional().describe('How often a log was found emptied or shortened.'),
    lostAgoMs: number.optional().describe('The time since the last loss was noticed.'),
    rejected: z
      .object({ records: integer, reason: text, agoMs: number })
      .optional()
      .describe('Records that the sink has refused for good, with its words about the last one.'),
    failure: z
      .object({ problem: text, forMs: number })
      .optional()
      .describe('Why the last write has failed, and for how long writes have been failing.'),
    needsLook: boolean.describe('True if `muster doctor` warns of this sink.'),
    note: text.describe('The state in words.'),
  })
  .describe("One sink of `log.ship` on one host. The counts begin with the start of the host's agent.")
export type SinkReport = Infer<typeof SinkReport>
