import { sumOf } from '../../../base/tools/index.ts'
import type { AccessRecord } from '../../../balancer/haproxy/index.ts'
import { isAbandoned, isFailedGrpcCall, hasHitDefaultLimit } from '../../../balancer/metrics/index.ts'
import { RECENT_MS } from '../alerts/cases.ts'
import type { RequestCause } from '../alerts/request-alert.ts'

const KEPT_MAX = 200
/**
 * The maximum length of a request's method and path in a message. Paths are untrusted, so `formatRequest`
 * truncates them and replaces characters that are special to a shell.
 */
const PATH_LENGTH_MAX = 80

/**
 * Remembers the requests that ended prematurely in the last ten minutes, and why, so that messages can
 * name these requests.
 */
export class RequestCauses {
  /** The remembered requests, oldest first. */
  #requests: readonly (AccessRecord & Pick<RequestCause, 'code'>)[] = []

  /**
   * For each sample, the number of requests that HAProxy could not parse. Such requests have no pool
   * and no path.
   */
  #unread: readonly { readonly atMs: number; readonly count: number }[] = []

  /** The requests that were refused because of `client_limits`. */
  #refused: readonly AccessRecord[] = []

  /**
   * The clients whose requests were refused because of `client_limits`. The client with the most
   * refused requests comes first.
   */
  get refused(): { readonly address: string; readonly pool: string }[] {
    return groupByFrequency(this.#refused, ({ client, pool }) => `${client} ${pool}`).flatMap(
      ([first]) => (first ? { address: first.client, pool: first.pool } : []),
    )
  }

  /** The number of requests that were too large or were not HTTP. */
  get unread(): number {
    return sumOf(this.#unread, 'count')
  }

  add(earlyEnds: readonly AccessRecord[], atMs: number): void {
    const count = earlyEnds.filter(
      ({ method, ending }) => method === '<BADREQ>' && ending === 'PR',
    ).length
    this.#unread = [...this.#unread, { atMs, count }].filter(
      second => second.count > 0 && Math.abs(atMs - second.atMs) < RECENT_MS,
    )
    // Skip requests that got a 503, which means that the limit of the whole pool was reached. The
    // `connections-full` alert reports that.
    const refused = earlyEnds.filter(request => hasHitDefaultLimit(request) && request.status !== 503)
    this.#refused = [...this.#refused, ...refused]
      .filter(request => atMs - request.atMs < RECENT_MS)
      .slice(-KEPT_MAX)
    const added = earlyEnds.flatMap(request => {
      const code = classifyRequestFailure(request)
      return code === undefined ? [] : [{ ...request, code }]
    })
    const recent = [...this.#requests, ...added].filter(request => atMs - request.atMs < RECENT_MS)
    this.#requests = recent.slice(-KEPT_MAX)
  }

  /**
   * Groups the requests since `sinceMs` by cause and pool, and returns one entry per group, with the
   * most frequent first.
   */
  listSince(sinceMs: number): RequestCause[] {
    const recent = this.#requests.filter(({ atMs }) => atMs >= sinceMs)
    return groupByFrequency(recent, ({ code, pool }) => `${code} ${pool}`).flatMap(group => {
      const [first] = group
      if (first === undefined) return []
      const requests = groupByFrequency(group, formatRequest).flatMap(same =>
        same.slice(0, 1).map(formatRequest),
      )
      // Round to the nearest 100 ms, because a client's timeout of 3 s is logged as 2,998 ms, and
      // messages would round that down.
      const tookMs = Math.min(...group.map(({ durationMs }) => Math.round(durationMs / 100) * 100))
      return [{ code: first.code, pool: first.pool, requests: requests.slice(0, 3), tookMs }]
    })
  }
}

function classifyRequestFailure(request: AccessRecord): RequestCause['code'] | undefined {
  if (request.isSuspect) return 'request-crashes'
  if (request.server === undefined) return undefined
  if (request.ending === 'PH' && request.status === 502) return 'response-refused'
  if (request.isStalledUpload) return 'upload-timed-out'
  if (request.ending === 'sH') return 'request-timed-out'
  if (request.ending === 'sD' && request.status !== 101) return 'response-timed-out'
  if (request.ending === 'SD' && request.status !== 101) return 'response-broken'
  if (isFailedGrpcCall(request)) return 'call-failed'
  return isAbandoned(request) ? 'request-abandoned' : undefined
}

function formatRequest({ method, path }: AccessRecord): string {
  return `${method} ${path}`.slice(0, PATH_LENGTH_MAX).replace(/[^\w /.%~@:,=+-]/g, '_')
}

function groupByFrequency<T>(items: readonly T[], keyOf: (item: T) => string): T[][] {
  return [...Map.groupBy(items, keyOf).values()].sort((a, b) => b.length - a.length)
}
