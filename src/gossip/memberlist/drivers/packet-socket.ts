import type { Socket } from 'node:dgram'
import { type Address, stripIpv4MappedPrefix } from '../../../base/tools/index.ts'
import type { OutgoingPacket } from '../swim-types.ts'
import { decryptAndUnpackPacket, type SealOptions, sealPacket } from '../wire/packet.ts'

export interface PacketSocketConfig extends SealOptions {
  readonly handlePacket: (parts: Uint8Array[], from: Address) => void
  readonly handleInvalid: (thrown: unknown, from: Address) => void
  /**
   * Called if a packet couldn't be sent.
   * @param node the recipient's name, if the recipient is a known member
   */
  readonly handleSendError: (failure: unknown, node: string | undefined) => void
}

export class PacketSocket {
  readonly #socket: Socket
  readonly #config: PacketSocketConfig
  /**
   * The prefix to put before IPv4 destinations. A socket that is bound to `::` can only reach them as
   * IPv4-mapped IPv6 addresses.
   */
  readonly #ipv4Prefix: string
  #isStopped = false

  constructor(socket: Socket, config: PacketSocketConfig) {
    this.#socket = socket
    this.#config = config
    this.#ipv4Prefix = socket.address().family === 'IPv6' ? '::ffff:' : ''
    socket.on('message', (packet, { address: ip, port }) =>
      this.#receive(packet, { ip: stripIpv4MappedPrefix(ip), port }),
    )
    socket.on('error', failure => config.handleSendError(failure, undefined))
  }

  /** Sends messages over UDP. */
  send({ to, parts, crc, node }: OutgoingPacket): void {
    if (this.#isStopped) return
    const { handleSendError } = this.#config
    const ip = to.ip.includes(':') ? to.ip : this.#ipv4Prefix + to.ip
    try {
      for (const packet of sealPacket(parts, { ...this.#config, crc })) {
        this.#socket.send(packet, to.port, ip, failure => {
          if (failure !== null) handleSendError(failure, node)
        })
      }
    } catch (thrown) {
      handleSendError(thrown, node)
    }
  }

  /** Makes `send` drop all further packets. The caller must then close the socket. */
  stopSending(): void {
    this.#isStopped = true
  }

  #receive(packet: Uint8Array, from: Address): void {
    const { keyring, handlePacket, handleInvalid } = this.#config
    let parts: Uint8Array[]
    try {
      parts = decryptAndUnpackPacket(packet, { keyring })
    } catch (thrown) {
      return handleInvalid(thrown, from)
    }
    handlePacket(parts, from)
  }
}
