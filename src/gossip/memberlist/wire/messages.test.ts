import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { CodecError, encodeMsgpack, type MsgpackValue } from '../../../base/codec/index.ts'
import { decodeMessage, encodeMessage, type PacketMessage } from './messages.ts'

const u16 = fc.integer({ min: 0, max: 0xffff })
const u32 = fc.integer({ min: 0, max: 0xffff_ffff })
const name = fc.string({ unit: 'grapheme', maxLength: 60 })
const bytes = fc.uint8Array({ maxLength: 60 })
const some = { minLength: 1, maxLength: 16 }
const source = fc.record(
  {
    sourceAddr: fc.uint8Array(some),
    sourcePort: fc.integer({ min: 1, max: 0xffff }),
    sourceNode: fc.string({ unit: 'grapheme', ...some }),
  },
  { requiredKeys: [], noNullPrototype: true },
)
const byte = fc.integer({ min: 0, max: 255 })
const message: fc.Arbitrary<PacketMessage> = fc.oneof(
  fc
    .tuple(u32, name, source)
    .map(([seqNo, node, s]): PacketMessage => ({ type: 'ping', seqNo, node, ...s })),
  fc.tuple(u32, bytes, u16, name, fc.boolean(), source).map(
    ([seqNo, target, port, node, nack, s]): PacketMessage => ({
      type: 'indirectPing',
      seqNo,
      target,
      port,
      node,
      nack,
      ...s,
    }),
  ),
  fc
    .tuple(u32, fc.option(fc.uint8Array(some), { nil: undefined }))
    .map(([seqNo, payload]): PacketMessage => ({ type: 'ack', seqNo, payload })),
  u32.map((seqNo): PacketMessage => ({ type: 'nack', seqNo })),
  fc
    .tuple(fc.constantFrom('suspect' as const, 'dead' as const), u32, name, name)
    .map(([type, incarnation, node, from]): PacketMessage => ({ type, incarnation, node, from })),
  fc.tuple(u32, name, bytes, u16, bytes, fc.tuple(byte, byte, byte, byte, byte, byte)).map(
    ([incarnation, node, addr, port, meta, vsn]): PacketMessage => ({
      type: 'alive',
      incarnation,
      node,
      addr,
      port,
      meta,
      vsn,
    }),
  ),
  bytes.map((body): PacketMessage => ({ type: 'user', body })),
)

test('every message survives being encoded and decoded', async () => {
  await fc.assert(
    fc.property(message, wanted => {
      expect(decodeMessage(encodeMessage(wanted))).toEqual(wanted)
    }),
  )
})

test('no message contains str8 or bin, which old agents refuse', () => {
  const long = 'n'.repeat(200)
  const head = encodeMessage({ type: 'suspect', incarnation: 1, node: long, from: long })
  expect(head.includes(0xd9) || head.includes(0xc4)).toBe(false)
})

test('unknown fields are skipped, missing fields are zero, and trailing bytes are ignored', () => {
  const ping = part(0, { SeqNo: 9, Extra: [{ deep: [1, 2, { x: 'y' }] }], node: 'other' })
  expect(decodeMessage(Uint8Array.of(...ping, 1, 2, 3))).toEqual({ type: 'ping', seqNo: 9, node: '' })
})

test('nil is the zero value of every field', () => {
  const nils = { Incarnation: null, Node: null, Addr: null, Port: null, Meta: null, Vsn: null }
  const none = new Uint8Array(0)
  const zero = { incarnation: 0, node: '', addr: none, port: 0, meta: none, vsn: undefined }
  expect(decodeMessage(part(4, nils))).toEqual({ type: 'alive', ...zero })
})

test('a struct that is sent as an array is read in the order in which its fields are declared', () => {
  expect(decodeMessage(part(3, [7, 'node', 'from', 'more']))).toEqual({
    type: 'suspect',
    incarnation: 7,
    node: 'node',
    from: 'from',
  })
})

test('the decoder accepts bytes as an array of small integers, text as bin or str8, and signed integers', () => {
  const alive = decodeMessage(part(4, { Addr: [10, 0, 0, 1], Node: Buffer.from('x'), Port: 80 }, 'new'))
  expect(alive).toMatchObject({ node: 'x', addr: Uint8Array.of(10, 0, 0, 1), port: 80 })
  expect(decodeMessage(Buffer.from('0b81a55365714e6fd100c8', 'hex'))).toEqual({
    type: 'nack',
    seqNo: 200,
  })
})

test('a Vsn that does not have six bytes counts as no version', () => {
  expect(decodeMessage(part(4, { Node: 'x', Vsn: Uint8Array.of(1, 5, 2) }))).toMatchObject({
    vsn: undefined,
  })
})

test('a value that does not fit its field is refused', () => {
  const bad: [number, MsgpackValue][] = [
    [0, { SeqNo: 2 ** 32 }],
    [0, { SeqNo: -1 }],
    [4, { Port: 65_536 }],
    [5, 'text'],
    [1, { Nack: 1 }],
  ]
  for (const [type, value] of bad) expect(() => decodeMessage(part(type, value))).toThrow(CodecError)
  expect(() => decodeMessage(Uint8Array.of(6, 0x80))).toThrow('msg type (6) not supported')
  expect(() => decodeMessage(new Uint8Array(0))).toThrow(CodecError)
})

test('a decoded message does not share memory with the packet', () => {
  const packet = Buffer.from(
    part(4, { Node: 'x', Meta: Uint8Array.of(1, 2, 3), Addr: Uint8Array.of(1, 1, 1, 1) }),
  )
  const alive = decodeMessage(packet)
  packet.fill(0)
  expect(alive).toMatchObject({ meta: Uint8Array.of(1, 2, 3), addr: Uint8Array.of(1, 1, 1, 1) })
})

function part(type: number, value: MsgpackValue, dialect: 'old' | 'new' = 'old'): Uint8Array {
  return Uint8Array.of(type, ...encodeMsgpack(value, dialect))
}
