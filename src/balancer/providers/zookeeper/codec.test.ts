import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { poolContext } from '../../../../test/support/provider-conformance.ts'
import {
  encodeFrame,
  type JuteField,
  FRAME_BYTES_MAX,
  FrameSplitter,
  FrameReader,
  WireError,
} from './codec.ts'
import { createZooKeeperRegistry } from './zookeeper-provider.ts'

const buffer = fc.uint8Array().map(bytes => Buffer.from(bytes))
const int64 = fc.bigInt({ min: -(2n ** 63n), max: 2n ** 63n - 1n })
const field = fc.oneof(
  fc.integer(),
  int64,
  fc.boolean(),
  fc.string({ unit: fc.constantFrom('a', 'é', '😀') }),
  buffer,
)
/**
 * Random frames with many small numbers. Small numbers look like lengths, so these frames get further
 * into the parser than random bytes do.
 */
const garbage = fc.array(fc.oneof(fc.integer({ min: -2, max: 9 }), field)).map(encodeFrame)

function readLike(reader: FrameReader, like: JuteField): JuteField {
  if (typeof like === 'number') return reader.readInt()
  if (typeof like === 'bigint') return reader.readLong()
  if (typeof like === 'boolean') return reader.readBoolean()
  return typeof like === 'string' ? reader.readString() : reader.readBytes()
}

test('frames are decoded as they were encoded, however the stream is split into chunks', async () => {
  await fc.assert(
    fc.property(fc.array(fc.array(field)), fc.integer({ min: 1, max: 99 }), (sent, size) => {
      const stream = Buffer.concat(sent.map(encodeFrame))
      const frames = new FrameSplitter()
      const readers: FrameReader[] = []
      for (let from = 0; from < stream.length; from += size)
        readers.push(...frames.push(stream.subarray(from, from + size)))
      const read = readers.map((reader, index) => sent[index]?.map(like => readLike(reader, like)))
      expect(read).toEqual(sent)
    }),
  )
})

test('garbage is either decoded or rejected with a WireError, and causes no other error', async () => {
  const method = fc.constantFrom(
    'readInt',
    'readLong',
    'readBoolean',
    'readBytes',
    'readString',
    'readStrings',
    'readEphemeralOwner',
  )
  let refusals = 0
  await fc.assert(
    fc.property(fc.oneof(garbage, buffer), fc.array(method), (bytes, methods) => {
      try {
        for (const reader of new FrameSplitter().push(bytes)) for (const name of methods) reader[name]()
      } catch (failure) {
        expect(failure).toBeInstanceOf(WireError)
        refusals++
      }
    }),
    { numRuns: 500 },
  )
  expect(refusals).toBeGreaterThan(0)
})

test('an excessive length is rejected before the data arrives', () => {
  const start = encodeFrame([FRAME_BYTES_MAX + 1]).subarray(4)
  expect(() => new FrameSplitter().push(start)).toThrow(WireError)
  expect(() => new FrameReader(encodeFrame([2 ** 31 - 1]).subarray(4)).readStrings()).toThrow(WireError)
})

test('a server that sends garbage before or after the handshake causes an error instead of a list', async () => {
  const hello = encodeFrame([0, 15_000, 1n, Buffer.alloc(16)])
  let response: Buffer
  await using server = createServer(socket => {
    socket.on('error', () => undefined).once('data', () => socket.end(response))
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const address = [`127.0.0.1:${(server.address() as AddressInfo).port}`]
  const registry = createZooKeeperRegistry(
    '/web',
    poolContext({ settings: { zookeeper: { address } } }),
  )
  await fc.assert(
    fc.property(fc.boolean(), fc.oneof(garbage, buffer), async (isGreeted, bytes) => {
      response = Buffer.concat(isGreeted ? [hello, bytes] : [bytes])
      const lists = registry.watch(new AbortController().signal)[Symbol.asyncIterator]()
      await expect(lists.next()).rejects.toThrow(/^127.0.0.1:\d+ (sent a response|(has )?closed)/)
    }),
    { numRuns: 50 },
  )
})
