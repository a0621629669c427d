/** Diagnoses of a server that fails HAProxy's checks, or the agent's own probe. */
import { ifKnown, quoteLine, say } from '../../../messages/index.ts'
import type { Case } from '../cases.ts'
import {
  type Advice,
  type Diagnosis,
  type Headline,
  nameAndTraffic,
  NO_ANSWER,
  whyCommand,
} from './diagnosis.ts'

interface CheckDiagnosis extends Diagnosis {
  /** Says how the check fails. Sentences of other diagnoses contain this part, too. */
  readonly failure: (about: Case) => string
}

const FAILS_CHECKS: Headline = {
  present: ['fails the health check', 'fail the health check'],
  past: 'failed the health check',
}

export const CHECK_DIAGNOSES = {
  'check-status': checkDiagnosis({
    failure: about =>
      say`${request(about)} answered ${answer(about)}${howOften(about)}${ifKnown`; last body ${quoteLine(about.server?.probe?.body)}`}`,
    headline: FAILS_CHECKS,
    cause: about =>
      say`The health check of ${about.name} answered ${answer(about)}${ifKnown`: ${quoteLine(about.server?.probe?.body)}`}`,
    advice: about => ['Repair the application, or correct the path of the check.', whyCommand(about)],
  }),
  'refused-connection': checkDiagnosis({
    failure: about =>
      say`nothing listens on ${about.server?.address}: connection refused${howOften(about)}${loopbackHint(about)}`,
    headline: {
      present: ['does not take connections', 'do not take connections'],
      past: 'did not take connections',
    },
    cause: ({ server }) => say`Nothing listens on ${server?.address}`,
  }),
  timeout: checkDiagnosis({
    failure: about =>
      say`${request(about)} was not answered within the check's timeout${howOften(about)}: the process is frozen or overloaded, or its host is`,
    headline: NO_ANSWER,
    cause: ({ name }) => say`The health check of ${name} gets no answer in time`,
  }),
  unreachable: checkDiagnosis({
    failure: about =>
      say`no connection to ${about.server?.address}${haproxyWords(about)}${howOften(about)}; its host may be off or disconnected, or packets are dropped on the way`,
    headline: NO_ANSWER,
    cause: about => say`HAProxy gets no connection to ${about.server?.address}${haproxyWords(about)}`,
    advice: checkTheHost,
  }),
  'check-tls': checkDiagnosis({
    failure: about => say`TLS fails${haproxyWords(about)}${howOften(about)}`,
    headline: FAILS_CHECKS,
  }),
  'check-answer': checkDiagnosis({
    failure: about => {
      const { server, facts } = about
      const expected = facts.pools.find(({ name }) => name === server?.pool)?.expects
      if (expected)
        return say`${server?.address} does not give the answer that the check expects (${expected})${howOften(about)}`
      if (server?.check?.words) return say`HAProxy reports${haproxyWords(about)}${howOften(about)}`
      return say`${request(about)}: ${server?.probe?.problem ?? server?.check?.status}`
    },
    headline: FAILS_CHECKS,
  }),
  'check-socket': checkDiagnosis({
    failure: about => say`HAProxy cannot make a connection${haproxyWords(about)}${howOften(about)}`,
    headline: FAILS_CHECKS,
  }),
}
type CheckCode = keyof typeof CHECK_DIAGNOSES

/** Codes for HAProxy's `check_status`. Other failures get the code `check-answer`. */
const CHECK_CODES: ReadonlyMap<string, CheckCode> = new Map([
  ['L4CON', 'refused-connection'],
  ['L4TOUT', 'unreachable'],
  ['L6RSP', 'check-tls'],
  ['L6TOUT', 'timeout'],
  ['L7STS', 'check-status'],
  ['L7TOUT', 'timeout'],
  ['PROCTOUT', 'timeout'],
  ['SOCKERR', 'check-socket'],
])
/** HAProxy has these words if it knows no better ones, such as `Connection refused`. */
const PLAIN_WORDS: ReadonlyMap<string, string> = new Map([
  ['Layer4 timeout', 'the attempt to connect got no answer'],
  ['Layer4 connection problem', 'the connection failed'],
  ['Layer6 timeout', 'the TLS handshake got no answer'],
  ['Layer6 invalid response', 'the answer is not TLS'],
  ['Layer7 timeout', 'the answer came too late'],
  ['Layer7 invalid response', 'the answer is not what the check expects'],
  ['Layer7 wrong status', 'the answer has a wrong status'],
])
/** Values of `check_status` for a check that has passed, or that has no result yet. */
const NOT_FAILED = /^$|^UNK$|^INI$|OKC?$/

/** Returns why HAProxy's checks fail, or else why the agent's own probe failed. */
export function failedCheckCode({ server, facts }: Case): CheckCode | undefined {
  const { check, probe } = server ?? {}
  if (check !== undefined && !NOT_FAILED.test(check.status)) {
    const code = CHECK_CODES.get(check.status) ?? 'check-answer'
    const pool = facts.pools.find(
      ({ name, balancer }) => name === server?.pool && balancer === server.balancer,
    )
    // If the check expects a certain answer, a wrong answer also ends in a timeout.
    if (code === 'timeout' && pool?.expects !== undefined) return 'check-answer'
    // `L4CON` is a refused connection, or another error such as "no route to host".
    const hasOtherError = check.words !== '' && !/refused/i.test(check.words)
    return code === 'refused-connection' && hasOtherError ? 'unreachable' : code
  }
  if (probe?.problem === undefined) return undefined
  if (probe.code !== undefined) return 'check-status'
  if (probe.failure === 'refused') return 'refused-connection'
  return probe.failure === 'late' ? 'timeout' : 'check-answer'
}

/** Says how the server's check fails. Undefined if it does not fail. */
export function checkFailure(about: Case): string | undefined {
  const code = failedCheckCode(about)
  return code && CHECK_DIAGNOSES[code].failure(about)
}

/** The advice for a host that does not answer at all. */
export function checkTheHost(about: Case): Advice {
  return [say`Check that the host of ${about.name} is on, and its network.`, whyCommand(about)]
}

function checkDiagnosis(row: Omit<CheckDiagnosis, 'severity' | 'sentence'>): CheckDiagnosis {
  const sentence = (about: Case) => say`${nameAndTraffic(about)}: ${row.failure(about)}`
  return { severity: 'wrong', sentence, ...row }
}

function request({ server }: Case): string {
  return server?.probe?.request ?? 'the check'
}

function answer({ server }: Case): string | number {
  return server?.probe?.code || server?.check?.code || 'with an error'
}

function haproxyWords({ server }: Case): string {
  const words = server?.check?.words
  return ifKnown`: ${PLAIN_WORDS.get(words ?? '') ?? words}`
}

/** The service answers the agent of its own host, and refuses that of the balancer. */
function loopbackHint({ server, service }: Case): string {
  const answersAtHome = service?.probe !== undefined && service.probe.problem === undefined
  return answersAtHome && server?.probe?.failure === 'refused'
    ? '; it answers only on its own host, so let it listen on 0.0.0.0'
    : ''
}

function howOften({ server }: Case): string {
  const failed = server?.check?.failed ?? 0
  return failed > 1 ? `, ${failed} checks failed` : ''
}
