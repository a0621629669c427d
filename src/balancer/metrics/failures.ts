/**
 * Groups failed requests that are alike. Visitors can send any path, so all sizes and counts have
 * limits.
 */
import * as z from 'zod'
import { ipToBytes, unmappedIp } from '../../base/tools/index.ts'
import type { AccessRecord } from '../haproxy/index.ts'
import { FAILURE_CODES, type FailureCode } from './sentences.ts'

/** Failed requests of one pool that are alike. */
export interface RequestFailure {
  readonly code: FailureCode
  /** The HTTP status. Undefined if the client has received no status. */
  readonly status?: number | undefined
  readonly method: string
  readonly path: string
  readonly server?: string | undefined
  readonly count: number
  /** The wall clock time of the last of these requests. */
  readonly lastMs: number
}

/**
 * A client that disconnects after waiting this long counts as having given up. A client that disconnects
 * sooner has, for example, clicked on another link.
 */
const GAVE_UP_MS_MIN = 1_000
const PATH_LENGTH_MAX = 80
const METHODS = ['GET', 'HEAD', 'POST', 'PUT', 'PATCH', 'DELETE', 'OPTIONS']
/** The wildcard that replaces a segment of a path, or a method or path that is too rare to be listed. */
export const ANY = '*'
/**
 * Matches a path segment that may be an ID or a secret: a number, a long word with a digit, a very long
 * word, or a mail address.
 */
const ID_OR_SECRET = /^\d+$|^(?=.*\d).{12,}$|^[^.-]{24,}|@|%40/
const ODD_CHARACTERS = /[^\w/.%~:,=+*-]/g

/** Maps HAProxy's termination state to the code of a failure. */
const CODES: Readonly<Record<string, FailureCode>> = {
  '--': 'server-error',
  SC: 'no-connection',
  sC: 'no-connection',
  sQ: 'busy',
  sH: 'timed-out',
  SH: 'closed',
  PH: 'invalid-response',
  SD: 'broken-off',
}

/**
 * The gRPC statuses that mean a fault of the server, as 5xx does: UNKNOWN, INTERNAL, UNAVAILABLE and
 * DATA_LOSS. Unlike OpenTelemetry, Muster leaves out UNIMPLEMENTED and DEADLINE_EXCEEDED. A client can
 * cause those two, because it chooses the method and the deadline.
 */
export const GRPC_FAULTS = [2, 13, 14, 15]

const SERVER_LENGTH_MAX = 256
export const whole = z.int().min(0)
export const shown = z
  .string()
  .refine(text => text.length <= PATH_LENGTH_MAX && text.search(ODD_CHARACTERS) < 0)

/** Writes a failure as a list of its values, which is a third as long as an object. */
export function failureJson({ code, status, method, path, server, count, lastMs }: RequestFailure) {
  return [
    code,
    status ?? null,
    method,
    path,
    server?.slice(0, SERVER_LENGTH_MAX) ?? null,
    Math.floor(count),
    lastMs,
  ]
}

/** Reads the result of `failureJson`. */
export const FailureJson = z
  .tuple([
    z.enum(FAILURE_CODES),
    whole.nullable(),
    shown,
    shown,
    z.string().max(SERVER_LENGTH_MAX).nullable(),
    whole,
    whole,
  ])
  .transform(
    ([code, status, method, path, server, count, lastMs]): RequestFailure => ({
      code,
      status: status ?? undefined,
      method,
      path,
      server: server ?? undefined,
      count,
      lastMs,
    }),
  )

/** Tells whether the client has given up before any response came. HAProxy logs 400 or no status for that. */
export function isAbandoned({ ending, status, durationMs }: AccessRecord): boolean {
  return /^C[QCH]$/.test(ending) && (status === 400 || status < 0) && durationMs >= GAVE_UP_MS_MIN
}

/** True if a default limit has refused the request, or has let it wait until its client gave up. */
export function isOverLimit({ isLimited, ending, durationMs }: AccessRecord): boolean {
  return isLimited === true && (ending === 'PR' || durationMs >= GAVE_UP_MS_MIN)
}

/** True if the client has left before any response came. HAProxy counts a 400 for it, which nobody got. */
export function isUnsent400({ ending, status }: AccessRecord): boolean {
  return /^C[RQCH]$/.test(ending) && status === 400
}

/** True if the server has closed the connection in the middle of a request or a response, and no 5xx says so. */
export function isBrokenOff({ ending, status }: AccessRecord): boolean {
  return ending === 'SD' && status !== 101 && status < 500
}

/** True if the operator's `deny` or `tarpit` has answered with a 5xx. A header that HAProxy cannot rewrite gives `PR` with 500. */
export function isDenied({ ending, status }: AccessRecord): boolean {
  return (ending === 'PT' && status >= 500) || (ending === 'PR' && status > 500)
}

/** True if a gRPC call has failed by the server's fault. HAProxy counts such a call as a success. */
export function isFailedCall({ status, grpcStatus }: AccessRecord): boolean {
  return status === 200 && GRPC_FAULTS.includes(grpcStatus ?? 0)
}

/**
 * Converts a record of the access log to a `RequestFailure`.
 * @param count the number of real requests that this record represents
 * @returns undefined if the request has not failed
 */
export function failureOf(request: AccessRecord, count = 1): RequestFailure | undefined {
  const code = codeOf(request)
  if (code === undefined) return undefined
  const { status, server, atMs } = request
  return {
    code,
    status: status < 100 || code === 'given-up' ? undefined : status,
    ...shownRequest(request),
    server,
    count,
    lastMs: atMs,
  }
}

/** Returns a key for the visitor at an address. An IPv6 visitor can have a whole /48 network. */
export function visitorOf(client: string): string {
  return ipToBytes(unmappedIp(client))?.slice(0, 6).join('.') ?? ''
}

/** Returns the method and the path without the parts that may be secret. */
export function shownRequest({ method, path }: AccessRecord): Pick<RequestFailure, 'method' | 'path'> {
  return { method: METHODS.includes(method) ? method : ANY, path: shownPath(path) }
}

/**
 * Adds up failures that are alike, and sorts them with the most frequent first. If there are more than
 * `countMax` groups, the rare groups get `*` as method and path, and are merged again. So a flood of
 * different paths cannot push a status or a server out of the list.
 */
export function mergeFailures(failures: readonly RequestFailure[], countMax: number): RequestFailure[] {
  const merged = addAlike(failures)
  if (merged.length <= countMax) return merged
  const named = merged.filter(({ path }) => path !== ANY).slice(0, Math.floor(countMax * 0.75))
  const isNamed = new Set(named)
  const rare = merged.flatMap(failure =>
    isNamed.has(failure) ? [] : { ...failure, method: ANY, path: ANY },
  )
  return addAlike([...named, ...addAlike(rare).slice(0, countMax - named.length)])
}

function addAlike(failures: readonly RequestFailure[]): RequestFailure[] {
  const alike = new Map<string, RequestFailure>()
  for (const failure of failures) {
    const key = `${failure.code} ${failure.status} ${failure.method} ${failure.path} ${failure.server}`
    const { count = 0, lastMs = 0 } = alike.get(key) ?? {}
    alike.set(key, {
      ...failure,
      count: count + failure.count,
      lastMs: Math.max(lastMs, failure.lastMs),
    })
  }
  return [...alike.values()].sort((a, b) => b.count - a.count)
}

function codeOf(request: AccessRecord): FailureCode | undefined {
  const { status, ending, server } = request
  if (isOverLimit(request)) return 'limited'
  if (isFailedCall(request)) return 'call-failed'
  if (isAbandoned(request)) return 'given-up'
  const isCutShort = ending === 'SD' ? status !== 101 : status < 0 && /^[SsPRI][QCH]$/.test(ending)
  if ((status < 500 && !isCutShort) || isDenied(request)) return undefined
  if (server === undefined && status === 503 && ending !== 'sQ') return 'no-server'
  return (server === undefined && ending === '--' ? undefined : CODES[ending]) ?? 'other'
}

/**
 * Returns the path without its query, and with `*` for each segment that looks like an ID or a secret. A
 * path can contain a token, for example to reset a password. Also, `/orders/17` and `/orders/18` should
 * count as one path.
 */
function shownPath(path: string): string {
  const [withoutParameters = ''] = path.slice(0, 4 * PATH_LENGTH_MAX).split(/[?#;]/)
  const parts = withoutParameters.split('/').map(part => (ID_OR_SECRET.test(part) ? ANY : part))
  return parts.join('/').replace(ODD_CHARACTERS, '_').slice(0, PATH_LENGTH_MAX) || ANY
}
