/** Implements the `etcd` provider, in which each key under a given prefix describes one server. */
import { ENTRIES_MAX } from '../entries.ts'
import type { PoolContext, StartProvider } from '../provider.ts'
import { followRegistry } from '../registry-provider.ts'
import type { Registry } from '../registry.ts'
import { combineParsedEntries, type ParsedEntry, parseStoredEntry } from '../stored-entries.ts'
import { EtcdClient, toKeyPrefix } from './client.ts'

export const startEtcdProvider: StartProvider<string> = (prefix, context, scope) =>
  followRegistry(createEtcdRegistry(prefix, context), context, scope)

export function createEtcdRegistry(configuredPrefix: string, context: PoolContext): Registry {
  const prefix = toKeyPrefix(configuredPrefix)
  const client = new EtcdClient(context, `read on the prefix ${prefix}`)
  return {
    provider: 'etcd',
    list: `etcd's prefix ${prefix}`,
    async *watch(signal) {
      const readings = new Map<string, ParsedEntry>()
      const put = ({ key, value }: { key: Buffer; value: Buffer }) => {
        const name = key.toString().slice(prefix.length)
        readings.set(key.toString('latin1'), parseStoredEntry(name, value, context.usesTls))
      }
      const entries = () => {
        if (readings.size > ENTRIES_MAX) throw new Error(`it has more than ${ENTRIES_MAX} keys`)
        // Sort by key, as etcd does when it lists keys, so that listing them again doesn't look like a
        // change.
        const sorted = [...readings.keys()].sort().flatMap(key => readings.get(key) ?? [])
        return combineParsedEntries(sorted, 'no key has that prefix')
      }
      const { revision, pairs } = await client.list(prefix, signal)
      for (const pair of pairs.splice(0)) put(pair)
      yield entries()
      for await (const changes of client.watch(prefix, revision, signal)) {
        for (const { type, kv } of changes)
          if (type === 'PUT') put(kv)
          else readings.delete(kv.key.toString('latin1'))
        yield entries()
      }
    },
  }
}
