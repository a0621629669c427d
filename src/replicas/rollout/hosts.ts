import type { PeerRequests } from '../../cluster/peers/index.ts'
import { isBalancer } from '../../cluster/tags/index.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'

/**
 * The operations that a deploy needs on the hosts of the cluster. For the local host, `ask` calls this
 * agent's handlers directly.
 */
export interface DeployHosts extends Pick<PeerRequests, 'ask' | 'askEach'> {
  readonly members: () => readonly Pick<SerfMember, 'name' | 'status' | 'tags'>[]
}

export function aliveBalancers({ members }: Pick<DeployHosts, 'members'>): string[] {
  return members().flatMap(({ name, status, tags }) =>
    status === 'alive' && isBalancer(tags) ? name : [],
  )
}
