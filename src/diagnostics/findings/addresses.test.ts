import { expect, test } from 'vitest'
import { cluster, FACTS, withFacts } from '../../../test/support/sample-facts.ts'
import { MISSING } from '../../messages/index.ts'
import type { AddressProblem } from '../../vip/index.ts'
import { HarmTracker } from '../report/harm.ts'
import { verdictOf } from '../report/verdict.ts'
import { isWarning, sentenceOf } from './finding.ts'
import { findingsOf } from './findings.ts'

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

const findingsWith = (...warnings: AddressProblem[]) => findingsOf(withFacts(cluster({ warnings })))

function verdictWith(problem: AddressProblem) {
  const quiet = { sleepingPools: [], waitingPools: [], unheard: [], newFailures: 0 }
  const harm = new HarmTracker().judge({
    atMs: 0,
    facts: FACTS,
    findings: findingsWith(problem),
    ...quiet,
  })
  return verdictOf([{ ...harm, balancer: 'lb-1' }])
}

test.each(PROBLEMS)('doctor fails, and says what helps, for %o', (problem, help) => {
  const findings = findingsWith(problem).filter(isWarning)
  expect(findings.map(({ code }) => code)).toEqual([problem.code])
  expect(findings.map(sentenceOf).join()).toContain(help)
  expect(findings.map(sentenceOf).join()).not.toContain(MISSING)
})

test('the log of keepalived is not recommended before keepalived has run', () => {
  const findings = findingsWith({ code: 'vip-keepalived-fails', detail: 'refused', hasLog: false })
  expect(findings.filter(isWarning).map(sentenceOf).join()).not.toContain('muster logs')
})

test('the headline says that users are affected while an address has two active balancers, or none', () => {
  expect(verdictWith(TWO)).toMatchObject({
    harm: 'users',
    trouble: `${ip} has more than one active balancer.`,
    detail: `lb-1 and lb-2 hold ${ip} at the same time.`,
  })
  expect(verdictWith({ code: 'vip-none-active', ip })).toMatchObject({
    harm: 'users',
    trouble: `${ip} has no active balancer.`,
  })
})

test('two active balancers that are over are still named, and hide no present problem', () => {
  const findings = findingsWith({ ...TWO, agoMs: 5_000 }, BREAKS, { code: 'vip-no-rights' })
  expect(findings.map(({ code, severity }) => `${code} ${severity}`)).toEqual([
    'vip-no-rights wrong',
    'vip-two-active wished',
    'vip-move-breaks wished',
  ])
})

test('muster why explains a shared address, also on a host that is no balancer', () => {
  const facts = { ...FACTS, searchTerm: ip, members: [], servers: [], balancer: undefined }
  expect(findingsOf({ ...facts, addresses: [ADDRESS] }).map(sentenceOf)).toEqual([
    `lb-2 holds ${ip} (ready); lb-1 is a backup (ready; still has 14 connections, oldest 3 m)`,
  ])
  const [first] = findingsOf({ ...facts, addresses: [{ ...ADDRESS, active: TWO.active }] })
  expect(first).toMatchObject({ code: 'vip-two-active', severity: 'wrong' })
})

test('an active balancer that has lost its power is not shown as a second active balancer', () => {
  const balancers = [
    { ...WELL, name: 'lb-1', role: 'active', isSilent: true },
    { ...WELL, name: 'lb-2', role: 'active' },
  ]
  const facts = { ...FACTS, searchTerm: ip, members: [], servers: [] }
  expect(findingsOf({ ...facts, addresses: [{ ...ADDRESS, balancers }] }).map(sentenceOf)).toEqual([
    `lb-2 holds ${ip} (ready); lb-1 may be gone (its agent does not answer)`,
  ])
})
