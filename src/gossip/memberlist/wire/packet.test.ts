import { crc32 } from 'node:zlib'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { seededRandom } from '../../../base/tools/index.ts'
import { CodecError, encodeMsgpack } from '../../../base/codec/index.ts'
import { Keyring } from './keyring.ts'
import { decryptAndUnpackPacket, PacketRefusedError, sealPacket } from './packet.ts'
import { compress, decodeMessage, encodeMessage } from './messages.ts'

const random = seededRandom(1)
const PING = encodeMessage({ type: 'ping', seqNo: 1, node: 'a' })
const NACK = encodeMessage({ type: 'nack', seqNo: 7 })
const plain = { crc: false, compress: false, random }

test('messages survive being packed and unpacked, with every combination of checksum, compression and encryption', async () => {
  const key = fc.constantFrom(16, 24, 32).map(length => new Keyring([random.bytes(length)]))
  const options = fc.record({
    crc: fc.boolean(),
    compress: fc.boolean(),
    keyring: fc.option(key, { nil: undefined }),
  })
  const bodies = fc.array(fc.uint8Array({ maxLength: 300 }), { minLength: 1, maxLength: 300 })
  await fc.assert(
    fc.property(bodies, options, (wanted, o) => {
      const parts = wanted.map(body => encodeMessage({ type: 'user', body }))
      const found = sealPacket(parts, { ...o, random }).flatMap(packet =>
        decryptAndUnpackPacket(packet, o),
      )
      expect(found.map(hex)).toEqual(parts.map(hex))
    }),
  )
})

test('a packet is compressed only if that makes it smaller', () => {
  expect(sealPacket([NACK], { ...plain, compress: true })).toEqual([NACK])
  const long = encodeMessage({ type: 'user', body: new Uint8Array(500) })
  expect(sealPacket([long], { ...plain, compress: true })[0]?.[0]).toBe(9)
})

test('a compound message never has more than 127 parts, because old peers misread larger counts', () => {
  const packets = sealPacket(Array<Uint8Array>(300).fill(NACK), plain)
  expect(packets.map(packet => packet[1])).toEqual([127, 127, 46])
})

test('a message that is too long for a compound message gets its own packet', () => {
  const huge = encodeMessage({ type: 'user', body: new Uint8Array(65_536) })
  expect(sealPacket([NACK, huge, NACK], plain).map(packet => packet.length)).toEqual([9, 65_537, 9])
})

test('a packet with a wrong checksum is refused, and so is a checksum inside another layer', () => {
  const [packet = NACK] = sealPacket([PING], { ...plain, crc: true })
  expect(decryptAndUnpackPacket(packet, {})).toEqual([PING])
  packet[9] = (packet[9] as number) ^ 1
  expect(() => decryptAndUnpackPacket(packet, {})).toThrow('the packet does not match its checksum')
  const inner = Uint8Array.of(0x0c, ...u32(crc32(PING)), ...PING)
  expect(() => decryptAndUnpackPacket(compress(inner), {})).toThrow('msg type (12) not supported')
})

test('compound messages and compression can be nested in any order, although no peer sends such packets', () => {
  const inner = Uint8Array.of(7, 1, 0, PING.length, ...PING)
  const zipped = compress(inner)
  const outer = Uint8Array.of(7, 2, 0, zipped.length, 0, NACK.length, ...zipped, ...NACK)
  expect(decryptAndUnpackPacket(outer, {}).map(hex)).toEqual([PING, NACK].map(hex))
})

test('the complete parts of a truncated compound message are still delivered', () => {
  const [packet = NACK] = sealPacket([PING, NACK, NACK], plain)
  expect(decryptAndUnpackPacket(packet.subarray(0, packet.length - 10), {}).map(hex)).toEqual([
    hex(PING),
  ])
})

test('empty and unknown parts of a compound message are dropped, and the other parts are delivered', () => {
  const mixed = Uint8Array.of(7, 3, 0, 0, 0, 1, 0, NACK.length, 99, ...NACK)
  expect(decryptAndUnpackPacket(mixed, {}).map(hex)).toEqual([hex(NACK)])
})

test('packets that memberlist refuses are also refused, with an error that says why', () => {
  const refused: [Uint8Array, string][] = [
    [Uint8Array.of(), 'the packet is empty'],
    [Uint8Array.of(7), 'a compound message is truncated before its part count'],
    [Uint8Array.of(7, 2, 0), 'a compound message is truncated in its list of part lengths'],
    [Uint8Array.of(6, 0x80), 'msg type (6) not supported'],
    [Uint8Array.of(0x0c, 1, 2), 'msg type (12) not supported'],
    // This packet has a label, which Serf agents never send.
    [Uint8Array.of(0xf4, 1, 0x78, ...PING), 'msg type (244) not supported'],
    [
      encodeMsgpack({ Algo: 0, Buf: Uint8Array.of(0) }, 'old', 9),
      'the compressed data is damaged: unexpected EOF',
    ],
    [compress(Uint8Array.of()), 'a message has no type'],
    [
      Uint8Array.from(Buffer.from('0982a4416c676f01a3427566a0', 'hex')),
      'unknown compression algorithm 1',
    ],
  ]
  for (const [packet, sentence] of refused)
    expect(() => decryptAndUnpackPacket(packet, {}), sentence).toThrow(sentence)
})

test('a node with a key refuses packets with an unknown key and packets without encryption', () => {
  const keyring = new Keyring([random.bytes(32)])
  const [foreign = NACK] = sealPacket([PING], { ...plain, keyring: new Keyring([random.bytes(32)]) })
  expect(() => decryptAndUnpackPacket(foreign, { keyring })).toThrow(
    "none of the receiver's keys can decrypt the message",
  )
  expect(() => decryptAndUnpackPacket(PING, { keyring })).toThrow(PacketRefusedError)
})

test('a packet is decrypted with any key of the keyring, not only the primary', () => {
  const old = random.bytes(16)
  const fresh = random.bytes(32)
  const [packet = NACK] = sealPacket([PING], { ...plain, keyring: new Keyring([old]) })
  expect(decryptAndUnpackPacket(packet, { keyring: new Keyring([fresh, old]) }).map(hex)).toEqual([
    hex(PING),
  ])
})

test('a small packet is refused if it decompresses to too much data or has too many layers', () => {
  const bomb = compress(new Uint8Array(3 << 20).fill(8))
  expect(bomb.length).toBeLessThan(65_507)
  expect(() => decryptAndUnpackPacket(bomb, {})).toThrow('exceeds limit')
  let nested = PING
  for (let i = 0; i < 20; i++) nested = compress(nested)
  expect(() => decryptAndUnpackPacket(nested, {})).toThrow('nested deeper')
})

test('arbitrary bytes are either decoded, or fail with CodecError or PacketRefusedError', async () => {
  const keyring = new Keyring([random.bytes(16)])
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 120 }), fc.boolean(), (packet, isKeyed) => {
      try {
        for (const part of decryptAndUnpackPacket(packet, isKeyed ? { keyring } : {}))
          decodeMessage(part)
      } catch (thrown) {
        expect(thrown instanceof CodecError || thrown instanceof PacketRefusedError).toBe(true)
      }
    }),
    { numRuns: 2000 },
  )
})

function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex')
}

function u32(value: number): number[] {
  return [value >>> 24, (value >>> 16) & 255, (value >>> 8) & 255, value & 255]
}
