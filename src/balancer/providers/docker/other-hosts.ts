import { Listeners, type Log } from '../../../base/tools/index.ts'
import type { LabeledContainer, MemberContainers } from '../../routes/index.ts'
import type { Serf } from '../../../gossip/serf/index.ts'
import type { ProviderAlert } from '../sentences.ts'

/** What a load balancer knows about the labeled containers of another member. */
export interface OtherHost {
  /** The version of the member's attachment that was read last. */
  readonly version?: string | undefined
  readonly containers?: readonly LabeledContainer[] | undefined
  /** The reason why this load balancer couldn't get a newer list of containers. */
  readonly problem?: ProviderAlert | undefined
}

/** Stores the labeled containers that each of the other members last reported to this load balancer. */
export class OtherHosts {
  readonly #serf: Pick<Serf, 'members'>
  readonly #changes: Listeners
  readonly #hosts = new Map<string, OtherHost>()

  constructor(serf: Pick<Serf, 'members'>, log: Log) {
    this.#serf = serf
    this.#changes = new Listeners('containers', log)
  }

  onChange(listener: () => void): () => void {
    return this.#changes.add(listener)
  }

  names(): string[] {
    return [...this.#hosts.keys()]
  }

  get(member: string): OtherHost | undefined {
    return this.#hosts.get(member)
  }

  /**
   * Stores what is known about a member's labeled containers.
   * @param host undefined if the member has no labeled containers
   */
  set(member: string, host?: OtherHost): void {
    const hasChanged = host?.containers !== this.#hosts.get(member)?.containers
    if (host === undefined) this.#hosts.delete(member)
    else this.#hosts.set(member, host)
    if (hasChanged) this.#changes.notify()
  }

  alerts(): ProviderAlert[] {
    return [...this.#hosts.values()].flatMap(({ problem }) => problem ?? [])
  }

  containers(): MemberContainers[] {
    if (this.#hosts.size === 0) return []
    return this.#serf.members().flatMap(({ name, status }) => {
      const { containers, problem } = this.#hosts.get(name) ?? {}
      const isAlive = status === 'alive' && problem === undefined
      return containers === undefined ? [] : { member: name, isAlive, containers }
    })
  }
}
