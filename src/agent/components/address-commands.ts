import { createVirtualIpHandlers } from '../../balancer/drain/index.ts'
import type { SharedAddresses } from '../../balancer/vip/index.ts'
import type { NodeContext } from './context.ts'

/**
 * Adds the API that lets operators list and move virtual IPs from any host.
 * @param addresses Undefined if this node isn't a load balancer.
 */
export function addVirtualIpCommands(node: NodeContext, addresses: SharedAddresses | undefined): void {
  node.components.add({
    api: createVirtualIpHandlers({ ...node, addresses }),
    alerts: () => addresses?.problems() ?? [],
  })
}
