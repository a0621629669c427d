import type { ServiceReason } from './reason.ts'
import { replicaNumber, type ServiceSpec } from './spec.ts'

/**
 * The time for which a kill at `stop.timeout` is shown as an alert. It is a day, so that an operator
 * sees it.
 */
export const KILL_REPORTED_MS = 86_400_000

/**
 * Tracks the services that did not stop in time and got SIGKILL. Each has an alert for a day, or until
 * its `stop.timeout` is raised. Times are wall-clock times.
 */
export class KilledStops {
  /** The last kill of each instance, by its name. */
  readonly #kills = new Map<string, { readonly timeoutMs: number; readonly atMs: number }>()

  /**
   * Records a state change of an instance, if it was a kill at the stop timeout. Changes may be passed
   * in any order.
   */
  note(name: string, reason: ServiceReason | undefined, atMs: number): void {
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
            replicaNumber(service, name) !== undefined && timeoutMs >= stop.timeout,
        ) ?? []
      return kill === undefined ? [] : { code: 'stop-killed', service, timeoutMs: kill.timeoutMs }
    })
  }
}
