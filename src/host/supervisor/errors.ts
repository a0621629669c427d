import { MusterError } from '../../base/tools/index.ts'

/** The state or run directory cannot be used. No service was started. */
export class StateDirError extends MusterError {
  readonly code = 'SUPERVISOR_STATE_DIR'
}

/** Another agent uses the same state directory. No service was started or stopped. */
export class AlreadySupervisedError extends MusterError {
  readonly code = 'SUPERVISOR_ALREADY_RUNNING'
}

/** A service could not be started. No new process is running. */
export class LaunchError extends MusterError {
  readonly code = 'SUPERVISOR_LAUNCH'
}
