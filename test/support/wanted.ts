import type { TierAgent } from '../harness/tier.ts'
import { apiRequest } from '../../src/cluster/api/index.ts'
import { toBalancerAnnouncement } from '../../src/cluster/tags/index.ts'

/** Returns the desired number of replicas that a load balancer announces for a pool. */
export async function wantedOn({ socket, name }: TierAgent, pool: string): Promise<number | undefined> {
  const { members } = await apiRequest(socket, 'GET /v1/members')
  return toBalancerAnnouncement(
    members.find(member => member.name === name) ?? { tags: {} },
  )?.wanted.get(pool)
}
