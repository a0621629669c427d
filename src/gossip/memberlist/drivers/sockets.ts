import { createSocket, type Socket } from 'node:dgram'
import { once } from 'node:events'
import { type AddressInfo, createServer, isIPv6, type Server } from 'node:net'
import { type Address, formatAddress, hasCode, messageOf } from '../../../base/tools/index.ts'
import { StartError } from './errors.ts'

/** The node's UDP and TCP sockets, which have the same port. */
export interface GossipSockets {
  readonly udp: Socket
  readonly tcp: Server
  readonly port: number
}

/**
 * The size of the UDP receive buffer. The system's default is too small for the burst of packets after
 * a network partition.
 */
const RECEIVE_BUFFER_BYTES = 2 << 20
/** The maximum number of open TCP connections. Node.js closes any further connections immediately. */
const STREAMS_MAX = 512
const PORT_TRIES = 20

/**
 * Opens the UDP socket and the TCP listener on the same port. Port 0 picks a port that is free for
 * both.
 * @throws StartError if either socket can't be bound
 */
export async function openSockets(bind: Address): Promise<GossipSockets> {
  for (let tries = 1; ; tries++) {
    const tcp = await listenTcp(bind)
    const { port } = tcp.address() as AddressInfo
    try {
      return { tcp, udp: await listenUdp({ ip: bind.ip, port }), port }
    } catch (failure) {
      await closeServer(tcp)
      if (bind.port !== 0 || tries >= PORT_TRIES) throw failure
    }
  }
}

/**
 * Closes the UDP socket and the TCP listener, and waits until all TCP connections are closed. Closing
 * those connections is up to the caller.
 */
export async function closeSockets({ udp, tcp }: GossipSockets): Promise<void> {
  await Promise.all([closeServer(tcp), new Promise<void>(resolve => udp.close(() => resolve()))])
}

async function listenTcp(bind: Address): Promise<Server> {
  const server = createServer({ noDelay: true })
  server.maxConnections = STREAMS_MAX
  try {
    server.listen({ host: bind.ip, port: bind.port, backlog: 256 })
    await once(server, 'listening')
    return server
  } catch (failure) {
    throw createListenError(bind, 'tcp', failure)
  }
}

async function listenUdp(bind: Address): Promise<Socket> {
  const type = isIPv6(bind.ip) ? 'udp6' : 'udp4'
  const socket = createSocket({ type, recvBufferSize: RECEIVE_BUFFER_BYTES })
  try {
    socket.bind({ address: bind.ip, port: bind.port, exclusive: true })
    await once(socket, 'listening')
    return socket
  } catch (failure) {
    socket.close()
    throw createListenError(bind, 'udp', failure)
  }
}

function createListenError(bind: Address, protocol: 'tcp' | 'udp', cause: unknown): StartError {
  const address = `${formatAddress(bind)} (${protocol})`
  if (!hasCode(cause, 'EADDRINUSE'))
    return new StartError(`cannot listen on ${address}: ${messageOf(cause)}`, { cause })
  const help =
    'stop the other agent or choose another address with -bind. To see which process is using it: ss -lnp'
  return new StartError(`${address} is in use; ${help}`, { cause })
}

function closeServer(server: Server): Promise<void> {
  return new Promise(resolve => void server.close(() => resolve()))
}
