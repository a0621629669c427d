import { createSocket, type RemoteInfo, type Socket } from 'node:dgram'
import { once } from 'node:events'
import { networkInterfaces } from 'node:os'
import { hasCode, messageOf } from '../../../../base/tools/index.ts'
import type { Multicast } from '../discovery.ts'

export interface MulticastConfig {
  /**
   * The only network interface to use. If undefined, all interfaces with an address are used, except
   * loopback.
   */
  readonly interface: string | undefined
  readonly ipv4: boolean
  readonly ipv6: boolean
}

interface PacketHandler {
  /** @returns the response. Undefined if there is none */
  handleQuery(packet: Uint8Array): Uint8Array | undefined
  handleResponse(packet: Uint8Array): void
}

const MDNS_PORT = 5353
const GROUP_4 = '224.0.0.251'
const GROUP_6 = 'ff02::fb'
/**
 * Maximum number of responses that this node sends between two of its queries. Limits floods.
 */
const RESPONSES_MAX = 1_000

/** One IP version on one network interface. */
interface Link {
  readonly family: 4 | 6
  readonly name: string
  readonly ip: string
  /** The multicast address for queries. With IPv6, it names the interface: `ff02::fb%eth0`. */
  readonly group: string
  /**
   * The key of this link's socket in `#responders`. An IPv6 interface that was deleted and created
   * again gets a new key.
   */
  readonly socketKey: string
}

/**
 * Sends and receives mDNS packets on all network interfaces. Queries are sent from a free
 * port, so that the responses do not reach another program on the mDNS port. Queries of other
 * hosts arrive at the mDNS port, which several programs can share. Before each query, the list
 * of interfaces is read again, and sockets that could not be opened are tried again.
 */
export class MulticastSockets implements Multicast {
  readonly #config: MulticastConfig
  readonly #handler: PacketHandler
  /** Sockets that receive queries: one for IPv4, and for IPv6 one for each interface. */
  readonly #responders = new Map<string, Socket>()
  /** Number of interfaces on which the IPv4 responder has joined its multicast group. */
  #groupMemberships = 0
  /** Sockets that have sent the last query. They receive the responses. */
  #queriers: Socket[] = []
  #responsesSent = 0
  #isClosed = false

  constructor(config: MulticastConfig, handler: PacketHandler) {
    this.#config = config
    this.#handler = handler
  }

  async sendQuery(packet: Uint8Array): Promise<{ interfaces: number; errors: string[] }> {
    if (this.#isClosed) return { interfaces: 0, errors: [] }
    this.#responsesSent = 0
    for (const socket of this.#queriers.splice(0)) socket.close()
    const links = findLinks(this.#config)
    this.#closeOldResponders(links)
    const errors = new Set<string>()
    const addError = (failure: unknown) => void errors.add(messageOf(failure))
    let interfaces = 0
    for (const link of links) {
      await this.#receiveQueriesOn(link).catch(addError)
      await this.#sendQueryOn(link, packet).then(() => interfaces++, addError)
    }
    return { interfaces, errors: [...errors] }
  }

  close(): void {
    this.#isClosed = true
    for (const socket of [...this.#queriers.splice(0), ...this.#responders.values()]) socket.close()
    this.#responders.clear()
  }

  /**
   * Sends a query from a new socket on this link. Checks `#isClosed` after each `await`, because
   * `close` can be called meanwhile.
   */
  async #sendQueryOn(link: Link, packet: Uint8Array): Promise<void> {
    const socket = createUdpSocket(link, message => this.#handler.handleResponse(message))
    try {
      socket.bind(0)
      await once(socket, 'listening')
      if (this.#isClosed) return void socket.close()
      socket.setMulticastInterface(link.family === 4 ? link.ip : `::%${link.name}`)
      await send(socket, packet, link.group)
    } catch (failure) {
      socket.close()
      throw failure
    }
    if (this.#isClosed) socket.close()
    else this.#queriers.push(socket)
  }

  async #receiveQueriesOn(link: Link): Promise<void> {
    const socket = this.#responders.get(link.socketKey) ?? (await this.#openResponder(link))
    try {
      if (link.family === 6) return socket.addMembership(GROUP_6, `::%${link.name}`)
      socket.addMembership(GROUP_4, link.ip)
      this.#groupMemberships++
    } catch (failure) {
      if (!hasCode(failure, 'EADDRINUSE')) throw failure // EADDRINUSE: already in the group
    }
  }

  /**
   * Closes the sockets of deleted interfaces. If an IPv4 interface was deleted, this closes the socket
   * that all IPv4 interfaces share, and `#receiveQueriesOn` opens a new one. Otherwise the deleted
   * interface would keep one of the socket's 20 group memberships (igmp_max_memberships).
   */
  #closeOldResponders(links: readonly Link[]): void {
    const neededKeys = new Set(links.map(link => link.socketKey))
    if (this.#groupMemberships > links.filter(({ family }) => family === 4).length)
      neededKeys.delete(GROUP_4)
    for (const [key, socket] of this.#responders) {
      if (neededKeys.has(key)) continue
      this.#responders.delete(key)
      socket.close()
    }
  }

  /**
   * Opens a socket that receives queries. It is bound to the multicast address, so that unicast packets
   * still reach other programs.
   */
  async #openResponder(link: Link): Promise<Socket> {
    const socket = createUdpSocket(link, (message, from) => this.#respond(socket, message, from))
    this.#responders.set(link.socketKey, socket)
    if (link.family === 4) this.#groupMemberships = 0 // a new socket is in no group
    try {
      socket.bind(MDNS_PORT, link.group)
      await once(socket, 'listening')
      return socket
    } catch (failure) {
      this.#responders.delete(link.socketKey)
      socket.close()
      throw failure
    }
  }

  #respond(socket: Socket, query: Uint8Array, from: RemoteInfo): void {
    if (this.#responsesSent === RESPONSES_MAX || from.port === 0) return // port 0 cannot get a response
    const response = this.#handler.handleQuery(query)
    if (response === undefined || this.#isClosed) return
    this.#responsesSent++
    // Errors are ignored, because the other host repeats its query.
    socket.send(response, from.port, from.address, () => undefined)
  }
}

function createUdpSocket(link: Link, receive: (message: Uint8Array, from: RemoteInfo) => void): Socket {
  const isIpv6 = link.family === 6
  const socket = createSocket({ type: isIpv6 ? 'udp6' : 'udp4', reuseAddr: true, ipv6Only: isIpv6 })
  socket.on('message', receive)
  socket.on('error', () => undefined) // `bind` and `send` report their errors themselves
  return socket
}

function send(socket: Socket, packet: Uint8Array, group: string): Promise<void> {
  return new Promise((resolve, reject) => {
    socket.send(packet, MDNS_PORT, group, failure => (failure === null ? resolve() : reject(failure)))
  })
}

/** Lists the network interfaces, once for each IP version. */
function findLinks({ interface: chosen, ipv4, ipv6 }: MulticastConfig): Link[] {
  const links: Link[] = []
  for (const [name, addresses = []] of Object.entries(networkInterfaces())) {
    const usable = addresses.filter(({ internal }) =>
      chosen === undefined ? !internal : chosen === name,
    )
    const ipv4Address = usable.find(({ family }) => family === 'IPv4')
    // Only a link-local address has the index of its interface as `scopeid`.
    const ipv6Address = usable.find(
      ({ family, address }) => family === 'IPv6' && address.startsWith('fe80:'),
    )
    if (ipv4 && ipv4Address !== undefined)
      links.push({ family: 4, name, ip: ipv4Address.address, group: GROUP_4, socketKey: GROUP_4 })
    if (ipv6 && ipv6Address?.family === 'IPv6') {
      const group = `${GROUP_6}%${name}`
      const socketKey = `${group} ${ipv6Address.scopeid}` // new if the interface is created again
      links.push({ family: 6, name, ip: ipv6Address.address, group, socketKey })
    }
  }
  return links
}
