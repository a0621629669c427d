/** A TCP relay that makes a client or a server appear to be far away. */
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'

interface Address {
  readonly ip: string
  readonly port: number
}

export interface DelayRelay extends AsyncDisposable {
  readonly address: Address
}

/** How much data may be under way in one direction, as on a fast link with large TCP windows. */
const IN_FLIGHT_BYTES_MAX = 16 * 2 ** 20

/**
 * Starts a relay that delays all data by half of `roundTripMs` in each direction. The relay accepts a
 * connection immediately, so it doesn't delay TCP's own handshake or acknowledgments.
 * @param options.listen Default: a free port on 127.0.0.1.
 */
export async function startDelayRelay(options: {
  readonly listen?: Address
  readonly target: Address
  readonly roundTripMs: number
}): Promise<DelayRelay> {
  const { listen = { ip: '127.0.0.1', port: 0 }, target, roundTripMs } = options
  const sockets = new Set<Socket>()
  const server = createServer({ allowHalfOpen: true, noDelay: true }, client => {
    const upstream = connect({ host: target.ip, port: target.port, allowHalfOpen: true, noDelay: true })
    for (const socket of [client, upstream])
      sockets.add(socket.on('close', () => sockets.delete(socket)))
    forward(client, upstream, roundTripMs / 2)
    forward(upstream, client, roundTripMs / 2)
  })
  await once(server.listen(listen.port, listen.ip), 'listening')
  return {
    address: { ip: listen.ip, port: (server.address() as AddressInfo).port },
    async [Symbol.asyncDispose]() {
      for (const socket of sockets) socket.destroy()
      await server[Symbol.asyncDispose]()
    },
  }
}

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
