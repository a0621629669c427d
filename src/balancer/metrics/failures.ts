/**
 * Groups similar failed requests. All sizes and counts are limited, because clients can request any
 * path.
 */
import * as z from 'zod'
import { ipToBytes, stripIpv4MappedPrefix } from '../../base/tools/index.ts'
import type { AccessRecord } from '../haproxy/index.ts'
import { FAILURE_CODES, type FailureCode } from './sentences.ts'

/** A group of similar failed requests in one pool. */
export interface RequestFailure {
  readonly code: FailureCode
  /** The HTTP status, or undefined if the client didn't receive one. */
  readonly status?: number | undefined
  readonly method: string
  readonly path: string
  readonly server?: string | undefined
  readonly count: number
  /** The wall clock time of the last of these requests. */
  readonly lastMs: number
}

/**
 * A client that disconnects after waiting at least this long is considered to have given up. An earlier
 * disconnect usually has another cause, such as the user clicking another link.
 */
const GAVE_UP_MS_MIN = 1_000
const PATH_LENGTH_MAX = 80
const METHODS = ['GET', 'HEAD', 'POST', 'PUT', 'PATCH', 'DELETE', 'OPTIONS']
/**
 * The wildcard that replaces a path segment, or a method or path that is too rare to list separately.
 */
export const ANY = '*'
/**
 * Matches a path segment that may be an ID or a secret: a number, a long word with a digit, a very long
 * word, or an email address.
 */
const ID_OR_SECRET = /^\d+$|^(?=.*\d).{12,}$|^[^.-]{24,}|@|%40/
const UNSAFE_CHARACTERS = /[^\w/.%~:,=+*-]/g

/** Maps HAProxy's termination states to failure codes. */
const CODE_BY_TERMINATION_STATE: Readonly<Record<string, FailureCode>> = {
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
 * The gRPC statuses that indicate a server fault, like 5xx in HTTP: UNKNOWN, INTERNAL, UNAVAILABLE and
 * DATA_LOSS. Unlike OpenTelemetry, Muster excludes UNIMPLEMENTED and DEADLINE_EXCEEDED, because a
 * client can cause them by its choice of method and deadline.
 */
export const GRPC_FAULTS = [2, 13, 14, 15]

const SERVER_LENGTH_MAX = 256
export const wholeNumber = z.int().min(0)
export const sanitizedString = z
  .string()
  .refine(text => text.length <= PATH_LENGTH_MAX && text.search(UNSAFE_CHARACTERS) < 0)

/** Serializes a failure as an array of its values, which takes a third of the space of an object. */
export function serializeFailure({
  code,
  status,
  method,
  path,
  server,
  count,
  lastMs,
}: RequestFailure) {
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

/** Parses the output of `serializeFailure`. */
export const FailureJson = z
  .tuple([
    z.enum(FAILURE_CODES),
    wholeNumber.nullable(),
    sanitizedString,
    sanitizedString,
    z.string().max(SERVER_LENGTH_MAX).nullable(),
    wholeNumber,
    wholeNumber,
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

/**
 * Returns true if the client gave up waiting before any response arrived. HAProxy logs such a request
 * with status 400 or without a status.
 */
export function isAbandoned({ ending, status, durationMs }: AccessRecord): boolean {
  return /^C[QCH]$/.test(ending) && (status === 400 || status < 0) && durationMs >= GAVE_UP_MS_MIN
}

/**
 * Returns true if one of Muster's default limits refused the request, or delayed it until the client
 * gave up.
 */
export function hasHitDefaultLimit({ isLimited, ending, durationMs }: AccessRecord): boolean {
  return isLimited === true && (ending === 'PR' || durationMs >= GAVE_UP_MS_MIN)
}

/**
 * Returns true if the client disconnected before any response arrived, and HAProxy counted a 400 that
 * was never delivered.
 */
export function isUnsent400({ ending, status }: AccessRecord): boolean {
  return /^C[RQCH]$/.test(ending) && status === 400
}

/**
 * Returns true if the server closed the connection in the middle of a request or response, without the
 * request being logged as a 5xx.
 */
export function isAbortedByServer({ ending, status }: AccessRecord): boolean {
  return ending === 'SD' && status !== 101 && status < 500
}

/**
 * Returns true if one of the operator's `deny` or `tarpit` rules responded with a 5xx. `PR` with status
 * 500 doesn't count, because HAProxy also logs that when it fails to rewrite a header.
 */
export function isDeniedWith5xx({ ending, status }: AccessRecord): boolean {
  return (ending === 'PT' && status >= 500) || (ending === 'PR' && status > 500)
}

/**
 * Returns true if a gRPC call failed because of a server fault. HAProxy counts such a call as a
 * success, because its HTTP status is 200.
 */
export function isFailedGrpcCall({ status, grpcStatus }: AccessRecord): boolean {
  return status === 200 && GRPC_FAULTS.includes(grpcStatus ?? 0)
}

/**
 * Converts an access log record to a `RequestFailure`.
 * @param count The number of real requests that this record stands for.
 * @returns undefined if the request didn't fail.
 */
export function toRequestFailure(request: AccessRecord, count = 1): RequestFailure | undefined {
  const code = classifyFailure(request)
  if (code === undefined) return undefined
  const { status, server, atMs } = request
  return {
    code,
    status: status < 100 || code === 'given-up' ? undefined : status,
    ...redactRequest(request),
    server,
    count,
    lastMs: atMs,
  }
}

/**
 * Returns a key that identifies the client at an IP address. IPv6 addresses are grouped by /48, because
 * one client can have a network of that size.
 */
export function toClientKey(client: string): string {
  return ipToBytes(stripIpv4MappedPrefix(client))?.slice(0, 6).join('.') ?? ''
}

/** Returns a request's method and path, with the parts that may be secret removed. */
export function redactRequest({ method, path }: AccessRecord): Pick<RequestFailure, 'method' | 'path'> {
  return { method: METHODS.includes(method) ? method : ANY, path: redactPath(path) }
}

/**
 * Merges similar failures, and sorts the groups with the most frequent first. If there are more than
 * `countMax` groups, the method and path of the rare groups are replaced with `*` and those groups are
 * merged again. This way, a flood of different paths can't push a status or a server out of the list.
 */
export function mergeFailures(failures: readonly RequestFailure[], countMax: number): RequestFailure[] {
  const merged = mergeSimilarFailures(failures)
  if (merged.length <= countMax) return merged
  const named = merged.filter(({ path }) => path !== ANY).slice(0, Math.floor(countMax * 0.75))
  const isNamed = new Set(named)
  const rare = merged.flatMap(failure =>
    isNamed.has(failure) ? [] : { ...failure, method: ANY, path: ANY },
  )
  return mergeSimilarFailures([
    ...named,
    ...mergeSimilarFailures(rare).slice(0, countMax - named.length),
  ])
}

function mergeSimilarFailures(failures: readonly RequestFailure[]): RequestFailure[] {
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

function classifyFailure(request: AccessRecord): FailureCode | undefined {
  const { status, ending, server } = request
  if (hasHitDefaultLimit(request)) return 'limited'
  if (isFailedGrpcCall(request)) return 'call-failed'
  if (isAbandoned(request)) return 'given-up'
  const isCutShort = ending === 'SD' ? status !== 101 : status < 0 && /^[SsPRI][QCH]$/.test(ending)
  if ((status < 500 && !isCutShort) || isDeniedWith5xx(request)) return undefined
  if (server === undefined && status === 503 && ending !== 'sQ') return 'no-server'
  return (
    (server === undefined && ending === '--' ? undefined : CODE_BY_TERMINATION_STATE[ending]) ?? 'other'
  )
}

/**
 * Returns the path without its query, and with `*` in place of each segment that looks like an ID or a
 * secret. This hides tokens, such as those in password reset links, and makes `/orders/17` and
 * `/orders/18` count as the same path.
 */
function redactPath(path: string): string {
  const [withoutParameters = ''] = path.slice(0, 4 * PATH_LENGTH_MAX).split(/[?#;]/)
  const parts = withoutParameters.split('/').map(part => (ID_OR_SECRET.test(part) ? ANY : part))
  return parts.join('/').replace(UNSAFE_CHARACTERS, '_').slice(0, PATH_LENGTH_MAX) || ANY
}
