import { apiRequest } from '../../api/index.ts'
import type { RpcClient } from '../../serf/index.ts'
import { type ReasonOptions, reasonParams, socketOf } from '../options/api-options.ts'
import { report } from '../output/output.ts'
import { type RpcOptions, withRpc } from '../client/rpc.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [
    option('--force', 'leave even if too few servers remain; needs --reason'),
    option('--reason <TEXT>', 'the reason, for the journal'),
  ],
  notes: 'Exit status 4: the agent stays, because a pool would have too few servers or no balancer.',
  examples: ['muster leave --force --reason "the rack is moved"'],
  connection: 'rpc',
  run: runLeave,
}

interface LeaveOptions extends RpcOptions {
  readonly force?: boolean
  readonly reason?: string
}

/** Makes the agent drain its services, leave the cluster and end. Waits until it has ended. */
async function runLeave(options: LeaveOptions): Promise<void> {
  const params = reasonParams(options)
  await withRpc(options, async client => {
    await checkLeave(client, socketOf(options), params)
    await client.leave()
  })
  report(options, 'Graceful leave complete', { left: true })
}

/**
 * Asks the agent's HTTP API whether each pool has enough servers without this node. A real
 * Serf agent has no such API. So the check is skipped if no agent answers on `socket`, or if a
 * Muster agent with another name does.
 * @throws RefusedError if a pool would have too few servers
 */
async function checkLeave(client: RpcClient, socket: string, params: ReasonOptions) {
  const status = await apiRequest(socket, 'GET /v1/status').catch(() => undefined)
  if (status === undefined) return
  const { agent } = await client.stats()
  if (status.node === agent?.['name']) await apiRequest(socket, 'POST /v1/leave-check', params)
}
