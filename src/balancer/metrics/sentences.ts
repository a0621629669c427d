/** Says in a few words why a request has failed, and why the counts of a balancer are missing. */

const FAILURES = {
  'server-error': 'the server answered with an error',
  refused: 'HAProxy was nearly full, and refused the connection',
  limited: 'there was no room, and its address or its pool had its share',
  'no-route': 'no route fits the request',
  'no-server': 'no server was in traffic',
  'no-connection': 'the server took no connection',
  busy: 'all servers were busy for too long',
  'timed-out': 'the server did not answer in time',
  closed: 'the server closed the connection without a response',
  'invalid-response': 'the response was not valid HTTP',
  'broken-off': 'the server broke off its response',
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
  'too-many': 'is not asked, because the cluster has more than 16 other balancers',
  silent: 'does not answer',
  left: 'has left the cluster',
  'no-key': 'cannot be asked without a cluster key (cluster.encrypt)',
  invalid: 'has sent metrics that cannot be read',
  unmeasured: 'has no metrics from its HAProxy',
} as const

/** The reason why the traffic of a balancer is not in the metrics. */
export type Absence = keyof typeof ABSENCES

export function absenceText(absence: Absence): string {
  return ABSENCES[absence]
}
