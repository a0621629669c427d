import { ALL_ROUTES } from '../../src/agent/routes.ts'
import { type Address, systemClock } from '../../src/base/tools/index.ts'
import type { RawResponse, RawRequest } from '../../src/cluster/api/index.ts'
import { PeerClient, type ClusterKeys } from '../../src/cluster/api/server.ts'

/**
 * Sends one request to an agent, as another agent would, and returns the response without checking it.
 */
export async function askPeer(
  node: string,
  address: Address,
  keys: ClusterKeys,
  raw: RawRequest,
): Promise<RawResponse> {
  using client = new PeerClient(keys, ALL_ROUTES, systemClock)
  return await client.send(node, address, raw)
}
