import { expect, test } from 'vitest'
import { fakeWorld } from '../../test/support/fake-world.ts'
import { loadConfig } from './load.ts'

const key = (byte: number) => Buffer.alloc(32, byte).toString('base64')
const KEYS = `cluster: { bind: 10.0.0.1, encrypt: "${key(1)}", balancer_key: "${key(2)}" }`

function addressesOf(balancer: string, cluster = KEYS) {
  const path = '/etc/m/muster.yaml'
  const world = fakeWorld({ [path]: `${cluster}\nbalancer: { ${balancer} }\n` })
  return loadConfig({ files: [{ kind: 'file', path }] }, world).balancer?.address
}

test("a virtual IP can be a string or a list, and is normalized to the kernel's notation", () => {
  expect(addressesOf('address: 10.0.0.50')).toEqual(['10.0.0.50'])
  expect(addressesOf('address: [10.0.0.50, "FD00:0::0050"]')).toEqual(['10.0.0.50', 'fd00::50'])
})

test.each([
  ['address: 10.0.0.50/24', 'without a port or a prefix length'],
  ['address: 224.0.0.18', 'is not an address that clients can reach'],
  ['address: ["fd00::50", "fd00:0::50"]', 'the same address twice'],
  ['address: 10.0.0.1', "this host's own address"],
  [
    'address: 10.0.0.50, frontends: { a: { bind: "10.0.0.50:80 transparent", pool: web } }',
    'specify only the port',
  ],
  [
    'address: "fd00::50", frontends: { a: { bind: "[fd00:0::50]:80", pool: web } }',
    'specify only the port',
  ],
])('the settings "%s" are refused with a reason', (balancer, reason) => {
  expect(() => addressesOf(balancer)).toThrow(reason)
})

test('a virtual IP needs both the cluster key and the balancer key', () => {
  expect(() => addressesOf('address: 10.0.0.50', '')).toThrow(
    'needs cluster.encrypt and cluster.balancer_key',
  )
})
