import { MusterError } from '../../base/tools/index.ts'

/** The command line is invalid. Nothing was done. */
export class UsageError extends MusterError {
  readonly code = 'CLI_USAGE'
}
