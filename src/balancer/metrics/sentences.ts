/** Says in a few words why a request has failed. */

const FAILURES = {
  'server-error': 'the server answered with an error',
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
