/** The tasks that the supervisor repeats at fixed intervals. */
import { type Deps, readListeningSockets, messageOf, type Timer } from '../../../base/tools/index.ts'
import { deleteOldLogs } from '../../logs/index.ts'
import type { ServiceSpec } from '../spec.ts'
import type { Instances } from './instances.ts'
import type { SupervisorDeps } from './options.ts'

const CLEANUP_MS = 3_600_000
/** The interval between two scans of the listening sockets. One scan is shared by all services. */
const PORT_CHECK_MS = 2_000

/** Regularly checks whether another process has taken over the port of a service. */
export function startPortTakeoverCheck(instances: Instances, deps: Deps): Timer {
  return repeatTask(
    deps,
    PORT_CHECK_MS,
    'cannot determine which processes are listening on the ports',
    () => {
      const servers = instances.all().filter(({ needsPort }) => needsPort)
      const sockets = servers.length === 0 ? [] : readListeningSockets('/proc/net')
      for (const service of servers) service.handlePortTakeover(sockets)
    },
  )
}

/**
 * Regularly deletes the old logs of removed services.
 * @param listSpecs returns the services whose logs must be kept
 */
export function startLogCleanup(
  stateDir: string,
  listSpecs: () => ServiceSpec[],
  deps: SupervisorDeps,
): Timer {
  return repeatTask(deps, CLEANUP_MS, 'cannot delete the logs of removed services', () => {
    const names = new Set(listSpecs().flatMap(({ name, stdoutLog }) => [name, stdoutLog?.name]))
    deleteOldLogs(stateDir, name => names.has(name), deps.clock.wallMs(), deps.keptLines)
  })
}

/** Runs `task` after every interval until the timer is canceled, and logs `warning` if it throws. */
function repeatTask(
  { clock, log }: Deps,
  intervalMs: number,
  warning: string,
  task: () => void,
): Timer {
  const run = () => {
    timer = clock.after(intervalMs, run)
    try {
      task()
    } catch (failure) {
      log.warn({ reason: messageOf(failure) }, warning)
    }
  }
  let timer = clock.after(intervalMs, run)
  return { cancel: () => timer.cancel() }
}
