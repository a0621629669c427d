/** Interprets the lines of HAProxy's access log. Pure. */
import { type AccessLine, parseAccessLine } from './file/access-log.ts'
import { poolOf } from '../pool/index.ts'
import type { Reconciler } from './apply/reconciler.ts'

/** A request in the access log. */
export interface AccessRecord extends Omit<AccessLine, 'backend' | 'address' | 'server' | 'isUpload'> {
  readonly pool: string
  /** The name of the server's member, or its address if the member is not known any more. */
  readonly server: string | undefined
  /** The server's `ip:port`. */
  readonly address?: string | undefined
  /**
   * True if this request may be what crashes the servers. HAProxy was allowed to retry it, and even on
   * the last attempt the server closed the connection without a response.
   */
  readonly isSuspect: boolean
  /** True for an upload that got a 504. HAProxy 2.6 cannot tell whether its client or its server was silent. */
  readonly isStalledUpload: boolean
  /** True for any other 504 of `muster_watch`. HAProxy's counters of the server lack such a timeout. */
  readonly isUncountedTimeout: boolean
}

/**
 * Maps the status of a response from the Lua action `muster_watch` to HAProxy's termination state for the
 * same failure. `SH`: the server closed the connection. `sH`: the server timed out.
 */
const WATCH_ENDINGS: Readonly<Record<number, string>> = { 502: 'SH', 504: 'sH' }

/** A response that has run for this long is a stream, and no early response. */
const STREAM_MS_MIN = 1_000

/** @returns undefined if the line is not from the access log */
export function accessRecordOf(
  line: string,
  { decisions, layout }: Pick<Reconciler, 'decisions' | 'layout'>,
): AccessRecord | undefined {
  const found = parseAccessLine(line)
  if (found === undefined) return undefined
  const { backend, server, address, isUpload, ...request } = found
  const pool = poolOf(backend)
  const member =
    decisions.table.get(pool, address)?.wanted.name ??
    layout.memberInSlot(`${pool}/${server}`, address) ??
    (layout.usesSlots ? address : server)
  const hasServer = server !== '<NOSRV>' && server !== 'muster_queue'
  const isRetried = layout.config.pools[pool]?.retries.attempts !== 0
  // `muster_watch` has answered for a server that closed the connection, or was too slow.
  const isWatched = hasServer && request.ending === 'LH'
  const loggedEnding = isEarlyResponse(found) ? '--' : request.ending
  const ending = (isWatched ? WATCH_ENDINGS[request.status] : undefined) ?? loggedEnding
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
    address: hasServer ? (decisions.endpointsOf(`${backend}/${server}`)?.[0] ?? address) : undefined,
  }
}

/**
 * A server may answer an upload that it has not read, and close the connection (RFC 9112, section 9.6).
 * HAProxy then logs the same as for a response that breaks off. Such a request counts by its status alone.
 */
function isEarlyResponse({ isUpload, ending, status, bodyMs = 0 }: AccessLine): boolean {
  const isStream = status < 300 && bodyMs >= STREAM_MS_MIN
  return isUpload === true && ending === 'SD' && status >= 200 && !isStream
}
