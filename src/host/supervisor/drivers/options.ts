/** The dependencies and options that callers pass to the supervisor. */
import type { Deps } from '../../../base/tools/index.ts'
import type { RuntimeDeps } from '../runtime.ts'
import type { ServiceOwner } from '../spec.ts'
import type { Drainer } from '../status.ts'
import type { ServiceDeps } from './service.ts'

export type SupervisorDeps = Deps & Pick<RuntimeDeps, 'keptLines'> & Pick<ServiceDeps, 'beforeStart'>

export interface StopOptions {
  /** Stops only this owner's services. By default, the services of all owners are stopped. */
  readonly owner?: ServiceOwner
  /**
   * The time from the stop signal to SIGKILL, overriding `stop.timeout`. With 0, services are killed
   * immediately.
   */
  readonly timeoutMs?: number
  /** If set, each service is drained before it stops. */
  readonly drainer?: Drainer | undefined
  /**
   * How long services that are in rotation may wait for their pool's disruption budget. Defaults to 0.
   */
  readonly budgetWaitMs?: number
  /** If true, the services that were adopted from a previous agent keep running. */
  readonly keepAdopted?: boolean
  /**
   * If true, services that have data but no pool keep running, because other services may still need
   * them.
   */
  readonly keepDatabases?: boolean
}
