import type { Server, Socket } from 'node:net'
import { groupBy } from '../group-by.ts'
import { unmappedIp } from '../address.ts'

const PER_ADDRESS_MAX = 64
const OF_UNTRUSTED_MAX = 128
const OF_MEMBERS_MAX = 256

/**
 * Limits the number of connections that haven't authenticated yet. There are three limits: one per IP
 * address, one for all untrusted peers together, and one for all members together.
 *
 * A new connection is never refused. Instead, the oldest connection of the address with the most
 * connections is closed, so that a peer that authenticates within a few milliseconds always gets
 * through.
 * @returns a function to call when a connection has authenticated, which exempts the connection from
 *   the limits
 */
export function limitConnections(
  server: Server,
  isMember: (ip: string) => boolean,
): (socket: Socket) => void {
  /** Maps each connection to its peer's IP address, with the oldest connection first. */
  const ofUntrusted = new Map<Socket, string>()
  const ofMembers = new Map<Socket, string>()
  server.on('connection', (socket: Socket) => {
    const ip = ipOf(socket)
    const open = isMember(ip) ? ofMembers : ofUntrusted
    open.set(socket, ip)
    socket.once('close', () => open.delete(socket))
    if (open.size <= PER_ADDRESS_MAX) return
    const byAddress = [...groupBy(open.keys(), connection => open.get(connection)).values()]
    const most = byAddress.reduce((a, b) => (b.length > a.length ? b : a))
    const isFull = open.size > (open === ofMembers ? OF_MEMBERS_MAX : OF_UNTRUSTED_MAX)
    const [oldest] = most
    if (oldest === undefined || (!isFull && most.length <= PER_ADDRESS_MAX)) return
    open.delete(oldest)
    oldest.destroy()
  })
  // TLS wraps a connection in a different socket object, so find the original by its remote address and
  // port.
  return shown => {
    for (const open of [ofUntrusted, ofMembers])
      for (const [socket, ip] of open)
        if (ip === ipOf(shown) && socket.remotePort === shown.remotePort) open.delete(socket)
  }
}

function ipOf({ remoteAddress = '' }: Socket): string {
  return unmappedIp(remoteAddress)
}
