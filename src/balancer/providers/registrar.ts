/**
 * The interface that each registry implements for `services.NAME.register`. `registered-list.ts` calls
 * it.
 */
import type { Deps } from '../../base/tools/index.ts'
import type { RegistryAccess } from './provider.ts'

/** `Registrar.set` is called at least this often while there are instances. */
export const RENEW_MS = 5_000
/** Entries expire this long after the last `set`. That is enough time for the agent to restart. */
export const TTL_MS = 30_000

/** Keeps the instances of this host in one list of a registry. */
export interface Registrar {
  /** Names the list in a sentence, such as `Consul's service web`. */
  readonly list: string
  /**
   * Makes `instances` the only entries of this host in the list, and renews them for `TTL_MS`.
   * - Writes entries again that the registry has lost.
   * - Deletes entries that an earlier agent with the same `RegistrarContext.node` has left.
   * - Must not touch the entries of other nodes.
   * - Must not remove an instance that stays, not even for a moment.
   * - Must put a deadline on each wait.
   * Calls do not overlap. After an error, `set` is called again soon.
   * @throws an error whose message fits into a sentence: what has failed, and which setting or
   * permission would fix it
   */
  set(instances: readonly Registered[], signal: AbortSignal): Promise<void>
  /** Closes sockets and ends timers. The entries must stay until they expire, because the next agent takes them over. */
  close?(): void
}

/** One process or container that is ready. */
export interface Registered {
  /**
   * `NODE:IP:PORT`. It stays the same when the agent restarts. Encode it before you use it in a path,
   * because a node's name can have any character.
   */
  readonly id: string
  readonly ip: string
  readonly port: number
  /** 1 to 256. */
  readonly weight: number
  readonly tags: readonly string[]
  /**
   * True if the instance is about to be removed, because it stops or an operator has drained it. The
   * registrar must mark the entry so that Muster's provider reads it as `draining`. Without that mark, a
   * shrinking list would look like a loss of data. The instance is removed one second later.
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
 * Creates a registrar. Does no I/O, and never throws: `set` reports invalid settings later.
 * @param place the value in `register`: a service name, a prefix or a path, written as in `from`. If it
 * is undefined, the registrar derives it from `context.service`
 */
export type CreateRegistrar = (place: string | undefined, context: RegistrarContext) => Registrar

/** The registries that `register` can name, each with the import of its registrar. */
export type Registrars = Readonly<
  Record<'consul' | 'etcd' | 'zookeeper', () => Promise<CreateRegistrar>>
>

/** True if `id` belongs to an instance of `node`, so it has the form `${node}:PORT`. */
export function isIdOf(node: string, id: string): boolean {
  return id.startsWith(`${node}:`) && /^\d+$/.test(id.slice(node.length + 1))
}
