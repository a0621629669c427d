/**
 * cron: runs each service with `schedule` at its times, on one of its hosts (docs/decisions/0068).
 * `rule.ts` decides, and `drivers/cron.ts` carries out. No entry that another member writes makes a
 * service run more often than its schedule says.
 */
export { releasesOfRuns } from './drivers/saved.ts'
export { Cron } from './drivers/cron.ts'
