/** Registers instances in etcd. Each instance has its own key, and all keys share one lease. */
import { formatAddress } from '../../../base/tools/index.ts'
import {
  type CreateRegistrar,
  isInstanceIdOfNode,
  type RegisteredInstance,
  TTL_MS,
} from '../registrar.ts'
import { toStoredName } from '../stored-entries.ts'
import { EtcdClient, toKeyPrefix } from './client.ts'

export const createEtcdRegistrar: CreateRegistrar = (place, context) => {
  const prefix = toKeyPrefix(place ?? `/services/${context.service}/`)
  const node = toStoredName(context.node)
  const client = new EtcdClient(context, `readwrite on the prefix ${prefix}`)
  let lease: string | undefined
  return {
    list: `etcd's prefix ${prefix}`,
    async set(instances, signal) {
      if (lease !== undefined && !(await client.renewLease(lease, signal))) lease = undefined
      const { pairs } = await client.list(`${prefix}${node}:`, signal)
      const found = new Map(pairs.map(pair => [pair.key.toString().slice(prefix.length), pair]))
      for (const instance of instances) {
        lease ??= await client.grantLease(TTL_MS, signal)
        const name = toStoredName(instance.id)
        const value = encodeInstance(instance)
        const pair = found.get(name)
        found.delete(name)
        // After a restart of the agent, the key may still be attached to the etcd lease that the
        // previous agent created. Overwriting the key attaches it to the current lease, so the key
        // never disappears.
        if (pair?.lease !== lease || pair.value.toString() !== value)
          await client.put(prefix + name, value, lease, signal)
      }
      for (const name of found.keys())
        if (isInstanceIdOfNode(node, name)) await client.delete(prefix + name, signal)
    },
  }
}

/**
 * Returns the JSON value of an instance's key. The address is written in two forms: gRPC's resolver
 * reads `Addr`, and CoreDNS reads `host`, `port` and `weight`.
 */
function encodeInstance({ ip, port, weight, tags, isDraining }: RegisteredInstance): string {
  const Addr = formatAddress({ ip, port })
  return JSON.stringify({ Addr, host: ip, port, weight, tags, enabled: !isDraining })
}
