import { decode, encode } from 'dns-packet'
import fc from 'fast-check'
import { expect, test } from 'vitest'
import { isClusterName } from '../cluster-name.ts'
import { addressesIn, encodeResponse, encodeQuery } from './records.ts'

const own = { cluster: 'shop', node: 'web-1', address: { ip: '10.0.0.5', port: 7946 } }
const find = (packet: Uint8Array | undefined, loopback = false) =>
  addressesIn(packet ?? new Uint8Array(0), 'shop', loopback)

test('the response has the same records as in Serf: service, instance, port, address and text', () => {
  const answer = encodeResponse(encodeQuery('shop', 77), own) as Uint8Array
  const { id, type, answers } = decode(Buffer.from(answer))
  expect({ id, type }).toEqual({ id: 77, type: 'response' })
  expect(answers).toMatchObject([
    { type: 'PTR', name: '_serf_shop._tcp.local', data: 'web-1._serf_shop._tcp.local' },
    {
      type: 'SRV',
      name: 'web-1._serf_shop._tcp.local',
      data: { port: 7946, target: 'web-1._serf_shop._tcp.local' },
    },
    { type: 'A', name: 'web-1._serf_shop._tcp.local', data: '10.0.0.5' },
    { type: 'TXT', name: 'web-1._serf_shop._tcp.local', data: [Buffer.from("Serf 'shop' cluster")] },
  ])
  expect(find(answer)).toEqual([own.address])
})

test('an agent with an IPv6 address is found', () => {
  const at = { ip: '2001:db8::5', port: 7000 }
  expect(find(encodeResponse(encodeQuery('shop', 1), { ...own, address: at }))).toEqual([at])
})

test('an agent does not respond to queries about other clusters or services, nor to responses', () => {
  expect(encodeResponse(encodeQuery('shops', 1), own)).toBeUndefined()
  expect(encodeResponse(encodeResponse(encodeQuery('shop', 1), own) as Uint8Array, own)).toBeUndefined()
  const printer = encode({ type: 'query', questions: [{ type: 'PTR', name: '_ipp._tcp.local' }] })
  expect(encodeResponse(printer, own)).toBeUndefined()
  expect(
    addressesIn(encodeResponse(encodeQuery('shop', 1), own) as Uint8Array, 'other', false),
  ).toEqual([])
})

test('the address can belong to a separate host name, as in the responses of a real Serf agent', () => {
  const name = 'a._serf_shop._tcp.local'
  const packet = encode({
    type: 'response',
    answers: [
      { type: 'PTR', name: '_serf_shop._tcp.local', data: name },
      { type: 'SRV', name, data: { port: 7946, target: 'host-a' } },
      { type: 'A', name: 'host-a', data: '10.0.0.6' },
      { type: 'TXT', name, data: "Serf 'shop' cluster" },
    ],
  })
  expect(find(packet)).toEqual([{ ip: '10.0.0.6', port: 7946 }])
})

test('a node with a name that is not valid in DNS is found, and two such nodes get different names', () => {
  const names = ['x'.repeat(100), `${'x'.repeat(99)}y`, 'a..b', '.']
  const answers = names.map(
    node => encodeResponse(encodeQuery('shop', 1), { ...own, node }) as Uint8Array,
  )
  expect(answers.map(packet => find(packet))).toEqual(names.map(() => [own.address]))
  const instances = answers.map(packet => decode(Buffer.from(packet)).answers?.[1]?.name)
  expect(new Set(instances).size).toBe(names.length)
})

test('multicast, unspecified, loopback and link-local addresses and port 0 are ignored', () => {
  const name = 'a._serf_shop._tcp.local'
  const answerWith = (data: string, port = 7946) => {
    const address = data.includes(':')
      ? ({ type: 'AAAA', name, data } as const)
      : ({ type: 'A', name, data } as const)
    return encode({
      type: 'response',
      answers: [{ type: 'SRV', name, data: { port, target: name } }, address],
    })
  }
  for (const ip of [
    '0.0.0.0',
    '224.0.0.1',
    '255.255.255.255',
    '127.0.0.1',
    '::',
    '::1',
    'ff02::1',
    'fe80::1',
  ])
    expect(find(answerWith(ip)), ip).toEqual([])
  expect(find(answerWith('10.0.0.1', 0))).toEqual([])
  expect(find(answerWith('127.0.0.1'), true)).toEqual([{ ip: '127.0.0.1', port: 7946 }])
})

test('at most 32 addresses of one response are used', () => {
  const name = 'a._serf_shop._tcp.local'
  const addresses = Array.from(
    { length: 35 },
    (_, i) => ({ type: 'A', name, data: `10.0.0.${i}` }) as const,
  )
  const packet = encode({
    type: 'response',
    answers: [{ type: 'SRV', name, data: { port: 1, target: name } }, ...addresses],
  })
  expect(find(packet)).toHaveLength(32)
})

test('a packet larger than 1,500 bytes is ignored, since its compressed names could take long to decode', () => {
  const good = encodeResponse(encodeQuery('shop', 1), own) as Uint8Array
  const padded = (bytes: number) => Buffer.concat([good, new Uint8Array(bytes - good.length)])
  expect([find(padded(1_500)).length, find(padded(1_501)).length]).toEqual([1, 0])
})

test('any bytes can be read without an error', () => {
  const good = [encodeQuery('shop', 1), encodeResponse(encodeQuery('shop', 1), own) as Uint8Array]
  const changed = fc
    .tuple(fc.constantFrom(...good), fc.array(fc.tuple(fc.nat(400), fc.nat(255)), { maxLength: 8 }))
    .map(([packet, changes]) => {
      const copy = Uint8Array.from(packet)
      for (const [at, byte] of changes) if (at < copy.length) copy[at] = byte
      return copy
    })
  fc.assert(
    fc.property(fc.oneof(fc.uint8Array({ maxLength: 600 }), changed), packet => {
      expect(addressesIn(packet, 'shop', false).length).toBeLessThanOrEqual(32)
      encodeResponse(packet, own)
    }),
    { numRuns: 2_000 },
  )
})

test("a cluster's name must be valid in DNS", () => {
  expect(['shop', 'shop 2', 'a.b', 'Läden'].map(isClusterName)).toEqual([true, true, true, true])
  expect(['', 'a..b', 'x'.repeat(58), 'a\nb', '.'].map(isClusterName)).toEqual([
    false,
    false,
    false,
    false,
    false,
  ])
})
