import { expect, test } from 'vitest'
import { codesOf, FACTS, linesOf, raised, withFacts } from '../../../../test/support/sample-facts.ts'
import { alertText, MISSING } from '../../../base/tools/index.ts'
import type { AddressProblem } from '../../../balancer/vip/index.ts'
import { findAlerts } from './alerts.ts'

const ip = '10.0.0.50'
const WELL = { health: 'ready', isSilent: false, isDraining: false }
const ADDRESS = {
  ip,
  active: ['lb-2'],
  balancers: [
    { ...WELL, name: 'lb-1', role: 'standby', isDraining: true, connections: 14, oldestMs: 200_000 },
    { ...WELL, name: 'lb-2', role: 'active' },
  ],
}
const TWO = { code: 'vip-two-active', ip, active: ['lb-1', 'lb-2'], agoMs: 0 } as const
const BREAKS = { code: 'vip-move-breaks', balancer: 'lb-2', obstacle: 'no-nft' } as const
/** Each problem, paired with the advice that its alert must contain. */
const PROBLEMS: readonly (readonly [AddressProblem, string])[] = [
  [TWO, `arping -c 2 ${ip}`],
  [{ code: 'vip-none-active', ip }, `arping -c 2 ${ip}`],
  [{ code: 'vip-vrrp-blocked', ip, balancer: 'lb-1', active: 'lb-2' }, 'IP protocol 112'],
  [{ code: 'vip-taken', ip, mac: undefined }, 'balancer.address'],
  [{ code: 'vip-no-interface', ip, interface: undefined }, 'balancer.failover.interface'],
  [{ code: 'vip-program-missing', program: 'ip' }, 'iproute2'],
  [{ code: 'vip-no-rights' }, 'NET_ADMIN'],
  [{ code: 'vip-keepalived-fails', detail: 'exit status 2', hasLog: true }, 'muster logs keepalived'],
  [{ code: 'vip-router-id-taken', ip, routerId: 50, file: '/etc/k.conf' }, 'failover.router_id'],
  [BREAKS, 'nftables'],
  [{ code: 'vip-balancer-silent', balancer: 'lb-2', detail: 'timed out' }, '7947'],
]

const alertsWith = (...problems: AddressProblem[]) => findAlerts(withFacts(raised(...problems)))

test.each(PROBLEMS)('muster doctor suggests a fix for %o', (problem, help) => {
  const alerts = alertsWith(problem)
  expect(alerts.map(({ code, labels }) => labels.reason ?? code)).toEqual([problem.code])
  expect(alerts.map(alertText).join()).toContain(help)
  expect(alerts.map(alertText).join()).not.toContain(MISSING)
})

test("keepalived's log is not recommended if keepalived has not run yet", () => {
  const alerts = alertsWith({ code: 'vip-keepalived-fails', detail: 'refused', hasLog: false })
  expect(alerts.map(alertText).join()).not.toContain('muster logs')
})

test('a virtual IP with two active load balancers, or with none, raises a critical alert', () => {
  expect(codesOf(alertsWith(TWO, { code: 'vip-none-active', ip }))).toEqual([
    'vip-two-active critical',
    'vip-none-active critical',
  ])
})

test('a past conflict between two active load balancers is still reported, but after current warnings', () => {
  const alerts = alertsWith({ ...TWO, agoMs: 5_000 }, BREAKS, { code: 'vip-no-rights' })
  expect(codesOf(alerts)).toEqual([
    'vip-cannot-hold warning',
    'vip-two-active info',
    'vip-move-breaks info',
  ])
})

test('muster why explains a virtual IP, even on a host that is not a load balancer', () => {
  const facts = { ...FACTS, searchTerm: ip, members: [], servers: [], balancer: undefined }
  expect(linesOf({ ...facts, addresses: [ADDRESS] })).toEqual([
    `lb-2 holds ${ip} (ready); lb-1 is a standby (ready; still has 14 connections, oldest 3 m)`,
  ])
  const [first] = linesOf({ ...facts, addresses: [{ ...ADDRESS, active: TWO.active }] })
  expect(first).toContain('at the same time')
})

test('an active load balancer that lost power is not shown as a second active load balancer', () => {
  const balancers = [
    { ...WELL, name: 'lb-1', role: 'active', isSilent: true },
    { ...WELL, name: 'lb-2', role: 'active' },
  ]
  const facts = { ...FACTS, searchTerm: ip, members: [], servers: [] }
  expect(linesOf({ ...facts, addresses: [{ ...ADDRESS, balancers }] })).toEqual([
    `lb-2 holds ${ip} (ready); lb-1 may be gone (its agent is not responding)`,
  ])
})
