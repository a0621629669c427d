/** Implements the `zookeeper` provider, in which each child of a given node describes one server. */
import type { Clock } from '../../../base/tools/index.ts'
import { ENTRIES_MAX } from '../entries.ts'
import type { PoolContext, StartProvider } from '../provider.ts'
import { followRegistry } from '../registry-provider.ts'
import type { Entries, Registry } from '../registry.ts'
import { combineParsedEntries, type ParsedEntry, parseStoredEntry } from '../stored-entries.ts'
import { ZooKeeperConnector, NoAuthError, type ZooKeeperClient } from './client.ts'

const SESSION_MS = 15_000
/**
 * The interval at which the list is read again even if no watch has fired, because a change of
 * permissions doesn't fire a watch.
 */
const REREAD_INTERVAL_MS = 15_000
/** The number of nodes that are read concurrently. Each node can hold up to 1 MiB. */
const BATCH_SIZE = 32

export const startZooKeeperProvider: StartProvider<string> = (path, context, scope) =>
  followRegistry(createZooKeeperRegistry(path, context), context, scope)

export function createZooKeeperRegistry(path: string, context: PoolContext): Registry {
  const connector = new ZooKeeperConnector(context)
  return {
    provider: 'zookeeper',
    list: `ZooKeeper's node ${path}`,
    async *watch(signal) {
      const children = new ChildCache(path, context.usesTls)
      const onEvent = (changed: string) => children.invalidate(changed)
      const client = await connector.open({ timeoutMs: SESSION_MS, onEvent, signal })
      const close = () => client.session.close()
      // When the session ends, interrupt `waitForChange`, so that the next read throws the session's
      // error.
      client.session.onEnd(() => children.invalidate(path))
      signal.addEventListener('abort', close)
      try {
        while (!signal.aborted) {
          yield await children.read(client)
          await children.waitForChange(context.clock)
        }
      } finally {
        signal.removeEventListener('abort', close)
        close()
      }
    },
  }
}

/**
 * Reads and caches the children of a ZooKeeper node, during one session. A child is read again only
 * after its watch has fired.
 */
class ChildCache {
  readonly #path: string
  readonly #usesTls: boolean
  /**
   * The cached read of each child, by path. The promise is stored as soon as the request is sent, so
   * that a watch event that arrives right after the response can still invalidate it.
   */
  #readings = new Map<string, Promise<ParsedEntry | undefined>>()
  #change = Promise.withResolvers<void>()

  constructor(path: string, usesTls: boolean) {
    this.#path = path
    this.#usesTls = usesTls
  }

  invalidate(changed: string): void {
    this.#readings.delete(changed)
    this.#change.resolve()
  }

  async waitForChange(clock: Clock): Promise<void> {
    const timer = clock.after(REREAD_INTERVAL_MS, this.#change.resolve)
    await this.#change.promise
    timer.cancel()
  }

  async read(client: ZooKeeperClient): Promise<Entries> {
    this.#change = Promise.withResolvers<void>()
    const names = (await client.listChildren(this.#path))?.sort()
    if (names === undefined) return combineParsedEntries([], 'the node does not exist')
    if (names.length > ENTRIES_MAX)
      throw new Error(`it has ${names.length} children, but the limit is ${ENTRIES_MAX}`)
    const paths = new Set(names.map(name => `${this.#path}/${name}`))
    this.#readings = new Map([...this.#readings].filter(([path]) => paths.has(path)))
    const readings: ParsedEntry[] = []
    for (let from = 0; from < names.length; from += BATCH_SIZE) {
      const batch = names
        .slice(from, from + BATCH_SIZE)
        .map(name => this.#readChildCached(client, name))
      readings.push(...(await Promise.all(batch)).flatMap(reading => reading ?? []))
    }
    return combineParsedEntries(readings, 'the node has no children')
  }

  #readChildCached(client: ZooKeeperClient, name: string): Promise<ParsedEntry | undefined> {
    const path = `${this.#path}/${name}`
    const reading = this.#readings.get(path) ?? this.#readChild(client, name, path)
    this.#readings.set(path, reading)
    return reading
  }

  /**
   * Reads and parses one child. If the child is missing or may not be read, ZooKeeper sets no watch on
   * it. Nothing would ever invalidate that result, so it is removed from the cache.
   */
  async #readChild(
    client: ZooKeeperClient,
    name: string,
    path: string,
  ): Promise<ParsedEntry | undefined> {
    try {
      const node = await client.readData(path)
      if (node === undefined) this.#readings.delete(path)
      return node && parseStoredEntry(name, node.data, this.#usesTls)
    } catch (failure) {
      if (!(failure instanceof NoAuthError)) throw failure
      this.#readings.delete(path)
      return { refused: failure.message }
    }
  }
}
