import type { Alert } from '../../../cluster/api/index.ts'

/**
 * An alert that disappears for up to this long is still treated as the same alert. For example, a
 * server that keeps crashing is briefly up after each restart.
 */
export const ALERT_PAUSE_MS_MAX = 3_000

/**
 * Implements the `for` clause of Prometheus: an alert fires once its condition has been true for long
 * enough. This class does no I/O.
 */
export class FiringAlerts {
  readonly #active = new Map<
    string,
    { readonly firstMs: number; readonly sinceMs: number; goneAtMs?: number | undefined }
  >()

  /**
   * Updates the timers of the alerts.
   * @param alerts all alerts whose conditions are currently true
   * @returns the alerts that are firing, with `sinceMs` set to the time at which their condition became
   *   true
   */
  update<T extends Alert & { readonly forMs?: number | undefined }>(
    alerts: readonly T[],
    { nowMs, wallMs }: { readonly nowMs: number; readonly wallMs: number },
  ): T[] {
    const ids = new Set(alerts.map(({ id }) => id))
    for (const [id, active] of this.#active) {
      if (nowMs - (active.goneAtMs ?? nowMs) > ALERT_PAUSE_MS_MAX) this.#active.delete(id)
      else active.goneAtMs = ids.has(id) ? undefined : (active.goneAtMs ?? nowMs)
    }
    return alerts.flatMap(alert => {
      const active = this.#active.get(alert.id) ?? { firstMs: nowMs, sinceMs: wallMs }
      this.#active.set(alert.id, active)
      return nowMs - active.firstMs < (alert.forMs ?? 0) ? [] : { ...alert, sinceMs: active.sinceMs }
    })
  }
}
