/** Interprets the lines of HAProxy's access log. This file does no I/O. */
import { type AccessLine, parseAccessLine } from './file/access-log.ts'
import { poolOf } from '../pool/index.ts'
import type { Reconciler } from './apply/reconciler.ts'

/** A request in the access log. */
export interface AccessRecord extends Omit<AccessLine, 'backend' | 'address' | 'server' | 'isUpload'> {
  readonly pool: string
  /** The name of the server's member, or the server's address if the member is no longer known. */
  readonly server: string | undefined
  /** The server's `ip:port`. */
  readonly address?: string | undefined
  /**
   * True if this request may be what is crashing the servers: HAProxy was allowed to retry it, and even
   * on the last attempt the server closed the connection without responding.
   */
  readonly isSuspect: boolean
  /**
   * True for an upload that got a 504 response. HAProxy 2.6 cannot tell whether it was the client or
   * the server that stalled.
   */
  readonly isStalledUpload: boolean
  /**
   * True if the Lua action `muster_watch` responded with 504 to a request that isn't an upload.
   * HAProxy's counters for the server don't include such a timeout.
   */
  readonly isUncountedTimeout: boolean
}

/**
 * Maps the status of a response from the Lua action `muster_watch` to HAProxy's termination state for
 * the same failure. `SH` means that the server closed the connection, and `sH` that the server timed
 * out.
 */
const WATCH_TERMINATION_STATES: Readonly<Record<number, string>> = { 502: 'SH', 504: 'sH' }

/**
 * Distinguishes a streamed response from an early response, which a server sends before it has read the
 * whole upload. A successful response counts as a stream if its body took at least this long to arrive.
 */
const STREAM_MS_MIN = 1_000

/**
 * Parses a line of HAProxy's access log, and resolves its backend and server to a pool and a member.
 * @returns Undefined if the line is not from the access log.
 */
export function parseAccessRecord(
  line: string,
  { decisions, layout }: Pick<Reconciler, 'decisions' | 'layout'>,
): AccessRecord | undefined {
  const found = parseAccessLine(line)
  if (found === undefined) return undefined
  const { backend, server, address, isUpload, ...request } = found
  const pool = poolOf(backend)
  const member =
    decisions.table.get(pool, address)?.wanted.name ??
    layout.findMemberInSlot(`${pool}/${server}`, address) ??
    (layout.usesSlots ? address : server)
  const hasServer = server !== '<NOSRV>' && server !== 'muster_queue'
  const isRetried = layout.config.pools[pool]?.retries.attempts !== 0
  // The termination state `LH` means that `muster_watch` responded in place of a server that closed the
  // connection or was too slow.
  const isWatched = hasServer && request.ending === 'LH'
  const loggedEnding = isEarlyResponse(found) ? '--' : request.ending
  const ending = (isWatched ? WATCH_TERMINATION_STATES[request.status] : undefined) ?? loggedEnding
  const isSuspect = isWatched && ending === 'SH' && backend === pool && isRetried
  const isWatchedTimeout = isWatched && ending === 'sH'
  return {
    pool,
    ...request,
    ending,
    isSuspect,
    isStalledUpload: isWatchedTimeout && isUpload === true,
    isUncountedTimeout: isWatchedTimeout && isUpload !== true,
    server: hasServer ? member : undefined,
    address: hasServer
      ? (decisions.findAnnouncedEndpoints(`${backend}/${server}`)?.[0] ?? address)
      : undefined,
  }
}

/**
 * Returns true if the server responded to an upload without reading all of it and then closed the
 * connection, which RFC 9112, section 9.6 allows. HAProxy logs this like an interrupted response, but
 * such a request is judged only by its status code.
 */
function isEarlyResponse({ isUpload, ending, status, bodyMs = 0 }: AccessLine): boolean {
  const isStream = status < 300 && bodyMs >= STREAM_MS_MIN
  return isUpload === true && ending === 'SD' && status >= 200 && !isStream
}
