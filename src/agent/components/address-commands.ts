import { addressCommands } from '../../drain/index.ts'
import { toSentence } from '../../messages/index.ts'
import type { SharedAddresses } from '../../vip/index.ts'
import type { NodeContext } from './context.ts'

/**
 * Lets operators see and move the shared addresses, from any host. The journal gets each move.
 * @param addresses undefined if this node is not a balancer
 */
export function manageAddresses(node: NodeContext, addresses: SharedAddresses | undefined): void {
  const { components, scope, journal } = node
  components.add({
    api: addressCommands({ ...node, addresses }),
    warnings: () => addresses?.problems() ?? [],
  })
  if (addresses === undefined) return
  scope.defer(
    addresses.onMove(move => {
      const why = { code: 'vip-moved', ...move } as const
      journal.append({ kind: 'address', address: move.ip, what: toSentence(why), why })
    }),
  )
}
