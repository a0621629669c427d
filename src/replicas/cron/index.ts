/**
 * Runs each service that has a `schedule` at the scheduled times, on one of the service's hosts
 * (docs/decisions/0068). `rule.ts` makes the decisions, and `drivers/cron.ts` carries them out. No
 * matter what another member writes to the shared state, a service never runs more often than its
 * schedule says.
 */
export { readReleasesUsedByRuns } from './drivers/saved.ts'
export { Cron } from './drivers/cron.ts'
