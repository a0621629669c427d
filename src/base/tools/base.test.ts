import { expect, test } from 'vitest'
import { ipFromBytes, ipToBytes, parseHostPort } from './address.ts'
import { BoundedAsyncQueue } from './async-queue.ts'
import { seededRandom, shuffle } from './random.ts'
import { Scope } from './scope.ts'

test('an address that is converted to bytes and back stays the same, in the canonical form of RFC 5952', () => {
  for (const ip of [
    '10.0.0.1',
    '::1',
    '::',
    'fe80::1',
    '2001:db8::5:0:1',
    '1:2:3:4:5:6:7:8',
    'fe80::',
  ]) {
    expect(ipFromBytes(ipToBytes(ip) as Uint8Array)).toBe(ip)
  }
})

test('an IPv4-mapped address becomes IPv4, and a wrong number of bytes gives no address', () => {
  expect(ipFromBytes(ipToBytes('::ffff:10.1.2.3') as Uint8Array)).toBe('10.1.2.3')
  expect(ipFromBytes(new Uint8Array(5))).toBeUndefined()
  expect(ipToBytes('example.org')).toBeUndefined()
})

test('host and port are parsed in all forms that Serf accepts, and anything else is rejected', () => {
  expect(parseHostPort('10.0.0.1', 7946)).toEqual({ host: '10.0.0.1', port: 7946 })
  expect(parseHostPort('web-1:80', 7946)).toEqual({ host: 'web-1', port: 80 })
  expect(parseHostPort('[::1]:80', 7946)).toEqual({ host: '::1', port: 80 })
  expect(parseHostPort('::1', 7946)).toEqual({ host: '::1', port: 7946 })
  for (const bad of ['', 'a b', 'a:99999', 'a:b', 'a/b']) expect(parseHostPort(bad, 1)).toBeUndefined()
})

test('the same seed gives the same shuffle', () => {
  const draw = () => shuffle([1, 2, 3, 4, 5, 6, 7, 8], seededRandom(9041))
  expect(draw()).toEqual(draw())
})

test('a full feed drops new items, and its reader gets the queued items before the error', async () => {
  const feed = new BoundedAsyncQueue<number>(2)
  for (const item of [1, 2, 3]) feed.push(item)
  feed.end(new Error('lost'))
  const read: number[] = []
  const loop = async () => {
    for await (const item of feed) read.push(item)
  }
  await expect(loop()).rejects.toThrow('lost')
  expect([read, feed.dropped]).toEqual([[1, 2], 1])
})

test('a scope releases all its resources in reverse order even if one fails, and throws that error at the end', async () => {
  const ended: string[] = []
  const scope = new Scope()
  scope.defer(() => void ended.push('first'))
  scope.defer(() => {
    throw new Error('second failed')
  })
  scope.defer(() => void ended.push('third'))
  await expect(scope[Symbol.asyncDispose]()).rejects.toThrow('second failed')
  expect(ended).toEqual(['third', 'first'])
})
