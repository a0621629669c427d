import { apiRequest } from '../../cluster/api/index.ts'
import { poll, printable } from '../../base/tools/index.ts'
import { remainingConnectionsText } from '../../balancer/vip/sentences.ts'
import { printMessage } from '../output/output.ts'

const FIRST_POLL_MS = 1_000
const POLL_MS = 2_000

/**
 * Prints the connections that a load balancer still has while it leaves the cluster, until `signal` is
 * aborted. Never throws.
 */
export async function printRemainingConnections(
  socket: string,
  node: string,
  signal: AbortSignal,
): Promise<void> {
  let printed = ''
  const print = async () => {
    // The request fails once the agent has left the cluster, so ignore errors.
    const list = await apiRequest(socket, 'GET /v1/addresses', {}, signal).catch(() => undefined)
    const lines = (list?.addresses ?? []).flatMap(({ ip, active, balancers }) => {
      const own = balancers.find(({ name }) => name === node)
      if (active.includes(node)) return [`${node} still holds ${ip}`]
      return own?.isDraining && own.connections !== 0
        ? [`${node} ${remainingConnectionsText(own)} (${ip})`]
        : []
    })
    const text = lines.map(printable).join('\n')
    if (text !== printed && text !== '') printMessage(text)
    printed = text
    return false
  }
  await poll(print, { firstPauseMs: FIRST_POLL_MS, pauseMs: POLL_MS, signal })
}
