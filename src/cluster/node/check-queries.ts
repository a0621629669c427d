import type { Serf } from '../../gossip/serf/index.ts'
import type { ClusterAlert } from './sentences.ts'

const TIMEOUT_MS = 3_000
/**
 * The query is sent directly to this many members, so that the check doesn't have to wait for gossip to
 * spread it.
 */
const DIRECT_MAX = 3

/**
 * Sends a Serf query, and returns an alert if no other member acknowledges it. If this node is the only
 * member, its own acknowledgment is enough. Never throws.
 */
export async function checkQueryDelivery(serf: Serf): Promise<ClusterAlert[]> {
  if (serf.state() !== 'alive') return []
  const self = serf.local().name
  const others = serf.members().filter(({ name, status }) => status === 'alive' && name !== self)
  const directTo = others.slice(0, DIRECT_MAX).map(({ name }) => name)
  try {
    const params = { name: '_serf_ping', wantAck: true, timeoutMs: TIMEOUT_MS, directTo }
    for await (const { from } of await serf.query(params))
      if (from !== self || others.length === 0) return []
  } catch {
    return [] // the query is larger than cluster.query_size_limit
  }
  return [{ code: 'queries-unanswered' }]
}
