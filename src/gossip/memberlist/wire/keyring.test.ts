import { expect, test } from 'vitest'
import { Keyring, KeyringError } from './keyring.ts'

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

test('a keyring refuses new keys once it holds 64', () => {
  const keyring = new Keyring(Array.from({ length: 64 }, (_, n) => new Uint8Array(16).fill(n)))
  expect(() => keyring.install(new Uint8Array(16).fill(64))).toThrow('full')
  expect(() => keyring.install(new Uint8Array(16).fill(63))).not.toThrow()
})
