import type { SharedAddresses } from '../../vip/index.ts'
import type { Balancing } from '../balancer/balancing.ts'
import type { NodeContext } from './context.ts'

/**
 * Lets this balancer share the addresses of `balancer.address` with the other balancers.
 * @returns undefined if this node is not a balancer
 */
export function shareAddresses(
  _node: NodeContext,
  _balancing: Balancing | undefined,
): Promise<SharedAddresses | undefined> {
  return Promise.resolve(undefined)
}
