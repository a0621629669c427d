import type { Server, Socket } from 'node:net'
import { stripIpv4MappedPrefix } from '../address.ts'

const PER_ADDRESS_MAX = 64
const UNTRUSTED_CONNECTIONS_MAX = 128
const MEMBER_CONNECTIONS_MAX = 256

/**
 * Limits the number of connections that haven't authenticated yet. There are three limits: one per IP
 * address, one for all untrusted peers together, and one for all members together.
 *
 * When a limit is exceeded, the new connection is still accepted. To make room, Muster finds the IP
 * address that has the most connections and closes its oldest one. A peer that authenticates within a
 * few milliseconds therefore always gets through.
 * @returns a function to call when a connection has authenticated, which exempts the connection from
 *   the limits
 */
export function limitConnections(
  server: Server,
  isMember: (ip: string) => boolean,
): (socket: Socket) => void {
  /** Maps each connection to its peer's IP address, with the oldest connection first. */
  const untrustedConnections = new Map<Socket, string>()
  const memberConnections = new Map<Socket, string>()
  server.on('connection', (socket: Socket) => {
    const ip = ipOf(socket)
    const open = isMember(ip) ? memberConnections : untrustedConnections
    open.set(socket, ip)
    socket.once('close', () => open.delete(socket))
    if (open.size <= PER_ADDRESS_MAX) return
    const byAddress = [...Map.groupBy(open.keys(), connection => open.get(connection)).values()]
    const largestGroup = byAddress.reduce((a, b) => (b.length > a.length ? b : a))
    const isFull =
      open.size > (open === memberConnections ? MEMBER_CONNECTIONS_MAX : UNTRUSTED_CONNECTIONS_MAX)
    const [oldest] = largestGroup
    if (oldest === undefined || (!isFull && largestGroup.length <= PER_ADDRESS_MAX)) return
    open.delete(oldest)
    oldest.destroy()
  })
  // TLS wraps a connection in a different socket object, so find the original by its remote address and
  // port.
  return authenticated => {
    for (const open of [untrustedConnections, memberConnections])
      for (const [socket, ip] of open)
        if (ip === ipOf(authenticated) && socket.remotePort === authenticated.remotePort)
          open.delete(socket)
  }
}

function ipOf({ remoteAddress = '' }: Socket): string {
  return stripIpv4MappedPrefix(remoteAddress)
}
