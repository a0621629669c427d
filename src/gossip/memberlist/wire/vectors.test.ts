import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import type { Random } from '../../../base/tools/index.ts'
import { concat, lzwCompress, lzwDecompress } from '../../../base/codec/index.ts'
import { encryptPayload } from './encryption.ts'
import { Keyring } from './keyring.ts'
import {
  decodeMessage,
  encodeMessage,
  encodeStreamMessage,
  type PacketMessage,
  type PushPullNode,
  type StreamMessage,
  type Versions,
} from './messages.ts'
import { decryptAndUnpackPacket, sealPacket } from './packet.ts'
import { StreamReader, sealStream } from './stream.ts'

// The test vectors were recorded from Serf 0.9.4 and 0.10.1, and from memberlist itself. Each vector
// was checked with two other decoders.

interface Bytes {
  hex: string
}
interface Fields {
  [name: string]: number | string | boolean | Bytes | number[] | null | undefined
}
interface Recorded {
  type: string
  fields?: Fields
  parts?: Recorded[]
  inner?: Recorded
  header?: { Join: boolean; UserMsgLen: number }
  nodes?: Fields[]
  user_state_hex?: string
  body_hex?: string
}
interface Sealed {
  version: 0 | 1
  nonce: string
}
interface Vector {
  name: string
  transport: 'udp' | 'tcp'
  direction: string
  hex: string
  key?: string
  label?: string
  decoded: {
    message: Recorded
    encryption?: Sealed
    encrypt?: Sealed
    plaintext_hex?: string
    decompressed_hex?: string
    crc?: { value: string }
    compress?: object
  }
}

const RECORDED = JSON.parse(
  readFileSync(new URL('../../../../test/fixtures/vectors/memberlist.json', import.meta.url), 'utf8'),
) as Vector[]
/** Leaves out the vectors that have a label, because Serf's agent has no setting for labels. */
const VECTORS = RECORDED.filter(({ label }) => label === undefined)

/**
 * memberlist writes the lengths in these messages as signed integers from 0.5.1 on. Muster reads
 * them, but writes unsigned integers, which every release can read.
 */
const SIGNED = [
  'head-user-stream-200',
  'head-user-stream-compressed',
  'head-pushpull-int16-header',
  'head-pushpull-compressed',
]

test('there are 92 recorded packets and streams without a label', () => {
  expect(VECTORS).toHaveLength(92)
})

for (const vector of VECTORS) {
  test(`recorded ${vector.transport} ${vector.name} decodes to its fields`, () => {
    if (vector.transport === 'udp') {
      expect(decryptAndUnpackPacket(bytes(vector.hex), openOptions(vector)).map(decodeMessage)).toEqual(
        packetMessages(vector),
      )
    } else {
      expect(readStream(vector, Number.POSITIVE_INFINITY)).toEqual(
        streamMessage(vector.decoded.message),
      )
    }
  })

  if (SIGNED.includes(vector.name)) continue
  test(`recorded ${vector.transport} ${vector.name} is rebuilt byte for byte`, () => {
    const rebuilt = vector.transport === 'udp' ? rebuildPacket(vector) : rebuildStream(vector)
    expect(hex(rebuilt)).toBe(vector.hex)
  })
}

test('lengths that newer releases write as signed integers are written unsigned, which all releases can read', () => {
  for (const vector of VECTORS.filter(vector => SIGNED.includes(vector.name))) {
    const plain = vector.decoded.decompressed_hex ?? vector.hex
    // After a field name that ends in "Len", replace the int16 with a uint8.
    const unsigned = plain.replace(/4c656ed100(..)/, '4c656ecc$1')
    expect(unsigned).not.toBe(plain)
    expect(hex(encodeStreamMessage(streamMessage(vector.decoded.message)))).toBe(unsigned)
  }
})

test('a recorded stream gives the same message when it arrives byte by byte', () => {
  for (const vector of VECTORS.filter(vector => vector.transport === 'tcp')) {
    expect(readStream(vector, 1), vector.name).toEqual(streamMessage(vector.decoded.message))
  }
})

test('every recorded compressed message decompresses, and compresses back to the same bytes', () => {
  for (const { lzw, plain } of compressions()) {
    expect(hex(lzwDecompress(lzw, 1 << 20))).toBe(hex(plain))
    expect(hex(lzwCompress(plain))).toBe(hex(lzw))
  }
})

function* compressions(): Generator<{ lzw: Uint8Array; plain: Uint8Array }> {
  for (const vector of VECTORS) {
    const outer = bytes(vector.decoded.plaintext_hex ?? vector.hex)
    const plainHex = vector.decoded.decompressed_hex
    const start = outer[0] === 0x0c ? 5 : 0
    if (outer[start] !== 9) continue
    const at = start + 12 // Skip the 12 bytes of the header: `09 82 a4"Algo" 00 a3"Buf"`.
    const head = outer[at] as number
    const lzw = outer.subarray(at + (head === 0xda ? 3 : 1))
    yield { lzw, plain: plainHex === undefined ? lzwDecompress(lzw, 1 << 20) : bytes(plainHex) }
  }
}

function rebuildPacket(vector: Vector): Uint8Array {
  const { encryption, crc, message } = vector.decoded
  const parts = packetMessages(vector).map(encodeMessage)
  const o = { crc: crc !== undefined, compress: message.type === 'compress', random: nonce(encryption) }
  if (encryption?.version !== 0) return only(sealPacket(parts, { ...openOptions(vector), ...o }))
  return encryptedAsVersion0(only(sealPacket(parts, o)), bytes64(vector.key), bytes(encryption.nonce))
}

function rebuildStream(vector: Vector): Uint8Array {
  const { encrypt, compress, message } = vector.decoded
  const encoded = encodeStreamMessage(streamMessage(message))
  const o = { compress: compress !== undefined, random: nonce(encrypt) }
  if (encrypt?.version !== 0) return sealStream(encoded, { ...openOptions(vector), ...o })
  const body = sealStream(encoded, o)
  const length = 29 + body.length + 16 - (body.length % 16)
  const frame = Uint8Array.of(0x0a, 0, 0, length >> 8, length & 0xff)
  return concat([frame, encryptedAsVersion0(body, bytes64(vector.key), bytes(encrypt.nonce), frame)])
}

/**
 * Encrypts with encryption version 0, which pads the plaintext to a multiple of 16 bytes (PKCS#7), as
 * agents before 0.9 do.
 */
function encryptedAsVersion0(
  plain: Uint8Array,
  key: Uint8Array,
  nonce: Uint8Array,
  aad?: Uint8Array,
): Uint8Array {
  const padding = 16 - (plain.length % 16)
  const padded = concat([plain, new Uint8Array(padding).fill(padding)])
  const sealed = encryptPayload(padded, { key, nonce, ...(aad === undefined ? {} : { aad }) })
  sealed[0] = 0
  return sealed
}

function readStream(vector: Vector, chunkBytes: number): StreamMessage | undefined {
  const reader = new StreamReader(openOptions(vector))
  const input = bytes(vector.hex)
  for (let at = 0; at < input.length; at += chunkBytes) {
    const message = reader.push(input.subarray(at, Math.min(at + chunkBytes, input.length)))
    if (message !== undefined) return message
  }
  return undefined
}

function openOptions(vector: Vector): { keyring: Keyring | undefined } {
  return { keyring: vector.key === undefined ? undefined : new Keyring([bytes64(vector.key)]) }
}

function packetMessages(vector: Vector): PacketMessage[] {
  return flattened(vector.decoded.message).map(packetMessage)
}

function flattened(recorded: Recorded): Recorded[] {
  if (recorded.inner !== undefined) return flattened(recorded.inner)
  if (recorded.parts !== undefined) return recorded.parts.flatMap(flattened)
  return [recorded]
}

function packetMessage(recorded: Recorded): PacketMessage {
  const f = recorded.fields ?? {}
  switch (recorded.type) {
    case 'ping':
      return { type: 'ping', seqNo: number(f.SeqNo), node: text(f.Node), ...source(f) }
    case 'indirectPing':
      return {
        type: 'indirectPing',
        seqNo: number(f.SeqNo),
        target: fieldBytes(f.Target),
        port: number(f.Port),
        node: text(f.Node),
        nack: f.Nack === true,
        ...source(f),
      }
    case 'ackResp':
      return {
        type: 'ack',
        seqNo: number(f.SeqNo),
        payload: f.Payload ? fieldBytes(f.Payload) : undefined,
      }
    case 'nackResp':
      return { type: 'nack', seqNo: number(f.SeqNo) }
    case 'suspect':
    case 'dead':
      return {
        type: recorded.type,
        incarnation: number(f.Incarnation),
        node: text(f.Node),
        from: text(f.From),
      }
    case 'alive':
      return { type: 'alive', node: text(f.Node), ...placed(f) }
    case 'user':
      return { type: 'user', body: bytes(recorded.body_hex ?? '') }
    default:
      throw new Error(`no packet carries ${recorded.type}`)
  }
}

function streamMessage(recorded: Recorded): StreamMessage {
  if (recorded.type === 'err') return { type: 'err', error: text(recorded.fields?.Error) }
  if (recorded.type !== 'pushPull') return packetMessage(recorded) as StreamMessage
  const nodes = (recorded.nodes ?? []).map(
    (f): PushPullNode => ({ name: text(f.Name), state: number(f.State), ...placed(f) }),
  )
  return {
    type: 'pushPull',
    join: recorded.header?.Join === true,
    nodes,
    userState: bytes(recorded.user_state_hex ?? ''),
  }
}

function placed(f: Fields) {
  const vsn = f.Vsn as unknown as Versions
  return {
    incarnation: number(f.Incarnation),
    addr: fieldBytes(f.Addr),
    port: number(f.Port),
    meta: fieldBytes(f.Meta),
    vsn,
  }
}

function source(f: Fields) {
  return {
    ...(f.SourceAddr === undefined ? {} : { sourceAddr: fieldBytes(f.SourceAddr) }),
    ...(f.SourcePort === undefined ? {} : { sourcePort: number(f.SourcePort) }),
    ...(f.SourceNode === undefined ? {} : { sourceNode: text(f.SourceNode) }),
  }
}

function only(packets: Uint8Array[]): Uint8Array {
  expect(packets).toHaveLength(1)
  return packets[0] as Uint8Array
}

function nonce(sealed: Sealed | undefined): Random {
  return { float: () => 0, below: () => 0, bytes: () => bytes(sealed?.nonce ?? '') }
}

function number(field: Fields[string]): number {
  return typeof field === 'number' ? field : 0
}

function text(field: Fields[string]): string {
  return typeof field === 'string' ? field : ''
}

function fieldBytes(field: Fields[string]): Uint8Array {
  return field === null || field === undefined ? new Uint8Array(0) : bytes((field as Bytes).hex)
}

function bytes(text: string): Uint8Array {
  return new Uint8Array(Buffer.from(text, 'hex'))
}

function bytes64(text: string | undefined): Uint8Array {
  return new Uint8Array(Buffer.from(text ?? '', 'base64'))
}

function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex')
}
