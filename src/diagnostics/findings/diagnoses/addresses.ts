/** Diagnoses of the addresses that balancers share. */
import { addressSummary, MISSING, say } from '../../../messages/index.ts'
import { type Case, leftBalancers, withoutBackup } from '../cases.ts'
import { type Diagnosis, DOCTOR, has, NO_ANSWER, shell, warningSentence } from './diagnosis.ts'

/** The balancer works, but only at its own addresses. The name is that of the node. */
const CANNOT_HOLD: Diagnosis = {
  severity: 'wrong',
  isCertain: true,
  sentence: warningSentence,
  headline: { present: 'cannot hold a shared address', past: 'could not hold a shared address' },
  balancerNote: 'cannot hold address',
  advice: ({ facts }) => [say`Do that on ${facts.node}, then look again.`, DOCTOR],
}

export const ADDRESS_DIAGNOSES = {
  'shared-address': {
    severity: 'ok',
    sentence: ({ address }) => (address === undefined ? MISSING : addressSummary(address)),
  },
  'vip-two-active': {
    // Afterwards, `status` still names both active balancers for some minutes.
    severity: about => (isOver(about) ? 'wished' : 'wrong'),
    isNotice: true,
    isCertain: true,
    priority: 0,
    effect: 'two-active',
    sentence: warningSentence,
    headline: has('more than one active balancer'),
    cause: ({ name, warning }) =>
      say`${warning?.code === 'vip-two-active' ? warning.active : undefined} hold ${name} at the same time`,
    advice: ({ name }) => ['See which machines answer for it, from another host.', proof(name)],
  },
  'vip-none-active': {
    severity: 'wrong',
    isCertain: true,
    priority: 0,
    effect: 'none-active',
    sentence: warningSentence,
    headline: has('no active balancer'),
    cause: ({ name }) => say`No balancer holds ${name}`,
    advice: () => ['See what keeps each balancer from it, on that host.', DOCTOR],
  },
  'vip-vrrp-blocked': {
    severity: 'wrong',
    sentence: warningSentence,
    headline: { present: ['gets no VRRP packets', 'get no VRRP packets'], past: 'got no VRRP packets' },
  },
  'vip-balancer-silent': {
    severity: 'wrong',
    effect: 'unsure',
    sentence: warningSentence,
    headline: NO_ANSWER,
  },
  'vip-no-backup': {
    severity: 'wished',
    isWarning: true,
    sentence: about =>
      say`${withoutBackup(about).map(({ ip }) => ip)} has no backup, because ${leftBalancers(about)} has left the ring. If ${about.name} fails now, visitors cannot reach the site. Start another balancer`,
  },
  'vip-move-breaks': { severity: 'wished', isWarning: true, sentence: warningSentence },
  'vip-removed': { severity: 'wished', isWarning: true, sentence: warningSentence },
  'vip-taken': CANNOT_HOLD,
  'vip-no-interface': CANNOT_HOLD,
  'vip-program-missing': CANNOT_HOLD,
  'vip-no-rights': CANNOT_HOLD,
  'vip-router-id-taken': CANNOT_HOLD,
  'vip-keepalived-fails': {
    ...CANNOT_HOLD,
    headline: { prefix: 'keepalived on', present: 'has failed', past: 'had failed' },
    balancerNote: 'keepalived failed',
    advice: ({ facts, warning }) =>
      warning?.code === 'vip-keepalived-fails' && !warning.hasLog
        ? [say`Remove the cause on ${facts.node}, then look again.`, DOCTOR]
        : [say`Read its log on ${facts.node}.`, 'muster logs keepalived'],
  },
} satisfies Record<string, Diagnosis>

function isOver({ warning }: Case): boolean {
  return warning?.code === 'vip-two-active' && warning.agoMs > 0
}

/** IPv6 has no ARP. */
function proof(ip: string): string {
  return ip.includes(':') ? DOCTOR : shell`arping -c 2 ${ip}`
}
