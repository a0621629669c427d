import type { Random } from '../../src/base/tools/index.ts'
import {
  type Alive,
  type MemberInfo,
  type Dead,
  decodeMessage,
  type SwimTable,
  type PacketMessage,
  type MessageCodec,
  sameBytes,
  sameVersions,
  type Suspect,
  type Versions,
} from '../../src/gossip/memberlist/index.ts'
import { ColumnTable, Roll } from './column-table.ts'
import { partLength } from './part-length.ts'

/** The codec and the records that all members of a simulated cluster share. */
export interface SharedCodec extends MessageCodec {
  /** Creates an empty member table. */
  table(random: Random): SwimTable
}

/**
 * A message object that members exchange in place of bytes. `length` is the size in bytes that the
 * message would have if it were encoded.
 */
type Part = PacketMessage & { readonly length: number }

/**
 * Creates a codec that skips encoding. The protocol code only passes the parts of a packet along and
 * reads their lengths, so a part can be the message object itself. All views also share one record per
 * member, so that a cluster of 10,000 members fits in memory. The real encoding has separate tests.
 */
export function sharedCodec(): SharedCodec {
  const roll = new Roll()
  /**
   * The latest alive message about each member. After a push/pull, every member creates its own alive
   * messages about the others, and this map lets them share a single copy.
   */
  const announced = new Map<string, AlivePart>()
  const records = new Map<string, MemberInfo>()
  const alivePart = (message: Alive): AlivePart => {
    const known = announced.get(message.node)
    if (known !== undefined && sameAlive(known, message)) return known
    const part = message instanceof AlivePart ? message : new AlivePart(message)
    if (known === undefined || known.incarnation < message.incarnation)
      announced.set(message.node, part)
    return part
  }
  const partOf = (message: PacketMessage): Part => {
    if (message instanceof Accusation) return message
    if (message.type === 'alive') return alivePart(message)
    if (message.type === 'suspect' || message.type === 'dead') return new Accusation(message) as Part
    return withLength(message, partLength(message))
  }
  return {
    encode: message => asBytes(partOf(message)),
    decode: part => (part instanceof Uint8Array ? decodeMessage(part) : part),
    table: random => new ColumnTable(roll, random),
    intern(record) {
      const known = records.get(record.name)
      if (known !== undefined && sameRecord(known, record)) return known
      records.set(record.name, record)
      return record
    },
  }
}

/**
 * Returns a copy of the message with a `length` field. Nearly all messages are pings and acks, so their
 * fields are copied explicitly, which is faster than object spread.
 */
function withLength(message: Exclude<PacketMessage, Alive | Suspect | Dead>, length: number): Part {
  if (message.type === 'ack')
    return { type: 'ack', seqNo: message.seqNo, payload: message.payload, length }
  if (message.type !== 'ping') return { ...message, length }
  const { type, seqNo, node, sourceAddr, sourcePort, sourceNode } = message
  const isComplete = sourceAddr !== undefined && sourcePort !== undefined && sourceNode !== undefined
  if (!isComplete) return { ...message, length }
  return { type, seqNo, node, sourceAddr, sourcePort, sourceNode, length }
}

/** Casts a part to bytes. `decode` casts it back. */
const asBytes = (part: Part): Uint8Array => part as unknown as Uint8Array

/**
 * A suspect or dead message. This is a class to save memory, because a network partition creates
 * hundreds of thousands of these messages.
 */
class Accusation {
  readonly type: 'suspect' | 'dead'
  readonly incarnation: number
  readonly node: string
  readonly from: string
  readonly length: number

  constructor(message: Suspect | Dead) {
    this.type = message.type
    this.incarnation = message.incarnation
    this.node = message.node
    this.from = message.from
    this.length = partLength(message)
  }
}

class AlivePart implements Alive {
  readonly type = 'alive'
  readonly incarnation: number
  readonly node: string
  readonly addr: Uint8Array
  readonly port: number
  readonly meta: Uint8Array
  readonly vsn: Versions | undefined
  readonly length: number

  constructor(message: Alive) {
    this.incarnation = message.incarnation
    this.node = message.node
    this.addr = message.addr
    this.port = message.port
    this.meta = message.meta
    this.vsn = message.vsn
    this.length = partLength(message)
  }
}

function sameAlive(a: Alive, b: Alive): boolean {
  if (a === b) return true
  return (
    a.incarnation === b.incarnation &&
    a.addr === b.addr &&
    a.port === b.port &&
    a.meta === b.meta &&
    a.vsn === b.vsn
  )
}

function sameRecord(a: MemberInfo, b: MemberInfo): boolean {
  return (
    a.port === b.port &&
    sameBytes(a.addr, b.addr) &&
    sameBytes(a.meta, b.meta) &&
    sameVersions(a.vsn, b.vsn)
  )
}
