import { report } from '../output/output.ts'
import { type RpcOptions, withRpc } from '../client/rpc.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [option('--prune', 'remove it from the list of members')],
  examples: ['muster force-leave --prune web-7'],
  connection: 'rpc',
  run: (options, [node = '']) => runForceLeave(options, node),
}

interface ForceLeaveOptions extends RpcOptions {
  readonly prune?: boolean
}

/**
 * Gives a failed member the status `left`, or removes it with `--prune`. A member that is
 * still alive comes back.
 */
async function runForceLeave(options: ForceLeaveOptions, node: string): Promise<void> {
  const pruned = options.prune === true
  await withRpc(options, client => client.forceLeave(node, pruned))
  const result = pruned ? 'it is removed' : 'it now counts as left'
  report(options, `If "${node}" was a failed member, ${result}`, { node, pruned })
}
