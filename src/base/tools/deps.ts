import type { Clock } from './clock.ts'
import type { Log } from './log.ts'
import type { Random } from './random.ts'

/** Clock, random numbers and log: nearly all code with side effects needs them. */
export interface Deps {
  readonly clock: Clock
  readonly random: Random
  readonly log: Log
}
