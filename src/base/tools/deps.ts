import type { Clock } from './clock.ts'
import type { Log } from './log.ts'
import type { Random } from './random.ts'

/** The clock, random number generator and log, which nearly all code with side effects needs. */
export interface Deps {
  readonly clock: Clock
  readonly random: Random
  readonly log: Log
}
