import type { IncomingMessage } from 'node:http'
import type { RequestKind } from '../kinds.ts'
import type { BadOutcome, Outcome } from '../request-log.ts'

/**
 * The part of `RequestLog` that the HTTP and WebSocket clients use. `LoadGenerator` implements it, and supplies
 * the timestamps.
 */
export interface RequestRecorder {
  start(kind: RequestKind, server?: string, atKill?: boolean): number
  idOf(sequence: number): string
  finish(sequence: number, outcome: Outcome, connection?: string): void
  recordDoubleEcho(sequence: number): void
}

/**
 * Returns the outcome for an error status. A request that got 502 or 504 may have been executed,
 * because a proxy sends those statuses after forwarding the request. A proxy that didn't forward the
 * request sends 503.
 */
export function errorOutcome(status: number, server: string | undefined): BadOutcome {
  return {
    kind: 'bad',
    error: `status ${status}`,
    mayHaveRun: status === 502 || status === 504,
    server,
  }
}

/**
 * Returns true if a connection failed because this process ran out of file descriptors or local ports.
 */
export function isLocalResourceError({ code = '' }: { readonly code?: string }): boolean {
  return ['EMFILE', 'ENFILE', 'EADDRNOTAVAIL'].includes(code)
}

/** Returns the value of a response header, or undefined if the header is missing. */
export function getHeader(
  { headers }: Pick<IncomingMessage, 'headers'>,
  name: string,
): string | undefined {
  const value = headers[name]
  return typeof value === 'string' ? value : undefined
}
