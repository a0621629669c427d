import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { seededRandom } from '../../../base/tools/index.ts'
import { CodecError, encodeMsgpack } from '../../../base/codec/index.ts'
import { UndecryptableError } from './encryption.ts'
import { Keyring } from './keyring.ts'
import {
  compress,
  encodeMessage,
  encodeStreamMessage,
  type PushPull,
  type StreamMessage,
} from './messages.ts'
import { PacketRefusedError } from './packet.ts'
import { StreamReader, StreamRefusedError, sealStream } from './stream.ts'

const random = seededRandom(2)
const PING: StreamMessage = { type: 'ping', seqNo: 5, node: 'a' }
const PUSH_PULL: PushPull = {
  type: 'pushPull',
  join: true,
  nodes: [1, 2, 3].map(n => ({
    name: `member-${n}`,
    addr: Uint8Array.of(10, 0, 0, n),
    port: 7946,
    meta: new Uint8Array(n * 100),
    incarnation: n,
    state: 0,
    vsn: [1, 5, 2, 2, 5, 5],
  })),
  userState: new Uint8Array(5000).fill(2),
}
const MESSAGES: StreamMessage[] = [
  PING,
  PUSH_PULL,
  { type: 'ack', seqNo: 5, payload: undefined },
  { type: 'err', error: 'no' },
  { type: 'user', body: Uint8Array.of(1, 2, 3) },
]

test('every message survives a round trip with any compression and encryption, in chunks of any size', async () => {
  const options = fc.record({
    message: fc.constantFrom(...MESSAGES),
    compress: fc.boolean(),
    isKeyed: fc.boolean(),
    chunkBytes: fc.integer({ min: 1, max: 3000 }),
  })
  const cluster = new Keyring([random.bytes(32)])
  await fc.assert(
    fc.property(options, ({ message, compress, isKeyed, chunkBytes }) => {
      const o = { keyring: isKeyed ? cluster : undefined }
      const bytes = sealStream(encodeStreamMessage(message), { ...o, compress, random })
      expect(readIn(new StreamReader(o), bytes, chunkBytes)).toEqual(message)
    }),
  )
})

test('a node without a key reports an encrypted stream as undecryptable', () => {
  const keyring = new Keyring([random.bytes(16)])
  const sealed = sealStream(encodeMessage(PING), { compress: true, random, keyring })
  const cause: unknown = expect.any(UndecryptableError)
  expect(() => new StreamReader({}).push(sealed)).toThrow(expect.objectContaining({ cause }))
})

test("a peer whose encryption doesn't match is told the reason, so that it can show the reason to its user", () => {
  const keyring = new Keyring([random.bytes(16)])
  const o = { compress: true, random }
  const clear = sealStream(encodeMessage(PING), o)
  const sealed = sealStream(encodeMessage(PING), { ...o, keyring })
  const foreign = sealStream(encodeMessage(PING), { ...o, keyring: new Keyring([random.bytes(16)]) })
  expect(responseTo(sealed)).toBe('the sender encrypts, but the receiver has no key')
  expect(responseTo(clear, keyring)).toBe('the receiver has a key, but the sender does not encrypt')
  expect(responseTo(foreign, keyring)).toBe("none of the receiver's keys can decrypt the message")
  expect(responseTo(Uint8Array.of(0x0a, 0xff, 0, 0, 0), keyring)).toMatch(
    /^the encrypted stream is too large/,
  )
})

test('invalid compression gets an error response with the reason, but an unknown message type gets no response', () => {
  expect(responseTo(encodeMsgpack({ Algo: 0, Buf: Uint8Array.of(0) }, 'old', 9))).toBe('unexpected EOF')
  expect(responseTo(compress(new Uint8Array(0)))).toBe('the message is empty after decompression')
  expect(() => new StreamReader().push(Uint8Array.of(99))).toThrow(
    'this message type is not allowed in a stream (99)',
  )
})

test('lengths above the limits are refused before the data arrives', () => {
  expect(() => push(pushPullHeader(1 << 20, 0))).toThrow(
    'the count of members (1048576) is out of range',
  )
  expect(() => push(pushPullHeader(-1, 0))).toThrow('the count of members (-1) is out of range')
  expect(() => push(pushPullHeader(0, 20_971_521))).toThrow(
    'the size of the user state (20971521) is out of range',
  )
  expect(() => push(pushPullHeader(0, -5))).toThrow('the size of the user state (-5) is out of range')
})

test('a truncated compressed message is an error, and the reader does not wait for more data', () => {
  const short = encodeMessage(PUSH_PULL).subarray(0, 200)
  expect(() => push(compress(short))).toThrow(CodecError)
})

test('a reader that has returned its message ignores further bytes', () => {
  const reader = new StreamReader()
  expect(reader.push(encodeMessage(PING))).toEqual(PING)
  expect(reader.push(encodeMessage(PING))).toBeUndefined()
})

test('entries without versions are never forwarded, because they would make every join to a Serf cluster fail', () => {
  const bad = {
    ...PUSH_PULL,
    nodes: PUSH_PULL.nodes.map((node, n) => (n === 1 ? { ...node, vsn: undefined } : node)),
  }
  expect(push(encodeMessage(bad))).toEqual({
    ...PUSH_PULL,
    nodes: PUSH_PULL.nodes.filter((_, n) => n !== 1),
  })
  const [first] = PUSH_PULL.nodes
  const alive = { ...first, type: 'alive', node: 'x', vsn: undefined } as Parameters<
    typeof encodeMessage
  >[0]
  expect(() => encodeMessage(alive)).toThrow('has no protocol versions')
})

test('arbitrary bytes in chunks of any size are either read, or fail with CodecError or PacketRefusedError', async () => {
  await fc.assert(
    fc.property(
      fc.uint8Array({ maxLength: 150 }),
      fc.integer({ min: 1, max: 40 }),
      (bytes, chunkBytes) => {
        try {
          readIn(new StreamReader(), bytes, chunkBytes)
        } catch (thrown) {
          expect(thrown instanceof CodecError || thrown instanceof PacketRefusedError).toBe(true)
        }
      },
    ),
    { numRuns: 2000 },
  )
})

test('reading a long message in short chunks takes linear time', () => {
  const nodes = Array.from({ length: 1000 }, (_, n) => ({ ...PUSH_PULL.nodes[0], name: `m${n}` }))
  const bytes = encodeMessage({
    ...PUSH_PULL,
    nodes: nodes as PushPull['nodes'],
    userState: new Uint8Array(1 << 20),
  })
  const found = readIn(new StreamReader(), bytes, 100)
  expect(found?.type === 'pushPull' && found.nodes.length).toBe(1000)
})

function readIn(
  reader: StreamReader,
  bytes: Uint8Array,
  chunkBytes: number,
): StreamMessage | undefined {
  for (let at = 0; at < bytes.length; at += chunkBytes) {
    const message = reader.push(bytes.subarray(at, at + chunkBytes))
    if (message !== undefined) return message
  }
  return undefined
}

function push(bytes: Uint8Array): StreamMessage | undefined {
  return new StreamReader().push(bytes)
}

function responseTo(bytes: Uint8Array, keyring?: Keyring): string | undefined {
  try {
    new StreamReader({ keyring }).push(bytes)
  } catch (thrown) {
    if (thrown instanceof StreamRefusedError) return thrown.message
    throw thrown
  }
  throw new Error('nothing was refused')
}

function pushPullHeader(nodes: number, userStateBytes: number): Uint8Array {
  return encodeMsgpack({ Join: true, Nodes: nodes, UserStateLen: userStateBytes }, 'old', 6)
}
