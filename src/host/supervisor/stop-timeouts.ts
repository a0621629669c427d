import type { ServiceReason } from './reason.ts'
import { parseReplicaNumber, type ServiceSpec } from './spec.ts'

/**
 * How long an alert is shown after a service was killed for exceeding `stop.timeout`. The alert lasts a
 * day so that an operator has time to see it.
 */
export const KILL_REPORTED_MS = 86_400_000

/**
 * Tracks the services that didn't stop in time and were killed with SIGKILL. Each of these services has
 * an alert for a day, or until its `stop.timeout` is raised. All times are wall-clock times.
 */
export class StopTimeoutTracker {
  /** The most recent kill of each instance, keyed by instance name. */
  readonly #kills = new Map<string, { readonly timeoutMs: number; readonly atMs: number }>()

  /**
   * Records an instance's state change if it says that the instance was killed at the stop timeout, and
   * ignores it otherwise. State changes may be passed in any order.
   */
  recordIfKilled(name: string, reason: ServiceReason | undefined, atMs: number): void {
    if (reason?.code === 'stop-timeout' && atMs >= (this.#kills.get(name)?.atMs ?? 0))
      this.#kills.set(name, { timeoutMs: reason.timeoutMs, atMs })
  }

  alerts(
    configured: readonly ServiceSpec[],
    nowMs: number,
  ): { code: 'stop-killed'; service: string; timeoutMs: number }[] {
    const recent = [...this.#kills].filter(([, { atMs }]) => nowMs - atMs < KILL_REPORTED_MS)
    const services = configured.filter(({ name, replicaOf = name }) => replicaOf === name)
    return services.flatMap(({ name: service, stop }) => {
      const [, kill] =
        recent.find(
          ([name, { timeoutMs }]) =>
            parseReplicaNumber(service, name) !== undefined && timeoutMs >= stop.timeout,
        ) ?? []
      return kill === undefined ? [] : { code: 'stop-killed', service, timeoutMs: kill.timeoutMs }
    })
  }
}
