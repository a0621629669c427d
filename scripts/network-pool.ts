/**
 * A Vitest pool that runs each worker in a separate network namespace. A worker runs one file at a
 * time, so test files that run in parallel don't share ports, interfaces or firewall rules.
 */
import { fork, spawnSync } from 'node:child_process'
import { ForksPoolWorker, type PoolRunnerInitializer } from 'vitest/node'

const NAME = 'own-network'
const WITH_LOOPBACK = ['--net', 'sh', '-c', 'ip link set lo up && exec "$@"', 'sh']
/**
 * The arguments for `unshare`. A user other than root gets the capabilities to set up the loopback
 * interface, and drops them before the worker starts.
 */
const UNSHARE =
  process.getuid?.() === 0
    ? WITH_LOOPBACK
    : ['--map-current-user', '--keep-caps', ...WITH_LOOPBACK, 'setpriv', '--inh-caps=-all']

class NetworkWorker extends ForksPoolWorker {
  override readonly name = NAME

  override async start(): Promise<void> {
    const child = fork(this.entrypoint, {
      execPath: 'unshare',
      execArgv: [...UNSHARE, process.execPath, ...this.execArgv],
      env: this.env,
      stdio: 'pipe',
      serialization: 'advanced',
    })
    // Set a private field, because Vitest has no option for a worker's executable.
    // test/repository/suites.test.ts fails if Vitest changes this field.
    Object.assign(this, { _fork: child })
    await super.start()
  }
}

/**
 * The pool for running tests. If namespaces aren't available, it falls back to Vitest's default pool,
 * whose workers are only separated by using different loopback addresses.
 */
export const networkPool: PoolRunnerInitializer | 'forks' =
  spawnSync('unshare', [...UNSHARE, 'true']).status === 0
    ? { name: NAME, createPoolWorker: options => new NetworkWorker(options) }
    : 'forks'
