/**
 * Registers instances in ZooKeeper as Curator does: each instance is an ephemeral node with JSON data.
 */
import {
  type CreateRegistrar,
  isInstanceIdOfNode,
  type RegisteredInstance,
  type Registrar,
  type RegistrarContext,
  TTL_MS,
} from '../registrar.ts'
import { toStoredName } from '../stored-entries.ts'
import { ZooKeeperConnector, type ZooKeeperClient } from './client.ts'

export const createZooKeeperRegistrar: CreateRegistrar = (place, context) =>
  new ZooKeeperRegistrar(place ?? `/services/${context.service}`, context)

class ZooKeeperRegistrar implements Registrar {
  readonly list: string
  readonly #path: string
  readonly #node: string
  readonly #sinceMs: number
  readonly #connector: ZooKeeperConnector
  #client: ZooKeeperClient | undefined

  constructor(path: string, context: RegistrarContext) {
    this.list = `ZooKeeper's node ${path}`
    this.#path = path
    this.#node = toStoredName(context.node)
    this.#sinceMs = context.clock.wallMs()
    this.#connector = new ZooKeeperConnector(context)
  }

  async set(instances: readonly RegisteredInstance[], signal: AbortSignal): Promise<void> {
    if (!this.#client?.session.isOpen)
      this.#client = await this.#connector.open({ timeoutMs: TTL_MS, signal })
    const abort = () => this.close()
    signal.addEventListener('abort', abort)
    try {
      signal.throwIfAborted()
      await this.#syncNodes(this.#client, instances)
    } catch (failure) {
      this.close() // the next session rereads the password and takes over the nodes
      throw failure
    } finally {
      signal.removeEventListener('abort', abort)
    }
  }

  close(): void {
    this.#client?.session.disconnect()
  }

  async #syncNodes(client: ZooKeeperClient, instances: readonly RegisteredInstance[]): Promise<void> {
    const names = await client.listChildren(this.#path)
    if (names === undefined && instances.length > 0) await client.createParents(this.#path)
    const surplus = new Set(names?.filter(name => isInstanceIdOfNode(this.#node, name)))
    for (const instance of instances) {
      const name = toStoredName(instance.id)
      const path = `${this.#path}/${name}`
      const data = this.#encodeInstance(name, instance)
      const found = surplus.delete(name) ? await client.readData(path) : undefined
      if (found === undefined) await client.createEphemeral(path, data)
      else if (!found.isOwn) await client.replaceEphemeral(path, data)
      else if (found.data.toString() !== data) await client.setData(path, data)
    }
    for (const name of surplus) await client.delete(`${this.#path}/${name}`)
  }

  /**
   * Returns an instance's JSON in Curator's format. Old versions of Curator refuse unknown fields, so
   * `enabled`, `weight` and `tags` are only written if they differ from their defaults.
   */
  #encodeInstance(id: string, { ip, port, weight, tags, isDraining }: RegisteredInstance): string {
    return JSON.stringify({
      name: this.#path.slice(this.#path.lastIndexOf('/') + 1),
      id,
      address: ip,
      port,
      sslPort: null,
      payload: null,
      registrationTimeUTC: this.#sinceMs,
      serviceType: 'DYNAMIC',
      uriSpec: null,
      ...(isDraining && { enabled: false }),
      ...(weight !== 1 && { weight }),
      ...(tags.length > 0 && { tags }),
    })
  }
}
