import { expect, test } from 'vitest'
import { seededRandom } from '../../../base/tools/index.ts'
import { Keyring, KeyringError } from './keyring.ts'
import { encodeStreamMessage, MessageType } from './messages.ts'
import { openPacket, sealPacket } from './packet.ts'
import { sealStream, StreamReader } from './stream.ts'

const A = new Uint8Array(16).fill(1)
const B = new Uint8Array(24).fill(2)
const C = new Uint8Array(32).fill(3)

test('keys are rotated with install, use and remove; the first key is the primary', () => {
  const cluster = new Keyring([A])
  cluster.install(B)
  cluster.install(B)
  expect(cluster.keys).toEqual([A, B])
  cluster.use(B)
  cluster.remove(A)
  expect([cluster.primary, cluster.keys]).toEqual([B, [B]])
})

test('removing an unknown key changes nothing', () => {
  const cluster = new Keyring([A])
  cluster.remove(C)
  expect(cluster.keys).toEqual([A])
})

test('the primary key cannot be removed, an unknown key cannot become the primary, and a wrong length is refused', () => {
  const cluster = new Keyring([A, B])
  expect(() => cluster.remove(A)).toThrow('Removing the primary key is not allowed')
  expect(() => cluster.use(C)).toThrow('Requested key is not in the keyring')
  expect(() => cluster.install(new Uint8Array(20))).toThrow(KeyringError)
  expect(cluster.keys).toEqual([A, B])
})

test('a keyring keeps its own copy of a key', () => {
  const key = new Uint8Array(16)
  const cluster = new Keyring([key])
  key.fill(9)
  expect(cluster.primary).toEqual(new Uint8Array(16))
})

test('a retired key is not listed and encrypts nothing, but still decrypts packets and streams, and the caller is told', () => {
  const [old, present] = [new Uint8Array(16).fill(1), new Uint8Array(16).fill(2)]
  const [stale, cluster] = [new Keyring([old]), new Keyring([present, old])]
  cluster.retire(old)
  expect([cluster.keys, cluster.retired, cluster.has(old)]).toEqual([[present], [old], false])
  const random = seededRandom(1)
  const seal = { crc: false, compress: false, random }
  const part = Buffer.of(MessageType.user, 1, 2, 3)
  const told: Uint8Array[] = []
  const open = { keyring: cluster, onRetired: (key: Uint8Array) => void told.push(key) }
  const [packet] = sealPacket([part], { ...seal, keyring: stale })
  expect([openPacket(packet as Uint8Array, open), told]).toEqual([[part], [old]])

  const message = encodeStreamMessage({ type: 'err', error: 'hello' })
  const stream = sealStream(message, { ...seal, keyring: stale })
  expect(new StreamReader(open).push(stream)).toEqual({ type: 'err', error: 'hello' })
  expect(told).toEqual([old, old])

  const [usual] = sealPacket([part], { ...seal, keyring: cluster })
  expect(() => openPacket(usual as Uint8Array, { keyring: stale })).toThrow(
    'No installed keys could decrypt',
  )
  const [answer] = sealPacket([part], { ...seal, keyring: cluster, key: old })
  expect(openPacket(answer as Uint8Array, { keyring: stale })).toEqual([part])

  cluster.dropRetired(old)
  expect(() => openPacket(packet as Uint8Array, open)).toThrow('No installed keys could decrypt')
})

test('a retired key can be installed again, the primary key cannot be retired, and only eight retired keys are kept', () => {
  const key = (n: number) => new Uint8Array(16).fill(n)
  const cluster = new Keyring(Array.from({ length: 10 }, (_, n) => key(n)))
  expect(() => cluster.retire(key(0))).toThrow('Removing the primary key is not allowed')
  for (let n = 1; n < 10; n++) cluster.retire(key(n))
  expect(cluster.retired).toEqual(Array.from({ length: 8 }, (_, n) => key(n + 2)))
  cluster.install(key(5))
  expect([cluster.keys, cluster.retired.length]).toEqual([[key(0), key(5)], 7])
})

test('a member cannot install keys without end', () => {
  const keyring = new Keyring(Array.from({ length: 64 }, (_, n) => new Uint8Array(16).fill(n)))
  expect(() => keyring.install(new Uint8Array(16).fill(64))).toThrow('full')
  expect(() => keyring.install(new Uint8Array(16).fill(63))).not.toThrow()
})
