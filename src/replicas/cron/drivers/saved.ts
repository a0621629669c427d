/** The file in which the agent saves the state of this host's scheduled runs. */
import { readFileSync } from 'node:fs'
import * as z from 'zod'
import { RunReport } from '../../../cluster/api/responses/schedules.ts'
import { getApplicationPrefix } from '../../../cluster/tags/tags.ts'

const optionalText = z.string().optional()

const SavedService = z.object({
  service: z.string(),
  /** The schedule and time zone that `settledMs` applies to. */
  times: z.string(),
  settledMs: z.number(),
  running: RunReport.optional(),
  /** The release that the current run uses, if the service belongs to an application. */
  release: optionalText,
  ended: RunReport.optional(),
  fault: z
    .object({
      kind: z.enum(['failed', 'overlap', 'missed']),
      atMs: z.number(),
      host: optionalText,
      result: optionalText,
      line: optionalText,
    })
    .optional(),
})
export type SavedService = z.output<typeof SavedService>
export const SavedSchedules = z.array(SavedService)

export function schedulesFilePath(stateDir: string): string {
  return `${stateDir}/schedules.json`
}

/**
 * Lists the releases that an application's scheduled runs on this host are currently using. The files
 * of those releases must not be deleted.
 */
export function readReleasesUsedByRuns(stateDir: string, application: string): string[] {
  try {
    return SavedSchedules.parse(JSON.parse(readFileSync(schedulesFilePath(stateDir), 'utf8'))).flatMap(
      ({ service, release }) => (getApplicationPrefix(service) === application ? (release ?? []) : []),
    )
  } catch {
    // The host never had a schedule, or the file is damaged. The next agent warns about a damaged file.
    return []
  }
}
