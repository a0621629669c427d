import { expect, test } from 'vitest'
import { balancersAfter } from './balancers.ts'
import { tableOf, tableText } from './table.ts'

const LB = { name: 'lb', ip: '10.0.0.1' }

test("balancers and Traefik's agents are let in, and other members are not", () => {
  const traefik = { name: 'traefik', ip: '10.0.0.2' }
  const members = [
    { ...LB, tags: { role: 'balancer' } },
    { ...traefik, tags: { 'muster.traefik': '1' } },
    { name: 'web', ip: '10.0.0.3', tags: { 'pool.web': '3000' } },
  ]
  expect(balancersAfter([], members, 0)).toEqual([LB, traefik])
})

test("an earlier agent's balancer is let in until its time is over, or the cluster knows better", () => {
  const saved = [{ ...LB, forgetAtMs: 100 }]
  expect(balancersAfter(saved, [], 99)).toEqual(saved)
  expect(balancersAfter(saved, [], 100)).toEqual([])
  expect(balancersAfter(saved, [{ ...LB, tags: {} }], 0)).toEqual([])
})

test('a balancer that the cluster has forgotten is no longer let in', () => {
  expect(balancersAfter([LB], [], 0)).toEqual([])
})

test("a bridge of containers counts as this host, and an uplink's bridge does not", () => {
  const interfaces = ['eth0', 'br0', 'br-ex', 'br-0123456789ab', 'docker0']
  const text = tableText(
    tableOf('/s'),
    [{ ports: [3000], containerPorts: [], allowed: [] }],
    interfaces,
  )
  expect(text).toContain('iifname { "br-0123456789ab", "docker0", "lo" } return')
})

test('two agents of one host have different tables', () => {
  expect(tableOf('/a')).not.toBe(tableOf('/b'))
})
