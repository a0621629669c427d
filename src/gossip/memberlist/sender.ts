import type { Address } from '../../base/tools/index.ts'
import { retransmitLimit } from './broadcast-queue.ts'
import type { Delegate } from './swim-types.ts'
import { addressOf, type Member, understandsCrc } from './member.ts'
import type { SwimContext } from './membership.ts'
import type { PacketMessage } from './wire/messages.ts'
import { COMPOUND_HEADER_BYTES, COMPOUND_PART_BYTES, PACKET_BYTES_MAX } from './wire/packet.ts'

/** Builds packets and emits them as `send` effects. */
export class PacketSender {
  readonly #context: SwimContext
  readonly #delegate: Delegate

  constructor(context: SwimContext, delegate: Delegate) {
    this.#context = context
    this.#delegate = delegate
  }

  /**
   * Sends a message, and fills the rest of the packet with queued gossip.
   * @param member the recipient, if it is a known member
   */
  sendWithGossip(to: Address, member: Member | undefined, message: PacketMessage): void {
    const first = this.#context.encode(message)
    this.#send(to, member, [first, ...this.#takeGossip(PACKET_BYTES_MAX - first.length)])
  }

  sendWithoutGossip(member: Member, messages: readonly PacketMessage[]): void {
    this.#send(addressOf(member), member, messages.map(this.#context.encode))
  }

  /**
   * Sends a packet of queued gossip to a member.
   * @returns false if there was nothing to send
   */
  sendGossip(member: Member): boolean {
    const parts = this.#takeGossip(PACKET_BYTES_MAX)
    if (parts.length === 0) return false
    this.#send(addressOf(member), member, parts)
    return true
  }

  #send(to: Address, member: Member | undefined, parts: readonly Uint8Array[]): void {
    const crc = member !== undefined && understandsCrc(member)
    this.#context.emit({ kind: 'send', to, parts, crc, node: member?.name })
  }

  /**
   * Takes up to `bytesMax` bytes of queued gossip. Membership messages have priority, and the
   * delegate's messages fill the remaining space.
   */
  #takeGossip(bytesMax: number): Uint8Array[] {
    const { queue, config, table } = this.#context
    const budget = bytesMax - COMPOUND_HEADER_BYTES - config.packetOverheadBytes
    if (budget <= 0) return []
    const limit = retransmitLimit(config.retransmitMult, table.size)
    const parts = queue.takeForPacket(COMPOUND_PART_BYTES, budget, limit)
    const used = parts.reduce((sum, part) => sum + part.length + COMPOUND_PART_BYTES, 0)
    const free = budget - used
    const overhead = COMPOUND_PART_BYTES + 1 // one byte for the type of the message
    if (free <= overhead) return parts
    const bodies = this.#delegate.broadcasts(overhead, free)
    return [...parts, ...bodies.map(body => this.#context.encode({ type: 'user', body }))]
  }
}
