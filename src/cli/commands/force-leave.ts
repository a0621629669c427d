import { report } from '../output/output.ts'
import { type RpcOptions, withRpc } from '../client/rpc.ts'

interface ForceLeaveOptions extends RpcOptions {
  readonly prune?: boolean
}

/**
 * Gives a failed member the status `left`, or removes it with `--prune`. A member that is
 * still alive comes back.
 */
export async function runForceLeave(options: ForceLeaveOptions, node: string): Promise<void> {
  const pruned = options.prune === true
  await withRpc(options, client => client.forceLeave(node, pruned))
  const result = pruned ? 'it is removed' : 'it now counts as left'
  report(options, `If "${node}" was a failed member, ${result}`, { node, pruned })
}
