/** Short explanations of why a request failed, and of why a load balancer's counts are missing. */

const FAILURES = {
  'server-error': 'the server answered with an error',
  refused: 'HAProxy was near its connection limit and refused the connection',
  limited: 'the client or pool had used up its share of the capacity during an overload',
  'no-route': 'no route matches the request',
  'no-server': 'no server was in rotation',
  'no-connection': 'the server did not accept the connection',
  busy: 'all servers were busy for too long',
  'timed-out': 'the server did not answer in time',
  closed: 'the server closed the connection without a response',
  'invalid-response': 'the response was not valid HTTP',
  'broken-off': 'the server aborted its response',
  'call-failed': 'the gRPC call ended with a server error',
  'given-up': 'the client gave up waiting',
  other: 'HAProxy aborted the request; muster logs access shows why',
} as const

export type FailureCode = keyof typeof FAILURES

export const FAILURE_CODES = Object.keys(FAILURES) as FailureCode[]

export function failureText(code: FailureCode): string {
  return FAILURES[code]
}

const ABSENCES = {
  'too-many': 'was not queried, because the cluster has more than 16 other load balancers',
  silent: 'does not answer',
  left: 'has left the cluster',
  'no-key': 'cannot be queried without a cluster key (cluster.encrypt)',
  invalid: 'sent unreadable metrics',
  unmeasured: 'has no metrics from its HAProxy',
} as const

/** The reason why a load balancer's traffic is missing from the metrics. */
export type MissingTrafficReason = keyof typeof ABSENCES

export function missingTrafficText(absence: MissingTrafficReason): string {
  return ABSENCES[absence]
}
