import * as z from 'zod'
import { Listeners, type Log, messageOf, StateFile } from '../../../base/tools/index.ts'
import { isServerAddress } from '../../../cluster/tags/index.ts'
import type { WantedServer } from '../../pool/index.ts'
import { HostContainers, type MemberContainers } from '../../routes/index.ts'
import type { Serf } from '../../../gossip/serf/index.ts'
import type { ProviderAlert } from '../sentences.ts'

const Saved = z.array(z.tuple([z.string(), HostContainers]))

/** Stores the containers with labels that each other member has last reported to this balancer. */
export class OtherHosts {
  readonly #serf: Pick<Serf, 'local' | 'members'>
  readonly #file: StateFile<z.output<typeof Saved>>
  readonly #log: Log
  readonly #changes: Listeners
  #told = new Map<string, HostContainers>()
  /** Maps a member's name to the reason why this balancer cannot ask it for its containers. */
  readonly #problems = new Map<string, ProviderAlert>()

  constructor(serf: Pick<Serf, 'local' | 'members'>, path: string, log: Log) {
    this.#serf = serf
    this.#file = new StateFile(path, Saved)
    this.#log = log
    this.#changes = new Listeners('containers', log)
  }

  /**
   * Loads the containers that this agent saved before its restart. Never throws: if the file cannot be
   * read, the members are asked again.
   */
  async load(): Promise<void> {
    this.#told = new Map(await this.#file.read().catch(() => undefined))
  }

  onChange(listener: () => void): () => void {
    return this.#changes.add(listener)
  }

  /** Returns the names of the members for which containers or a problem are stored. */
  names(): string[] {
    return [...this.#told.keys(), ...this.#problems.keys()]
  }

  versionOf(member: string): string | undefined {
    return this.#told.get(member)?.version
  }

  /** Stores a member's containers. @param told undefined if the member has no containers with labels */
  set(member: string, told?: HostContainers): void {
    this.#problems.delete(member)
    if (told === undefined && !this.#told.has(member)) return
    if (told === undefined) this.#told.delete(member)
    else this.#told.set(member, told)
    this.#file.write([...this.#told]).catch((failure: unknown) => {
      this.#log.warn(
        { reason: messageOf(failure) },
        'cannot save the containers of other hosts, but they are used',
      )
    })
    this.#changes.notify()
  }

  /** Records why a member cannot be asked for its containers. @param problem undefined clears it */
  setProblem(member: string, problem?: ProviderAlert): void {
    if (problem === undefined) this.#problems.delete(member)
    else this.#problems.set(member, problem)
  }

  alerts(): ProviderAlert[] {
    return [...this.#problems.values()]
  }

  containers(): MemberContainers[] {
    return this.#members().map(({ member, told }) => ({
      member: member.name,
      isAlive: member.status === 'alive' && !this.#problems.has(member.name),
      containers: told.containers,
    }))
  }

  /** Returns the servers that did not fit into the tags of their members. */
  servers(): WantedServer[] {
    return this.#members().flatMap(({ member: { name, ip, status }, told }) =>
      (isServerAddress(ip, this.#serf.local().ip) ? told.unannounced : []).map(server => ({
        name: `${name}:${server.port}`,
        host: name,
        ip,
        ...server,
        state: status === 'leaving' ? 'draining' : 'ready',
        liveness: status === 'left' || status === 'failed' ? status : 'alive',
        isLabeled: true,
      })),
    )
  }

  #members() {
    if (this.#told.size === 0) return []
    return this.#serf.members().flatMap(member => {
      const told = this.#told.get(member.name)
      return told === undefined ? [] : [{ member, told }]
    })
  }
}
