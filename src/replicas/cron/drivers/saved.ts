/** The file in which the agent keeps the runs of this host. */
import { readFileSync } from 'node:fs'
import * as z from 'zod'
import { RunReport } from '../../../cluster/api/responses/schedules.ts'
import { applicationOf } from '../../../cluster/tags/tags.ts'

const optionalText = z.string().optional()

const SavedService = z.object({
  service: z.string(),
  /** The schedule and the time zone for which `settledMs` counts. */
  times: z.string(),
  settledMs: z.number(),
  running: RunReport.optional(),
  /** The release of `running`, if the service belongs to an application. */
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

export function savedPathOf(stateDir: string): string {
  return `${stateDir}/schedules.json`
}

/** Returns the releases from which an application's runs run now on this host. Their files must stay. */
export function releasesOfRuns(stateDir: string, application: string): string[] {
  try {
    return SavedSchedules.parse(JSON.parse(readFileSync(savedPathOf(stateDir), 'utf8'))).flatMap(
      ({ service, release }) => (applicationOf(service) === application ? (release ?? []) : []),
    )
  } catch {
    return [] // the host has never had a schedule, or the next agent warns of the file
  }
}
