import { isFault } from '../../../base/tools/index.ts'
import type { ActiveAlert } from '../alerts/alert.ts'
import type { Facts } from '../alerts/facts.ts'

/** Remembers the faults of hosts that are gone. Such a fault vanishes with its host's reports, but nobody has seen it end. */
export class UnobservedAlerts {
  /** Maps the ID of each fault to its host. */
  #hosts = new Map<string, string>()
  #ids: readonly string[] = []

  get ids(): readonly string[] {
    return this.#ids
  }

  /** @param firing the alerts that fire now */
  update(firing: readonly ActiveAlert[], { cluster, drains }: Pick<Facts, 'cluster' | 'drains'>): void {
    const stopped = (cluster.conditions ?? []).flatMap(({ name, status, condition }) =>
      status === 'left' && condition === 'stopping' ? name : [],
    )
    const gone = new Set([...cluster.failed, ...stopped])
    // By draining a host, the operator ends its alerts.
    for (const { server } of drains) gone.delete(server)
    const held = [...this.#hosts].filter(([, host]) => gone.has(host))
    const observed = firing.flatMap(({ id, host, severity }) =>
      host !== undefined && isFault({ severity }) && !gone.has(host) ? [[id, host] as const] : [],
    )
    this.#hosts = new Map([...held, ...observed])
    this.#ids = held.map(([id]) => id)
  }
}
