import { expect, test } from 'vitest'
import { FACTS, raised, withFacts } from '../../../../test/support/sample-facts.ts'
import { isAtLeast, MISSING } from '../../../base/tools/index.ts'
import type { AddressProblem } from '../../../balancer/vip/index.ts'
import { ImpactTracker } from '../report/impact.ts'
import { summaryOf } from '../report/summary.ts'
import { sentenceOf } from './alert.ts'
import { alertsOf } from './alerts.ts'

const ip = '10.0.0.50'
const WELL = { health: 'ready', isSilent: false, isDraining: false }
const ADDRESS = {
  ip,
  active: ['lb-2'],
  balancers: [
    { ...WELL, name: 'lb-1', role: 'backup', isDraining: true, connections: 14, oldestMs: 200_000 },
    { ...WELL, name: 'lb-2', role: 'active' },
  ],
}
const TWO = { code: 'vip-two-active', ip, active: ['lb-1', 'lb-2'], agoMs: 0 } as const
const BREAKS = { code: 'vip-move-breaks', balancer: 'lb-2', obstacle: 'no-nft' } as const
/** Each problem, and the help that its sentence must give. */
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

const alertsWith = (...problems: AddressProblem[]) => alertsOf(withFacts(raised(...problems)))

function summaryWith(problem: AddressProblem) {
  const quiet = { sleepingPools: [], waitingPools: [], unheard: [], newFailures: 0 }
  const status = new ImpactTracker().judge({
    atMs: 0,
    facts: FACTS,
    alerts: alertsWith(problem),
    ...quiet,
  })
  return summaryOf([{ ...status, balancer: 'lb-1' }])
}

test.each(PROBLEMS)('doctor fails, and says what helps, for %o', (problem, help) => {
  const alerts = alertsWith(problem).filter(alert => isAtLeast('warning', alert))
  expect(alerts.map(({ code }) => code)).toEqual([problem.code])
  expect(alerts.map(sentenceOf).join()).toContain(help)
  expect(alerts.map(sentenceOf).join()).not.toContain(MISSING)
})

test('the log of keepalived is not recommended before keepalived has run', () => {
  const alerts = alertsWith({ code: 'vip-keepalived-fails', detail: 'refused', hasLog: false })
  expect(
    alerts
      .filter(alert => isAtLeast('warning', alert))
      .map(sentenceOf)
      .join(),
  ).not.toContain('muster logs')
})

test('the summary says that users are affected while an address has two active balancers, or none', () => {
  expect(summaryWith(TWO)).toMatchObject({
    status: 'outage',
    title: `${ip} has more than one active balancer.`,
    detail: `lb-1 and lb-2 hold ${ip} at the same time.`,
  })
  expect(summaryWith({ code: 'vip-none-active', ip })).toMatchObject({
    status: 'outage',
    title: `${ip} has no active balancer.`,
  })
})

test('two active balancers that are over are still named, and hide no present problem', () => {
  const alerts = alertsWith({ ...TWO, agoMs: 5_000 }, BREAKS, { code: 'vip-no-rights' })
  expect(alerts.map(({ code, level }) => `${code} ${level}`)).toEqual([
    'vip-no-rights error',
    'vip-move-breaks warning',
    'vip-two-active notice',
  ])
})

test('muster why explains a shared address, also on a host that is no balancer', () => {
  const facts = { ...FACTS, searchTerm: ip, members: [], servers: [], balancer: undefined }
  expect(alertsOf({ ...facts, addresses: [ADDRESS] }).map(sentenceOf)).toEqual([
    `lb-2 holds ${ip} (ready); lb-1 is a backup (ready; still has 14 connections, oldest 3 m)`,
  ])
  const [first] = alertsOf({ ...facts, addresses: [{ ...ADDRESS, active: TWO.active }] })
  expect(first).toMatchObject({ code: 'vip-two-active', level: 'error' })
})

test('an active balancer that has lost its power is not shown as a second active balancer', () => {
  const balancers = [
    { ...WELL, name: 'lb-1', role: 'active', isSilent: true },
    { ...WELL, name: 'lb-2', role: 'active' },
  ]
  const facts = { ...FACTS, searchTerm: ip, members: [], servers: [] }
  expect(alertsOf({ ...facts, addresses: [{ ...ADDRESS, balancers }] }).map(sentenceOf)).toEqual([
    `lb-2 holds ${ip} (ready); lb-1 may be gone (its agent does not answer)`,
  ])
})
