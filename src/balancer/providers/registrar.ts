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
  /** The list's name for use in messages, such as `Consul's service web`. */
  readonly list: string
  /**
   * Makes `instances` this host's only entries in the list, and renews them for `TTL_MS`. An
   * implementation must:
   * - Recreate entries that the registry has lost.
   * - Delete entries left behind by a previous agent with the same `RegistrarContext.node`.
   * - Leave the entries of other nodes alone.
   * - Never remove an instance that is still wanted, not even for a moment.
   * - Put a deadline on every wait.
   *
   * Calls don't overlap. After an error, `set` is called again soon.
   * @throws an error whose message can be embedded in a sentence. It says what failed, and which
   *   setting or permission would fix it.
   */
  set(instances: readonly RegisteredInstance[], signal: AbortSignal): Promise<void>
  /**
   * Closes sockets and cancels timers. It must leave the entries in the registry until they expire,
   * because the next agent takes them over.
   */
  close?(): void
}

/** An instance to register: one process or container that is ready. */
export interface RegisteredInstance {
  /**
   * The instance's ID, in the form `NODE:IP:PORT`. It stays the same when the agent restarts. Encode it
   * before using it in a path, because a node's name can contain any character.
   */
  readonly id: string
  readonly ip: string
  readonly port: number
  /** The load balancing weight, from 1 to 256. */
  readonly weight: number
  readonly tags: readonly string[]
  /**
   * True if the instance is about to be removed, because it is stopping or an operator drained it. The
   * registrar must mark the entry so that Muster's provider reads it as `draining`. Without that mark,
   * a shrinking list would look like data loss in the registry. The instance is removed one second
   * later.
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
 * Creates a registrar. It does no I/O and never throws, so invalid settings are only reported later, by
 * `set`.
 * @param place the value in `register`: a service name, a prefix or a path, in the same form as in
 *   `from`. If it is undefined, the registrar derives it from `context.service`.
 */
export type CreateRegistrar = (place: string | undefined, context: RegistrarContext) => Registrar

/** The registries that `register` supports, each with a function that imports its registrar. */
export type Registrars = Readonly<
  Record<'consul' | 'etcd' | 'zookeeper', () => Promise<CreateRegistrar>>
>

/**
 * Returns true if `id` belongs to an instance of `node`, which means that it has the form
 * `${node}:PORT`.
 */
export function isInstanceIdOfNode(node: string, id: string): boolean {
  return id.startsWith(`${node}:`) && /^\d+$/.test(id.slice(node.length + 1))
}
