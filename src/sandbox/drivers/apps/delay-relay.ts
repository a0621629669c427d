/** The thread that `startDelayRelay` starts. It posts its address once it is listening. */
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { parentPort, workerData } from 'node:worker_threads'
import type { Address } from '../../../base/tools/index.ts'

export interface DelayRelayOptions {
  readonly target: Address
  readonly roundTripMs: number
}

/** How much data may be under way in one direction, as on a fast link with large TCP windows. */
const IN_FLIGHT_BYTES_MAX = 16 * 2 ** 20
const BACKLOG = 4_096

const { target, roundTripMs } = workerData as DelayRelayOptions
const server = createServer({ allowHalfOpen: true, noDelay: true }, client => {
  const upstream = connect({ host: target.ip, port: target.port, allowHalfOpen: true, noDelay: true })
  forward(client, upstream, roundTripMs / 2)
  forward(upstream, client, roundTripMs / 2)
})
server.listen(0, '127.0.0.1', BACKLOG, () => {
  const { address: ip, port } = server.address() as AddressInfo
  parentPort?.postMessage({ ip, port } satisfies Address)
})

/** Timers with the same delay fire in the order in which they were set, so the data stays in order. */
function forward(from: Socket, to: Socket, delayMs: number): void {
  let inFlight = 0
  from.on('data', (chunk: Buffer) => {
    if ((inFlight += chunk.length) > IN_FLIGHT_BYTES_MAX) from.pause()
    const arrived = () => (inFlight -= chunk.length) <= IN_FLIGHT_BYTES_MAX && from.resume()
    setTimeout(() => to.write(chunk, arrived), delayMs)
  })
  from.on('end', () => setTimeout(() => to.end(), delayMs))
  from.on('error', () =>
    setTimeout(() => (to.connecting ? to.destroy() : to.destroyed || to.resetAndDestroy()), delayMs),
  )
}
