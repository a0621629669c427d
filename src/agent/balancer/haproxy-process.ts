import { toSentence } from '../../operator/diagnostics/index.ts'
import type { HaproxyProcess } from '../../balancer/haproxy/index.ts'
import { makeServiceSpec, type Supervisor } from '../../host/supervisor/index.ts'
import { ACCESS_LOG } from '../../host/logs/index.ts'

/** The maximum size of the access log, which is enough for about half a million requests. */
const ACCESS_LOG_BYTES_MAX = 64 * 2 ** 20

/**
 * The restart policy for HAProxy, with times in milliseconds. `quarantine_after: 0` allows unlimited
 * restarts, because no request can be served without HAProxy.
 */
const RESTART = { min: 20, max: 2_000, stable: 5_000, quarantine_after: 0 }

/** Returns an adapter that runs HAProxy under the supervisor, like any other service. */
export function createHaproxyProcess(supervisor: Supervisor): HaproxyProcess {
  return {
    start({ name, command, stopSignal, stopTimeoutMs }, pidToAdopt) {
      const haproxy = makeServiceSpec(name, command, {
        stdoutLog: { name: ACCESS_LOG, maxBytes: ACCESS_LOG_BYTES_MAX },
        // HAProxy isn't a server in a pool, so there is nothing to drain before it stops.
        stop: { signal: stopSignal, timeout: stopTimeoutMs, drain: 0, silent: 'proceed' },
        restart: RESTART,
        keepWhenChanged: true, // replacing the process would interrupt traffic
        ...(pidToAdopt === undefined ? {} : { runningPid: pidToAdopt }),
      })
      return supervisor.setServices('balancer', [haproxy])
    },
    status() {
      const [haproxy] = supervisor.services('balancer')
      const { state = 'stopped', pid, reason } = haproxy ?? {}
      return { state, pid, reason: reason && toSentence(reason) }
    },
    stop: () => supervisor.stopServices({ owner: 'balancer' }),
    onChange: listener =>
      supervisor.onChange(({ owner }) => {
        if (owner === 'balancer') listener()
      }),
  }
}
