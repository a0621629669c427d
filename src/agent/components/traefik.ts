import { componentLog } from '../../base/tools/index.ts'
import { getLocalReplicas } from '../../cluster/tags/index.ts'
import { Drains, TRAEFIK_CALL } from '../../balancer/drain/index.ts'
import { createAllowedServerTest, type WantedServer } from '../../balancer/pool/index.ts'
import { GossipProvider, loadTraefikFeed } from '../../balancer/providers/index.ts'
import { CompleteReleases } from '../../replicas/applications/index.ts'
import type { BalancerWiring } from '../balancer/balancer-wiring.ts'
import type { NodeContext } from './context.ts'

/**
 * Serves the list of the cluster's servers to Traefik. Also lets a service that is stopping find out
 * whether Traefik still uses it.
 */
export async function startTraefikProvider(
  node: NodeContext,
  balancing: BalancerWiring | undefined,
): Promise<void> {
  const { config, clock, serf, peers, scope, components } = node
  const { api, cluster, balancer } = config
  if (api.traefik === undefined) return
  const log = componentLog(node.log, 'agent')
  const members = new GossipProvider(
    { clock, log, serf, completeDeploys: new CompleteReleases(node), memberlist: serf.memberlist },
    scope,
  )
  if (balancer !== undefined) members.configure(balancer)
  const drains = new Drains(node)
  const findDrainState = (server: WantedServer) => {
    const serverDrains = drains.listForServer(server)
    if (serverDrains.some(({ forced }) => forced)) return 'forced'
    // A drain of a whole host doesn't mark the host's replicas as drained, because the host stops each
    // replica itself once another host has replaced it.
    return serverDrains.some(drain => drain.server !== server.host || !isReplica(server))
      ? 'drained'
      : undefined
  }
  const isReplica = ({ host, pool }: WantedServer) => {
    const member = serf.members().find(({ name }) => name === host) ?? { tags: {} }
    return [...getLocalReplicas(member).values()].some(local => local.pool === pool)
  }
  const TraefikFeed = await loadTraefikFeed()
  const joinsOthers = cluster.join.length > 0
  const { checks } = api.traefik
  const list = () => {
    const all = members.list()
    return {
      ...all,
      servers: all.servers.filter(createAllowedServerTest(balancing?.settings().pools ?? {})),
    }
  }
  const feed = new TraefikFeed({
    clock,
    serf,
    members: { list },
    drainOf: findDrainState,
    checks,
    joinsOthers,
  })
  const follow = () => void members.list() // listing the members also pings any new ones
  follow()
  scope.defer(serf.onChange(follow))
  scope.defer(peers.answer(TRAEFIK_CALL, async server => ({ isInUse: feed.isInUse(server) })))
  components.add({
    api: {
      // `user` is only set if the request was authenticated with a key.
      'GET /v1/traefik': ({ user }) => feed.serveDocument(user !== undefined),
    },
  })
}
