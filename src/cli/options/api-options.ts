import { UsageError } from '../../base/tools/index.ts'
import { findReasonProblem } from '../../cluster/api/index.ts'
import type { OutputOptions } from '../output/output.ts'
import { findDefaultSocket } from './standard-dirs.ts'

/** The options of the commands that use the agent's HTTP API. */
export interface ApiOptions extends OutputOptions {
  readonly socket?: string
}

/** Returns the path of the agent's socket, which is the value of `--socket` or the default path. */
export function resolveSocketPath(options: ApiOptions): string {
  return options.socket ?? findDefaultSocket(process.env)
}

export interface ReasonOptions {
  readonly force?: boolean | undefined
  readonly reason?: string | undefined
}

/**
 * Converts `--force` and `--reason` to request parameters.
 * @throws UsageError if the reason is invalid, or if `--force` is used without a reason
 */
export function toReasonParams({ force, reason }: ReasonOptions): ReasonOptions {
  if (force === true && reason === undefined)
    throw new UsageError(
      '--force needs a reason, which is recorded in the event log: --force --reason "why"',
    )
  const problem = findReasonProblem(reason)
  if (problem !== undefined) throw new UsageError(`--reason: ${problem}`)
  return { force, reason }
}
