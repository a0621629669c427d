import * as z from 'zod'
import { type Clock, REPLICAS_MAX, type Scope } from '../../base/tools/index.ts'
import { toPeer } from '../../cluster/tags/index.ts'
import type { SharedState, Table } from '../../cluster/state/index.ts'
import type { BalancerSettings } from '../../balancer/haproxy/index.ts'
import type { ServiceSpec } from '../../host/supervisor/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'

export const ManualScale = z.int().min(0).max(REPLICAS_MAX)

/**
 * After `scale` is removed from one of this node's services or pools, the node watches the other
 * members for this long. If all of them also remove `scale` within this time, the count that was set
 * with `muster scale` is deleted.
 */
const REMOVAL_MS = 60_000

interface OverridesDeps {
  readonly clock: Clock
  readonly serf: Pick<Serf, 'members' | 'local' | 'onChange'>
  readonly state: SharedState
}

/**
 * The replica counts that operators have set with `muster scale`. They are stored in a table of the
 * shared state.
 */
export class Overrides {
  readonly #deps: OverridesDeps
  readonly #table: Table<number>
  #ownNames: readonly string[]
  /**
   * The services and pools whose `scale` setting was recently removed on this node. Each maps to the
   * time until which this node watches for the other members to remove it too (see `REMOVAL_MS`).
   */
  readonly #removedUntilMs = new Map<string, number>()

  /**
   * @param ownNames the services and pools that have `scale` on this node, as returned by
   *   `listScaledServicesAndPools`
   */
  constructor(ownNames: readonly string[], deps: OverridesDeps, scope: Scope) {
    this.#ownNames = ownNames
    this.#deps = deps
    this.#table = deps.state.table('scale', ManualScale)
    scope.defer(deps.serf.onChange(() => this.#forgetRemoved()))
  }

  /** Returns the manually set replica count of a service or pool, or undefined if there is none. */
  get(name: string): number | undefined {
    return this.#table.get(name)?.value
  }

  /** Calls the listener whenever a count changes. Returns a function that removes the listener. */
  onChange(listener: () => void): () => void {
    return this.#table.onChange(() => listener())
  }

  /**
   * Sets the manual replica count of a service or pool.
   * @param count the count, or undefined to return to autoscaling (`--auto`)
   * @throws any error from `Table.set`
   */
  set(name: string, count: number | undefined): Promise<void> {
    return count === undefined ? this.#table.delete(name) : this.#table.set(name, count)
  }

  /**
   * Sets the names of the services and pools that have `scale` on this node. A count from
   * `muster scale` is deleted once no member has `scale` for that name anymore.
   */
  configure(ownNames: readonly string[]): void {
    const untilMs = this.#deps.clock.nowMs() + REMOVAL_MS
    for (const name of this.#ownNames) this.#removedUntilMs.set(name, untilMs)
    for (const name of ownNames) this.#removedUntilMs.delete(name)
    this.#ownNames = ownNames
    this.#forgetRemoved()
  }

  #forgetRemoved(): void {
    for (const [name, untilMs] of this.#removedUntilMs) {
      if (this.#deps.clock.nowMs() > untilMs) this.#removedUntilMs.delete(name)
      else if (this.get(name) !== undefined && !this.#isScaledElsewhere(name))
        void this.#table.delete(name)
    }
  }

  #isScaledElsewhere(name: string): boolean {
    const { serf } = this.#deps
    const others = serf.members().filter(member => member.name !== serf.local().name)
    return others.map(toPeer).some(({ locals, balancer }) => {
      // A desired count from a load balancer also shows that `name` is still scaled. A load balancer
      // only announces such a count if the pool has its own `scale` setting, or while some host scales
      // the pool's service.
      return locals.has(name) || balancer?.wanted.has(name) === true
    })
  }
}

/** Returns the names of the services and pools that have `scale` on this node. */
export function listScaledServicesAndPools({
  services,
  balancer,
}: {
  readonly services: readonly ServiceSpec[]
  readonly balancer?: BalancerSettings | undefined
}): string[] {
  return [
    ...services.filter(({ scale }) => scale !== undefined).map(({ name }) => name),
    ...Object.entries(balancer?.pools ?? {}).flatMap(([name, { scale }]) => (scale ? name : [])),
  ]
}
