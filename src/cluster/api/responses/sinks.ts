import * as z from 'zod'
import { boolean, type Infer, integer, number, text } from './common.ts'

export const SinkReport = z
  .object({
    host: text,
    sink: text.describe("The sink's key in `log.ship`."),
    target: text
      .optional()
      .describe(
        "The sink's file path, or its URL without the query string. Only present for this host's sinks.",
      ),
    behindBytes: integer.describe(
      "The number of bytes in the host's logs that the sink hasn't acknowledged yet.",
    ),
    behindMs: number.describe(
      'The age of the oldest unacknowledged line in milliseconds, or 0 if there is none.',
    ),
    shippedRecords: integer,
    lostBytes: integer.describe(
      'The total size of the lines that were deleted before the sink received them.',
    ),
    gapsWithoutSize: integer
      .optional()
      .describe('How many times a log was found to have been emptied or truncated.'),
    lostAgoMs: number.optional().describe('The time since a loss of log lines was last detected.'),
    rejected: z
      .object({ records: integer, reason: text, agoMs: number })
      .optional()
      .describe(
        'The records that the sink rejected permanently, with the reason that it gave for the last one.',
      ),
    failure: z
      .object({ problem: text, forMs: number })
      .optional()
      .describe('Why the last write failed, and for how long writes have been failing.'),
    needsLook: boolean.describe('True if `muster doctor` warns about this sink.'),
    note: text.describe("A description of the sink's state."),
  })
  .describe("One log sink on one host. The counters are reset when the host's agent restarts.")
export type SinkReport = Infer<typeof SinkReport>
