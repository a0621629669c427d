/** Words about failed requests, and about what the figures of traffic lack. */
import { formatAge } from '../base/index.ts'
import { joinNames } from '../base/index.ts'

const FAILURES = {
  'server-error': 'the server answered with an error',
  'no-server': 'no server was in traffic',
  'no-connection': 'the server took no connection',
  busy: 'all servers were busy for too long',
  'timed-out': 'the server did not answer in time',
  closed: 'the server closed the connection without an answer',
  'invalid-answer': 'the answer was not valid HTTP',
  'broken-off': 'the server broke off its answer',
  'call-failed': 'the gRPC call ended with an error of the server',
  'given-up': 'the client gave up waiting',
  other: 'HAProxy ended the request; muster logs access has the cause',
} as const

export type FailureCode = keyof typeof FAILURES
export const FAILURE_CODES = Object.keys(FAILURES) as FailureCode[]

export function failureText(code: FailureCode): string {
  return FAILURES[code]
}

const ABSENCES = {
  'too-many': 'is not asked, because the ring has more than 16 other balancers',
  silent: 'does not answer',
  left: 'has left the ring',
  'no-key': 'cannot be asked without a ring key (cluster.encrypt)',
  invalid: 'has sent figures that cannot be read',
  unmeasured: 'has no figures from its HAProxy',
} as const

/** The reason why the traffic of a balancer is not in the figures. */
export type Absence = keyof typeof ABSENCES

export function absenceText(absence: Absence): string {
  return ABSENCES[absence]
}

/** Something that the figures of some balancers lack. */
export type FigureLack = 'log-off' | 'log-unknown' | 'sampled' | 'unsaved'

export function lackText(lack: FigureLack, balancers: readonly string[]): string {
  const names = joinNames(balancers)
  return {
    'log-off': `There are no answer times and no paths from ${names}, because balancer.access_log is false.`,
    'log-unknown': `There are no answer times and no paths from ${names}, because the template does not write Muster's access log. docs/logs.md has the lines for it.`,
    sampled: `Answer times and paths on ${names} come from a sample, because the agent could not read all of the access log. The numbers of all requests and of all failures are exact.`,
    unsaved: `The figures cannot be saved on ${names}, so new ones are lost. Is the disk full?`,
  }[lack]
}

export function gapText(balancer: string, gapMs: number): string {
  return `For ${formatAge(gapMs)} of this time, ${balancer} has counted nothing, because its agent or HAProxy did not run.`
}
