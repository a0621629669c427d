/** Turns findings into the few words of a headline, such as `web-2 keeps crashing`. */
import type { Finding } from '../findings/cases.ts'
import { type Code, joinNames } from '../../messages/index.ts'
import { isOwnCertificate } from './advice.ts'

/** The forms of each verb: for one and for several subjects, then the same in the past. */
const VERBS = {
  is: ['is', 'are', 'was', 'were'],
  has: ['has', 'have', 'had', 'had'],
  does: ['does', 'do', 'did', 'did'],
  keeps: ['keeps', 'keep', 'kept', 'kept'],
  fails: ['fails', 'fail', 'failed', 'failed'],
  gets: ['gets', 'get', 'got', 'got'],
  hears: ['hears', 'hear', 'heard', 'heard'],
  listens: ['listens', 'listen', 'listened', 'listened'],
  answers: ['answers', 'answer', 'answered', 'answered'],
  crashed: ['crashed'],
  ran: ['ran'],
} as const

/** `prefix` stands before the name, such as `Pool`. */
type Phrase = readonly [verb: keyof typeof VERBS, rest: string, prefix?: string]

/** Most applications are ready within this time. */
const START_MS = 10_000
/** A service that has been ready for this long does not keep crashing. */
const STABLE_MS = 30_000

const NOT_READY: Phrase = ['is', 'not ready']
const SILENT: Phrase = ['does', 'not answer']
const FAILS_CHECKS: Phrase = ['fails', 'the health check']
const SILENT_AGENT: Phrase = ['does', 'not answer', 'The agent of']
const BAD_CONFIGURATION: Phrase = ['is', 'invalid', 'The new configuration of']
const UNWRITABLE: Phrase = ['is', 'full or read-only', 'The disk of']

/** Phrases for the findings that need a look. The sentence of each finding has the details. */
const PHRASES: Readonly<Partial<Record<Code, Phrase>>> = {
  crashed: ['crashed', ''],
  'crash-loop': ['keeps', 'crashing'],
  quarantined: ['crashed', 'too often'],
  frozen: ['is', 'frozen'],
  'wrong-port': ['listens', 'on the wrong port'],
  'not-ready': NOT_READY,
  withdrawn: NOT_READY,
  entering: NOT_READY,
  recovering: NOT_READY,
  'not-placed': NOT_READY,
  stopped: ['is', 'stopped'],
  failed: SILENT,
  timeout: SILENT,
  unreachable: SILENT,
  'refused-connection': ['does', 'not take connections'],
  'check-status': FAILS_CHECKS,
  'check-answer': FAILS_CHECKS,
  'check-tls': FAILS_CHECKS,
  'check-socket': FAILS_CHECKS,
  'failed-served': SILENT_AGENT,
  silent: SILENT_AGENT,
  unclaimed: ['is', 'not found', 'The agent of'],
  flapping: ['keeps', 'failing'],
  slow: ['is', 'slow'],
  errors: ['answers', 'with errors'],
  'drain-held-back': ['is', 'drained, but still needed'],
  'changed-by-hand': ['is', 'switched off in HAProxy'],
  'unknown-pool': ['has', 'an unknown pool'],
  'guest-refused': ['is', 'refused by the balancer'],
  'key-mismatch': ['has', 'another ring key'],
  alone: ['hears', 'no other host'],
  'haproxy-down': ['does', 'not answer', 'HAProxy on'],
  template: BAD_CONFIGURATION,
  'config-refused': BAD_CONFIGURATION,
  'config-invalid': BAD_CONFIGURATION,
  disk: UNWRITABLE,
  'disk-full': UNWRITABLE,
  journal: UNWRITABLE,
  'pool-empty': ['has', 'no server', 'Pool'],
  'pool-below-minimum': ['has', 'too few servers', 'Pool'],
  'requests-queue': ['is', 'overloaded', 'Pool'],
  'requests-fail': ['has', 'errors', 'Pool'],
  'connections-full': ['is', 'nearly full', 'HAProxy on'],
  'no-requests': ['gets', 'no requests'],
}

const CERTIFICATE_PHRASES: Readonly<Record<string, Phrase>> = {
  'certificate-missing': ['is', 'missing'],
  'certificate-expired': ['has', 'expired'],
}

/** These findings come first in a headline, because they explain the others or hurt users. */
const FIRST: readonly Code[] = ['haproxy-down', 'partition', 'alone', 'pool-empty', 'no-requests']
/** These findings are left out, because other findings say the same. */
const REPEATS: readonly Code[] = ['failed-members', 'mass-disappearance', 'other-balancer']
/** These findings name no cause. Most of them are also part of each normal start. */
const VAGUE: readonly Code[] = [
  'not-ready',
  'withdrawn',
  'entering',
  'recovering',
  'not-placed',
  'unclaimed',
  'alone',
  'pool-empty',
  'pool-below-minimum',
  'requests-fail',
]

/** These findings hold even if this node is cut off, or its HAProxy is down. */
const INDEPENDENT: readonly Code[] = [
  'certificate',
  'disk',
  'disk-full',
  'journal',
  'template',
  'config-refused',
  'config-invalid',
  'crashed',
  'crash-loop',
  'quarantined',
  'frozen',
  'wrong-port',
]

/** Findings that have the same phrase. */
export interface Trouble {
  /** For example `web-1 and web-2 are frozen`, and `web-1 and web-2 were frozen`. */
  readonly words: string
  readonly pastWords: string
  readonly isVague: boolean
  /** The first of the findings. */
  readonly finding: Finding
}

/** Groups the findings that need a look. The trouble for the headline is first. */
export function troublesOf(findings: readonly Finding[]): Trouble[] {
  const rankOf = ({ code }: Finding) => (FIRST.includes(code) ? FIRST.indexOf(code) : FIRST.length)
  const wrong = findings.filter(({ severity, code }) => severity === 'wrong' && !REPEATS.includes(code))
  const groups = new Map<string, { readonly first: Finding; readonly names: Set<string> }>()
  for (const finding of wrong.toSorted((a, b) => rankOf(a) - rankOf(b))) {
    const key = phraseOf(finding).join()
    const group = groups.get(key) ?? { first: finding, names: new Set() }
    groups.set(key, group)
    group.names.add(subjectOf(finding))
  }
  return [...groups.values()].map(({ first, names }) => ({
    words: wordsOf(phraseOf(first), [...names].sort(byName), 'present'),
    pastWords: wordsOf(phraseOf(first), [...names].sort(byName), 'past'),
    isVague: VAGUE.includes(first.code),
    finding: first,
  }))
}

/** Picks the one or two troubles that the headline names. */
export function headlineTroubles(troubles: readonly Trouble[], isDown: boolean): Trouble[] {
  if (isDown) return troubles.filter(({ finding }) => finding.code === 'haproxy-down')
  // Failed requests are mostly the effect of another trouble.
  const causes = troubles.filter(({ finding }) => finding.code !== 'requests-fail')
  if (causes.length === 0) return [...troubles]
  // If this node is cut off, the other troubles may not be real.
  return causes.slice(0, causes[0]?.finding.code === 'partition' ? 1 : 2)
}

/** Leaves out the troubles that are only an effect of another one. */
export function withoutEffects(troubles: readonly Trouble[], isDown: boolean): Trouble[] {
  const isBlind = isDown || troubles.some(({ finding }) => isAboutNode(finding))
  return troubles.filter(({ finding: { code, about } }) =>
    isBlind
      ? INDEPENDENT.includes(code) && about.service?.name !== 'haproxy'
      : code !== 'requests-fail',
  )
}

/** True for a start that has not taken long so far. */
export function isStarting({ code, about }: Finding): boolean {
  return code === 'not-ready' && (about.service?.stateAgeMs ?? 0) < START_MS
}

/** Returns the words beside a server's name, such as `keeps crashing`. */
export function noteOf(finding: Finding): string {
  if (finding.code === 'partition') return 'agent not heard'
  const [verb, rest, prefix] = phraseOf(finding)
  const subject = prefix === 'The agent of' ? 'its agent' : ''
  return `${subject} ${verb} ${rest}`.trim()
}

/** Makes the words of a trouble fit into the middle of a sentence. A name keeps its case. */
export function inSentence(words: string): string {
  return words.replace(/^(The|Pools?) /, start => start.toLowerCase())
}

/** Sorts `web-2` before `web-10`. `Intl.Collator` would add 30 ms to the start of each agent. */
export function byName(a: string, b: string): number {
  const padded = (name: string) => name.replace(/\d+/g, digits => digits.padStart(10, '0'))
  return padded(a) < padded(b) ? -1 : Number(a !== b)
}

function phraseOf(finding: Finding): Phrase {
  const { code, about } = finding
  const { service, warning, facts } = about
  if (code === 'partition')
    return facts.cluster.alive <= 1
      ? ['hears', 'no other host']
      : ['is', 'probably cut off from other hosts']
  if (code === 'certificate') {
    const [verb, rest] = CERTIFICATE_PHRASES[warning?.code ?? ''] ?? ['is', 'not renewed']
    return [verb, rest, isOwnCertificate(finding) ? 'The certificate' : 'The certificate for']
  }
  if (code === 'crashed' || code === 'crash-loop' || code === 'quarantined') {
    if (code === 'crash-loop' && (service?.stateAgeMs ?? 0) >= STABLE_MS)
      return ['is', 'up again after many crashes']
    if (service?.failureCode === 'out-of-memory') return ['ran', 'out of memory']
    if (service?.failureCode === 'ready-timeout') return ['does', 'not get ready']
    if (code === 'crashed' && (service?.restarts ?? 0) >= 2) return ['keeps', 'crashing']
  }
  if (isStarting(finding)) return ['is', 'starting']
  return PHRASES[code] ?? ['has', 'a problem']
}

function subjectOf(finding: Finding): string {
  const { name, facts } = finding.about
  if (isAboutNode(finding)) return facts.node
  return isOwnCertificate(finding) ? name.slice(name.lastIndexOf('/') + 1) : name
}

/** These findings also come for each server, but the cause is on this node. */
function isAboutNode({ code }: Finding): boolean {
  return code === 'partition' || code === 'haproxy-down'
}

function wordsOf(
  [verb, rest, prefix]: Phrase,
  names: readonly string[],
  tense: 'present' | 'past',
): string {
  const isPlural = names.length > 1 && (prefix === undefined || prefix === 'Pool')
  const forms: readonly string[] = VERBS[verb]
  const form = forms[(tense === 'past' ? 2 : 0) + Number(isPlural)] ?? verb
  const subject = names.length > 3 ? `${names[0]} and ${names.length - 1} more` : joinNames(names)
  return [prefix === 'Pool' && isPlural ? 'Pools' : prefix, subject, form, rest]
    .filter(Boolean)
    .join(' ')
}
