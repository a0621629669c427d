import { isFault } from '../../../base/tools/index.ts'
import type { ActiveAlert } from '../alerts/alert.ts'
import type { Facts } from '../alerts/facts.ts'

/**
 * Remembers the faults of hosts that have failed or shut down. Such a fault disappears when its host
 * stops reporting, but that doesn't mean that it was resolved.
 */
export class UnobservedAlerts {
  /** Maps the ID of each warning or critical alert to the host that the alert is about. */
  #hosts = new Map<string, string>()
  #ids: readonly string[] = []

  get ids(): readonly string[] {
    return this.#ids
  }

  /**
   * Updates the list of warnings and critical alerts that stopped firing because their host failed or
   * shut down.
   * @param firing the alerts that are currently firing
   */
  update(firing: readonly ActiveAlert[], { cluster, drains }: Pick<Facts, 'cluster' | 'drains'>): void {
    const stopped = (cluster.conditions ?? []).flatMap(({ name, status, condition }) =>
      status === 'left' && condition === 'stopping' ? name : [],
    )
    const gone = new Set([...cluster.failed, ...stopped])
    // If an operator has drained the failed host, stop remembering its faults, so that they count as
    // resolved.
    for (const { server } of drains) gone.delete(server)
    const held = [...this.#hosts].filter(([, host]) => gone.has(host))
    const observed = firing.flatMap(({ id, host, severity }) =>
      host !== undefined && isFault({ severity }) && !gone.has(host) ? [[id, host] as const] : [],
    )
    this.#hosts = new Map([...held, ...observed])
    this.#ids = held.map(([id]) => id)
  }
}
