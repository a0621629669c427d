import type { PacketMessage, PingSource } from '../../src/gossip/memberlist/index.ts'

/** The size of the message type byte plus the MessagePack map header. */
const HEAD_BYTES = 2
/** The size of `true` or `false`. */
const BOOL_BYTES = 1

/** Computes how many bytes `encodeMessage` would return, 50 times faster than encoding the message. */
export function partLength(message: PacketMessage): number {
  switch (message.type) {
    case 'ping':
      return (
        HEAD_BYTES +
        key('Node') +
        text(message.node) +
        key('SeqNo') +
        uint(message.seqNo) +
        source(message)
      )
    case 'indirectPing': {
      const { node, port, seqNo, target } = message
      const request = key('Node') + text(node) + key('SeqNo') + uint(seqNo) + key('Nack') + BOOL_BYTES
      return (
        HEAD_BYTES +
        request +
        key('Port') +
        uint(port) +
        key('Target') +
        raw(target.length) +
        source(message)
      )
    }
    case 'ack':
      return HEAD_BYTES + key('Payload') + orNil(message.payload) + key('SeqNo') + uint(message.seqNo)
    case 'nack':
      return HEAD_BYTES + key('SeqNo') + uint(message.seqNo)
    case 'suspect':
    case 'dead': {
      const { from, incarnation, node } = message
      return (
        HEAD_BYTES +
        key('From') +
        text(from) +
        key('Incarnation') +
        uint(incarnation) +
        key('Node') +
        text(node)
      )
    }
    case 'alive': {
      const { addr, incarnation, meta, node, port } = message
      const endpoint = key('Addr') + raw(addr.length) + key('Port') + uint(port) + key('Vsn') + raw(6)
      const member = key('Incarnation') + uint(incarnation) + key('Node') + text(node) + key('Meta')
      return HEAD_BYTES + endpoint + member + (meta.length === 0 ? 1 : raw(meta.length))
    }
    case 'user':
      return 1 + message.body.length
  }
}

function source({ sourceAddr, sourceNode, sourcePort }: PingSource): number {
  let bytes = 0
  if (sourceAddr !== undefined) bytes += key('SourceAddr') + raw(sourceAddr.length)
  if (sourceNode !== undefined) bytes += key('SourceNode') + text(sourceNode)
  if (sourcePort !== undefined) bytes += key('SourcePort') + uint(sourcePort)
  return bytes
}

const key = (name: string): number => name.length + 1
const text = (name: string): number => raw(Buffer.byteLength(name))
const orNil = (bytes: Uint8Array | undefined): number => (bytes === undefined ? 1 : raw(bytes.length))

function raw(length: number): number {
  if (length < 32) return length + 1
  return length < 0x10000 ? length + 3 : length + 5
}

function uint(value: number): number {
  if (value < 0x80) return 1
  if (value < 0x100) return 2
  return value < 0x10000 ? 3 : 5
}
