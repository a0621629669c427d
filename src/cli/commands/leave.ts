import { apiRequest, type RequestOf } from '../../cluster/api/index.ts'
import { formatAge, printable } from '../../base/tools/index.ts'
import type { RpcClient } from '../../gossip/serf/index.ts'
import { printRemainingConnections } from '../client/leave-wait.ts'
import { type RpcOptions, withRpc } from '../client/rpc.ts'
import { toReasonParams, resolveSocketPath } from '../options/api-options.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'
import { printMessage, printMessageOrJson } from '../output/output.ts'

export const command: CommandSpec = {
  options: [
    option('--force', 'leave even if too few servers would remain; needs --reason'),
    option('--yes', 'leave even if moving a virtual IP breaks connections'),
    option('--reason <TEXT>', 'a reason to record in the event log'),
  ],
  notes:
    'Exit status 4: the agent refused to leave, because a pool would be left with too few servers or without a load balancer, or because a virtual IP cannot be moved.',
  examples: ['muster leave --force --reason "moving the rack"'],
  connection: 'rpc',
  async run(options: LeaveOptions) {
    const params = toReasonParams(options)
    await withRpc(options, async client => {
      const socket = resolveSocketPath(options)
      const { node, waitMs } = (await checkLeave(client, socket, { ...params, yes: options.yes })) ?? {}
      const left = new AbortController()
      if (node !== undefined && waitMs !== undefined)
        void printRemainingConnections(socket, node, left.signal)
      await client.leave(waitMs).finally(() => left.abort())
    })
    printMessageOrJson(options, 'The agent left the cluster', { left: true })
  },
}

interface LeaveOptions extends RpcOptions {
  readonly force?: boolean
  readonly yes?: boolean
  readonly reason?: string
}

/**
 * Asks the agent's HTTP API whether every pool would still have enough servers without this node.
 * `client` may be connected to an agent of HashiCorp's Serf, which has no such API. The check is
 * therefore skipped if no Muster agent responds on `socket`, or if that agent isn't the one that
 * `client` is connected to.
 * @throws RefusedError if a pool would have too few servers, or a virtual IP can't be moved
 */
async function checkLeave(
  client: RpcClient,
  socket: string,
  params: RequestOf<'POST /internal/leave-check'>,
) {
  const status = await apiRequest(socket, 'GET /v1/status').catch(() => undefined)
  if (status === undefined) return undefined
  if (status.node !== (await client.agentName())) return undefined
  const {
    replacing = [],
    held = [],
    waitMs,
  } = await apiRequest(socket, 'POST /internal/leave-check', params)
  if (replacing.length > 0)
    printMessage(
      `waiting until other hosts replace the replicas of ${printable(replacing.join(', '))}; the agent will still leave if you press Ctrl-C`,
    )
  if (held.length > 0)
    printMessage(
      printable(
        `${status.node} is handing over ${held.join(', ')}, and will wait up to ${formatAge(waitMs ?? 0)} for its connections to close (balancer.failover.drain); the agent will still leave if you press Ctrl-C`,
      ),
    )
  return { node: status.node, waitMs }
}
