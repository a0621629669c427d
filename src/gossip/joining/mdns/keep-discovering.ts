import type { Deps } from '../../../base/tools/index.ts'
import type { Serf } from '../../serf/index.ts'
import type { Joinable } from '../joiner.ts'
import type { MulticastConfig } from './drivers/multicast.ts'

interface DiscoveryConfig extends MulticastConfig {
  /** The name of the cluster. Agents with another cluster name are ignored. */
  readonly cluster: string
}

/**
 * Finds other agents of the cluster by mDNS, joins them, and answers their mDNS queries, as
 * Serf does with `-discover`. The code for mDNS is loaded only if this function is called.
 * @returns when `signal` is aborted
 */
export async function keepDiscovering(
  config: DiscoveryConfig,
  deps: Deps & { readonly serf: Pick<Serf, 'local'> },
  joinable: Joinable,
  onJoined: () => void,
  signal: AbortSignal,
): Promise<void> {
  const { name: node, ip, port } = deps.serf.local()
  const [{ MdnsDiscovery }, { MulticastSockets }] = await Promise.all([
    import('./discovery.ts'),
    import('./drivers/multicast.ts'),
  ])
  const self = { cluster: config.cluster, node, address: { ip, port } }
  const discovery = new MdnsDiscovery(self, deps, joinable, onJoined)
  const sockets = new MulticastSockets(config, discovery)
  try {
    await discovery.run(sockets, signal)
  } finally {
    sockets.close()
  }
}
