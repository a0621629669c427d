import { addressCommands } from '../../balancer/drain/index.ts'
import type { SharedAddresses } from '../../balancer/vip/index.ts'
import type { NodeContext } from './context.ts'

/**
 * Lets operators see and move the shared addresses, from any host.
 * @param addresses undefined if this node is not a balancer
 */
export function manageAddresses(node: NodeContext, addresses: SharedAddresses | undefined): void {
  node.components.add({
    api: addressCommands({ ...node, addresses }),
    alerts: () => addresses?.problems() ?? [],
  })
}
