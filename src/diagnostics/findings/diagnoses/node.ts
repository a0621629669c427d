/** Diagnoses of this node: its HAProxy, its configuration, its disk and its certificates. */
import {
  age,
  count,
  ifKnown,
  isCertificateMessage,
  say,
  toSentence,
  utc,
} from '../../../messages/index.ts'
import { type Case, isOwnCertificate } from '../cases.ts'
import { type Diagnosis, DOCTOR, is, warningSentence } from './diagnosis.ts'
import { poolSummary } from './pools.ts'

const INVALID_CONFIGURATION: Diagnosis = {
  severity: 'wrong',
  isCertain: true,
  sentence: warningSentence,
  headline: { prefix: 'The new configuration of', present: 'is invalid', past: 'was invalid' },
  balancerNote: 'invalid configuration',
  advice: ({ facts }) => [say`Correct the file on ${facts.node}, then test it.`, 'muster plan'],
}

const ASK_HAPROXY: NonNullable<Diagnosis['advice']> = ({ facts }) => [
  say`See what is known of it, on ${facts.node}.`,
  'muster why haproxy',
]

const UNWRITABLE_DISK: Diagnosis = {
  severity: 'wrong',
  isCertain: true,
  sentence: warningSentence,
  headline: { prefix: 'The disk of', present: 'is full or read-only', past: 'was full or read-only' },
  balancerNote: 'cannot write',
  advice: ({ facts }) => [say`Free some space on the disk of ${facts.node}.`],
}

/** It is no harm. As a `wrong` finding it would get into the headline, and pass for the cause of failed requests. */
const SINK_TROUBLE: Diagnosis = { severity: 'wished', isWarning: true, sentence: warningSentence }

export const NODE_DIAGNOSES = {
  well: { severity: 'ok', sentence: wellSentence },
  /** For each warning that needs no words of its own on the dashboard. */
  warning: { severity: 'wrong', sentence: warningSentence },

  // HAProxy
  'haproxy-down': {
    severity: 'wrong',
    isBlinding: true,
    priority: 1,
    effect: 'unsure',
    sentence: ({ server, facts: { node, balancer } }) =>
      say`${ifKnown`${server?.name} may get no traffic: `}HAProxy on ${node} is ${balancer?.haproxy}${ifKnown`: ${balancer?.problem?.message}`}`,
    headline: { prefix: 'HAProxy on', present: 'does not answer', past: 'did not answer' },
    cause: ({ facts }) =>
      say`HAProxy is ${facts.balancer?.haproxy}, so nothing is known of its servers`,
    advice: ASK_HAPROXY,
  },
  // Only the headline has these two. It reads HAProxy each second, so it knows more than the facts.
  'haproxy-halted': {
    severity: 'wrong',
    isBlinding: true,
    priority: 1,
    effect: 'down',
    sentence: ({ name }) => say`the process of HAProxy on ${name} has ended, or is frozen`,
    headline: { ...is('down'), prefix: 'HAProxy on' },
    cause: () => 'Its process has ended, or is frozen',
    advice: ASK_HAPROXY,
  },
  'haproxy-busy': {
    severity: 'wrong',
    isCertain: true,
    priority: 1,
    effect: 'unsure',
    sentence: ({ name }) => say`HAProxy on ${name} runs, but does not tell its figures in time`,
    headline: { prefix: 'HAProxy on', present: 'tells no figures', past: 'told no figures' },
    cause: () => 'Its process runs, and may answer all requests. The host may be overloaded',
    advice: ASK_HAPROXY,
  },
  'balancer-problem': { severity: 'wrong', sentence: warningSentence },
  'connections-full': {
    severity: 'wrong',
    sentence: warningSentence,
    headline: { prefix: 'HAProxy on', present: 'is nearly full', past: 'was nearly full' },
  },
  'other-balancer': {
    severity: 'wrong',
    isRepetition: true,
    sentence: warningSentence,
    advice: ({ name }) => [say`Ask ${name}, on that host.`, DOCTOR],
  },

  // the configuration
  template: INVALID_CONFIGURATION,
  'config-refused': INVALID_CONFIGURATION,
  'config-invalid': INVALID_CONFIGURATION,
  'rolled-back': { severity: 'wished', isWarning: true, sentence: warningSentence },
  'settings-differ': {
    // Balancers without a shared address may serve different sites.
    severity: ({ warning }) =>
      warning?.code === 'settings-differ' && warning.isSharing ? 'wrong' : 'wished',
    sentence: warningSentence,
  },
  'missing-setting': {
    severity: 'ok',
    isWarning: true,
    sentence: ({ facts }) => (facts.balancer?.missingSettings ?? []).map(toSentence).join('; '),
  },

  // the disk
  disk: {
    ...UNWRITABLE_DISK,
    cause: ({ facts, warning }) =>
      say`${facts.node} cannot write files: ${warning?.code === 'disk' ? warning.message : undefined}`,
  },
  'disk-full': { ...UNWRITABLE_DISK, cause: ({ facts }) => say`The disk of ${facts.node} is full` },
  journal: {
    ...UNWRITABLE_DISK,
    sentence: ({ facts }) =>
      say`the journal of ${facts.node} cannot be written: ${facts.journalProblem}`,
    cause: ({ facts }) => say`${facts.node} cannot write its journal: ${facts.journalProblem}`,
  },

  // the sinks of `log.ship`
  'sink-fails': SINK_TROUBLE,
  'sink-behind': SINK_TROUBLE,
  'sink-lost': SINK_TROUBLE,
  'sink-rejects': SINK_TROUBLE,

  'clock-differs': {
    severity: 'wrong',
    isCertain: true,
    sentence: warningSentence,
    headline: ({ warning }) => {
      const { behind, differenceMs } = warning?.code === 'clock-differs' ? warning : {}
      return { ...is(say`${age(differenceMs)} ahead of that of ${behind}`), prefix: 'The clock of' }
    },
    balancerNote: 'clocks differ',
    cause: () => 'Muster judges certificates by the earlier clock',
    advice: () => ['Compare both clocks with the real time, and set the wrong one.', 'timedatectl'],
  },
  'certificate-stale': {
    severity: 'wrong',
    isCertain: true,
    priority: 5,
    effect: 'unsure',
    sentence: warningSentence,
    headline: {
      present: 'may show an expired certificate',
      past: 'may have shown an expired certificate',
    },
    advice: ({ name }) => [say`Start the agent of ${name} again, or stop its HAProxy.`],
  },
  certificate: {
    severity: ({ warning }) => (warning?.code === 'certificate-valid' ? 'ok' : 'wrong'),
    isCertain: true,
    effect: ({ warning }) => {
      if (warning?.code === 'certificate-expired') return 'expired'
      return warning?.code === 'certificate-missing' ? 'no-certificate' : undefined
    },
    sentence: warningSentence,
    headline: about => {
      const prefix = isOwnCertificate(about) ? 'The certificate' : 'The certificate for'
      const code = about.warning?.code
      if (code === 'certificate-expired') return { prefix, present: 'has expired', past: 'had expired' }
      if (code === 'certificate-missing') return { prefix, present: 'is missing', past: 'was missing' }
      return { prefix, present: 'is not renewed', past: 'was not renewed' }
    },
    balancerNote: 'certificate trouble',
    cause: about =>
      isOwnCertificate(about) && isCertificateMessage(about.warning)
        ? say`The end date of ${about.name} is ${utc(about.warning.until)}`
        : undefined,
    advice: about =>
      isOwnCertificate(about)
        ? [say`Renew the file on ${about.facts.node}, then load it.`, 'muster apply']
        : undefined,
  },
} satisfies Record<string, Diagnosis>

function wellSentence({ facts }: Case): string {
  const { node, balancer, cluster } = facts
  const pools = facts.pools
    .filter(({ name }) => !facts.unusedPools?.includes(name))
    .map(pool => poolSummary({ facts, name: pool.name, pool }))
  const ready = facts.services.filter(({ state, name }) => state === 'ready' && name !== 'haproxy')
  const services = [...new Set(ready.map(({ name }) => name))] // during a restart, a service has two instances
  const held = facts.addresses.filter(({ active }) => active.includes(node)).map(({ ip }) => ip)
  const haproxy = ifKnown`HAProxy ${balancer?.version} is ${balancer?.haproxy}, `
  return say`nothing is wrong on ${node}: ${ifKnown`${pools}, `}${haproxy}${ifKnown`it holds ${held}, `}${ifKnown`ready: ${services}, `}${count(cluster.alive, 'member')} alive`
}
