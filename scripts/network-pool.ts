/**
 * A pool for Vitest whose workers each have a network namespace of their own. A worker runs one file at a time, so files
 * that run side by side share no port, interface or firewall rule.
 */
import { fork, spawnSync } from 'node:child_process'
import { ForksPoolWorker, type PoolRunnerInitializer } from 'vitest/node'

const NAME = 'own-network'
const WITH_LOOPBACK = ['--net', 'sh', '-c', 'ip link set lo up && exec "$@"', 'sh']
/** The arguments of `unshare`. An ordinary user gets the right to set up that network, and drops it again. */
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
    // Vitest has no option for the program of a worker. test/repository/suites.test.ts fails if this field changes.
    Object.assign(this, { _fork: child })
    await super.start()
  }
}

/** Without namespaces, this is Vitest's usual pool. Its workers then only use different loopback addresses. */
export const networkPool: PoolRunnerInitializer | 'forks' =
  spawnSync('unshare', [...UNSHARE, 'true']).status === 0
    ? { name: NAME, createPoolWorker: options => new NetworkWorker(options) }
    : 'forks'
