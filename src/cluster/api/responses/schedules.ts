import * as z from 'zod'
import { type Infer, integer, text } from './common.ts'

/** A Unix time in milliseconds, limited to the range that JavaScript can format as a date. */
const time = integer.min(0).max(1e14)

export const RunReport = z
  .object({
    host: text.max(128),
    state: z.enum(['running', 'done', 'failed']),
    startMs: time,
    endMs: time
      .optional()
      .describe(
        'When the run ended. Absent while it is still running, or if its end was not recorded.',
      ),
    exitStatus: integer.min(0).max(255).optional(),
    result: text
      .max(200)
      .optional()
      .describe("How the run failed. This never includes the job's output."),
    successMs: time
      .optional()
      .describe('When the most recent successful run ended. That may be this run or an earlier one.'),
  })
  .describe('One run of a scheduled job.')
export type RunReport = Infer<typeof RunReport>

export const ScheduleReport = z
  .object({
    service: text,
    last: RunReport.optional().describe('The most recent run on any host.'),
    nextMs: time
      .optional()
      .describe('The time of the next run. It is in the past if that run is late.'),
  })
  .describe('A scheduled job, which is a service with `schedule`.')
export type ScheduleReport = Infer<typeof ScheduleReport>
