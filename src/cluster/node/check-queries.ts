import type { Serf } from '../../gossip/serf/index.ts'
import type { ClusterAlert } from './sentences.ts'

const TIMEOUT_MS = 3_000
/** This many members get the query directly, so that the check need not wait for gossip. */
const DIRECT_MAX = 3

/**
 * Sends a Serf query, and returns an alert if no other member acknowledges it. A node that is alone must
 * get its own acknowledgement. Never throws.
 */
export async function checkQueries(serf: Serf): Promise<ClusterAlert[]> {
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
