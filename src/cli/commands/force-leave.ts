import { expandHostName } from '../client/member-name.ts'
import { type RpcOptions, withRpc } from '../client/rpc.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'
import { EXIT } from '../output/exit.ts'
import { printMessageOrJson } from '../output/output.ts'

export const command: CommandSpec = {
  options: [option('--prune', 'also remove the member from the member list')],
  examples: ['muster force-leave --prune web-7'],
  connection: 'rpc',
  remote: { changes: () => 'cluster' },
  run: (options, [node = '']) => runForceLeave(options, node),
}

interface ForceLeaveOptions extends RpcOptions {
  readonly prune?: boolean
}

/**
 * Marks a failed member as `left`, or removes it with `--prune`. The request is sent even if the local
 * agent doesn't see the member as failed, because other agents may know a newer status.
 */
async function runForceLeave(options: ForceLeaveOptions, typedName: string): Promise<void> {
  const pruned = options.prune === true
  const { node, was } = await withRpc(options, async client => {
    const members = await client.members()
    const fullName = expandHostName(typedName, members)
    const member = members.find(({ name }) => name === fullName)
    await client.forceLeave(fullName, pruned)
    return { node: fullName, was: member?.status ?? 'unknown' }
  })
  printMessageOrJson(options, describeOutcome(node, was, pruned), { node, was, pruned })
  if (was === 'unknown') process.exitCode = EXIT.failed
}

function describeOutcome(node: string, previousStatus: string, pruned: boolean): string {
  const result = pruned ? 'it was removed from the member list' : 'it is now marked as left'
  if (previousStatus === 'unknown')
    return `"${node}" is not in this agent's member list; muster members lists the names`
  if (previousStatus === 'failed') return `${node} had failed; ${result}`
  if (previousStatus === 'leaving') return `${node} is already leaving${pruned ? `; ${result}` : ''}`
  if (previousStatus === 'left') return `${node} had already left${pruned ? `; ${result}` : ''}`
  return `${node} has not failed, so it remains a member for as long as its agent responds. To stop that agent, run muster leave on its host`
}
