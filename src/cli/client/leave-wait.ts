import { apiRequest } from '../../api/index.ts'
import { sleep, systemClock } from '../../base/index.ts'
import { connectionsText } from '../../messages/index.ts'
import { printMessage } from '../output/output.ts'
import { printable } from '../output/table.ts'

const FIRST_POLL_MS = 1_000
const POLL_MS = 2_000

/** Prints the connections that a leaving balancer still has, until `signal` is aborted. Never throws. */
export async function printConnections(
  socket: string,
  node: string,
  signal: AbortSignal,
): Promise<void> {
  let printed = ''
  for (let pauseMs = FIRST_POLL_MS; !signal.aborted; pauseMs = POLL_MS) {
    // Both fail when the agent has left.
    await sleep(systemClock, pauseMs, signal).catch(() => undefined)
    const list = await apiRequest(socket, 'GET /v1/addresses', {}, signal).catch(() => undefined)
    const lines = (list?.addresses ?? []).flatMap(({ ip, holders, balancers }) => {
      const own = balancers.find(({ name }) => name === node)
      if (holders.includes(node)) return [`${node} still holds ${ip}`]
      return own?.isDraining && own.connections !== 0 ? [`${node} ${connectionsText(own)} (${ip})`] : []
    })
    const text = lines.map(printable).join('\n')
    if (text !== printed && text !== '') printMessage(text)
    printed = text
  }
}
