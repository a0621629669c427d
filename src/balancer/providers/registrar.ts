/** The part of `services.NAME.register` that differs between registries. `registered-list.ts` calls it. */
import type { Deps } from '../../base/tools/index.ts'
import type { RegistryAccess } from './provider.ts'

/** `Registrar.set` is called at least this often while there are instances. */
export const RENEW_MS = 5_000
/** Entries expire this long after the last `set`. The next agent of the host starts within this time. */
export const TTL_MS = 30_000

/** Keeps the instances of this host in one list of a registry. */
export interface Registrar {
  /** Names the list in a sentence, such as `Consul's service web`. */
  readonly list: string
  /**
   * Makes the list have exactly these instances of this host, and renews them for `TTL_MS`. So it also writes
   * entries that the registry has lost, and deletes those of an earlier agent with the same `RegistrarContext.node`.
   * It must not touch the entries of other nodes. An instance that stays is in the list at each moment.
   * Calls do not overlap. Each wait has a deadline. After an error, it is called again soon.
   * @throws an error whose message is a part of a sentence: what has failed, and which setting or right helps
   */
  set(instances: readonly Registered[], signal: AbortSignal): Promise<void>
  /** Closes sockets and ends timers. The entries must stay until they expire, because the next agent takes them over. */
  close?(): void
}

/** One process or container that is ready. */
export interface Registered {
  /** `NODE:IP:PORT`. It stays the same for the next agent. Encode it in a path: a node's name can have any character. */
  readonly id: string
  readonly ip: string
  readonly port: number
  /** 1 to 256. */
  readonly weight: number
  readonly tags: readonly string[]
  /**
   * True if it stops soon or an operator has drained it. Mark the entry so that Muster's provider reads it as
   * `draining`, because a list that only shrinks looks like a loss of data. A second later, the instance is left out.
   */
  readonly isDraining: boolean
}

export interface RegistrarContext extends Deps, RegistryAccess {
  /** The name and the address of this node: `NODE:IP`. */
  readonly node: string
  /** The name of the service in `muster.yaml`. */
  readonly service: string
}

/**
 * Does no I/O, and never throws. Problems with settings are errors of `set`.
 * @param place the text in `register`, as in `from`: a service's name, a prefix or a path. Undefined: the registrar
 * derives it from `context.service`
 */
export type CreateRegistrar = (place: string | undefined, context: RegistrarContext) => Registrar

/** The registries that `register` can name, each with the import of its registrar. */
export type Registrars = Readonly<
  Record<'consul' | 'etcd' | 'zookeeper', () => Promise<CreateRegistrar>>
>

/** True if an id is that of an instance of this node. */
export function isIdOf(node: string, id: string): boolean {
  return id.startsWith(`${node}:`) && /^\d+$/.test(id.slice(node.length + 1))
}
