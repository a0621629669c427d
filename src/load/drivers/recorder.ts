import type { IncomingMessage } from 'node:http'
import type { Kind } from '../kinds.ts'
import type { BadOutcome, Outcome } from '../request-log.ts'

/** The part of `RequestLog` that the clients use. `Load` implements it and adds the times. */
export interface RequestRecorder {
  start(kind: Kind, server?: string, atKill?: boolean): number
  idOf(sequence: number): string
  finish(sequence: number, outcome: Outcome, connection?: string): void
  recordDoubleEcho(sequence: number): void
}

/**
 * A proxy answers 502 and 504 if it had already forwarded the request, and 503 if it had not.
 */
export function errorOutcome(status: number, server: string | undefined): BadOutcome {
  return {
    kind: 'bad',
    error: `status ${status}`,
    mayHaveRun: status === 502 || status === 504,
    server,
  }
}

/** True if a connection has failed because this process has no file descriptor or no port left. */
export function isOwnLimit({ code = '' }: { readonly code?: string }): boolean {
  return ['EMFILE', 'ENFILE', 'EADDRNOTAVAIL'].includes(code)
}

/** Returns a header of a response. Undefined if it is missing. */
export function headerOf({ headers }: IncomingMessage, name: string): string | undefined {
  const value = headers[name]
  return typeof value === 'string' ? value : undefined
}
