import type { Alert } from '../../../cluster/api/index.ts'

/**
 * An alert that is away for up to this long has not ended. For example, a server that keeps crashing is
 * up for a moment after each restart.
 */
export const PAUSE_MS_MAX = 3_000

/** Applies `for`, as Prometheus does: an alert fires when its condition has held for long enough. Pure. */
export class Firing {
  readonly #active = new Map<
    string,
    { readonly firstMs: number; readonly sinceMs: number; goneAtMs?: number | undefined }
  >()

  /**
   * @param alerts all alerts whose conditions hold now
   * @returns those that fire, each with its start
   */
  update<T extends Alert & { readonly forMs?: number | undefined }>(
    alerts: readonly T[],
    { nowMs, wallMs }: { readonly nowMs: number; readonly wallMs: number },
  ): T[] {
    const ids = new Set(alerts.map(({ id }) => id))
    for (const [id, active] of this.#active) {
      if (nowMs - (active.goneAtMs ?? nowMs) > PAUSE_MS_MAX) this.#active.delete(id)
      else active.goneAtMs = ids.has(id) ? undefined : (active.goneAtMs ?? nowMs)
    }
    return alerts.flatMap(alert => {
      const active = this.#active.get(alert.id) ?? { firstMs: nowMs, sinceMs: wallMs }
      this.#active.set(alert.id, active)
      return nowMs - active.firstMs < (alert.forMs ?? 0) ? [] : { ...alert, sinceMs: active.sinceMs }
    })
  }
}
