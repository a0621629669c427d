import type { PushPullNode } from '../../src/gossip/memberlist/index.ts'

/** The traffic that one member, or all members, have sent since the start. */
export interface Traffic {
  packets: number
  /** Bytes of UDP payload, with framing and checksum, and without compression or encryption. */
  packetBytes: number
  /** Push/pulls and pings over TCP. Each direction counts as one. */
  streams: number
  streamBytes: number
}

export const noTraffic = (): Traffic => ({ packets: 0, packetBytes: 0, streams: 0, streamBytes: 0 })

/** Adds `more` to `to`, which changes. */
export function addTraffic(to: Traffic, more: Traffic): void {
  to.packets += more.packets
  to.packetBytes += more.packetBytes
  to.streams += more.streams
  to.streamBytes += more.streamBytes
}

/** Type and checksum at the start of a packet. Only members that understand them get them. */
const CRC_BYTES = 5
/**
 * A compound message starts with 2 bytes for its type and number of parts. Each part adds 2
 * bytes for its length.
 */
const COMPOUND_BYTES = 2
/** Type and header of a push/pull. */
const LIST_BYTES = 29
/**
 * A member in a push/pull, without name, address and meta: the keys, numbers and versions that
 * memberlist writes.
 */
const ENTRY_BYTES = 58

/** The size of a packet with these parts, as `sealPacket` would write it. */
export function packetBytes(parts: readonly Uint8Array[], crc: boolean): number {
  let bytes = crc ? CRC_BYTES : 0
  if (parts.length > 1) bytes += COMPOUND_BYTES * (parts.length + 1)
  for (const part of parts) bytes += part.length
  return bytes
}

/**
 * The size of a push/pull, exact to a few percent. Encoding it would take longer than the rest
 * of the simulation.
 */
export function listBytes(nodes: readonly PushPullNode[], userStateBytes: number): number {
  let bytes = LIST_BYTES + userStateBytes
  for (const { name, addr, meta } of nodes)
    bytes += ENTRY_BYTES + name.length + addr.length + meta.length
  return bytes
}
