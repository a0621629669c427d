import { MusterError } from '../../base/index.ts'

/** The command line is invalid. Nothing was done. */
export class UsageError extends MusterError {
  readonly code = 'CLI_USAGE'
}
