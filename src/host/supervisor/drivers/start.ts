import { join } from 'node:path'
import { waitForLock } from '../../../base/tools/index.ts'
import { AlreadySupervisedError } from '../errors.ts'
import type { SupervisorDeps } from './options.ts'
import { makeDirectories, type SupervisorConfig } from './runtimes.ts'
import { Supervisor } from './supervisor.ts'

/**
 * How long to wait for the supervisor's lock, which the previous agent may still hold while it shuts
 * down.
 */
const LOCK_WAIT_MS = 2000

/**
 * Creates the supervisor and locks its state directory. Services are only adopted and started by the
 * first call to `setServices`.
 * @throws StateDirError, AlreadySupervisedError
 */
export async function startSupervisor(
  config: SupervisorConfig,
  deps: SupervisorDeps,
  signal?: AbortSignal,
): Promise<Supervisor> {
  const { stateDir } = config
  makeDirectories(config)
  // The lock file's name can't collide with a service's files, because no service name starts with a
  // dot.
  const lockPath = join(stateDir, '.supervisor.lock')
  const lock = await waitForLock(lockPath, LOCK_WAIT_MS, deps.clock, signal)
  if (lock !== undefined) return new Supervisor(config, deps, lock)
  const message = `another agent is using ${stateDir}; no service was started. Stop that agent first`
  throw new AlreadySupervisedError(message)
}
