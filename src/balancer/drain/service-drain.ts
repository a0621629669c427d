/**
 * Waits until no load balancer uses one of this host's services, so that its process can be stopped.
 * The query has to be repeated, because each load balancer responds to a Serf query only once.
 */
import { backoffMs, type Clock, sleep } from '../../base/tools/index.ts'
import { STICKY_SESSION_MS } from '../pool/index.ts'
import {
  findPoolBelowMinimum,
  QUERY_MS,
  type ServiceDrainResponse,
  type ServiceDrainRequest,
} from './queries.ts'
import type { PoolBelowMinimum } from './sentences.ts'

/**
 * The time between queries doubles up to this maximum. More frequent queries would overload gossip,
 * which can only spread about ten new queries per second (docs/decisions/0004).
 */
const PAUSE_MS_MAX = 1_000
/**
 * In a long drain, the delay between queries grows to one thirtieth of the drain's duration so far, up
 * to 10 seconds, because many replicas may be draining for hours.
 */
const LONG_PAUSE = { share: 1 / 30, msMax: 10_000 }
/**
 * In the `out` phase, this many consecutive queries must find no requests. One query isn't enough,
 * because HAProxy only counts a request once it has connected to the server.
 */
const QUERIES_WITHOUT_USE_MIN = 2
/**
 * A load balancer counts as silent after this long without a response. The delay is needed because a
 * single lost packet is normal.
 */
const SILENT_MS = 1_000

export interface ServiceUse {
  /** The responses of the load balancers that still use the service, by load balancer name. */
  readonly usedBy: ReadonlyMap<string, ServiceDrainResponse>
  /** The names of the load balancers that don't respond. */
  readonly silent: readonly string[]
  readonly poolBelowMinimum: PoolBelowMinimum | undefined
}

export interface WaitOptions {
  /** The clock time at which to stop waiting. By default, there is no time limit. */
  readonly untilMs?: number
  /**
   * What to do if a load balancer doesn't respond. With `wait`, the wait continues even
   * after `untilMs`.
   */
  readonly ifSilent?: 'proceed' | 'wait'
  readonly afterQuery?: (use: ServiceUse) => void
}

/** Sends one query, and also returns the load balancers from which a response is expected. */
export type QueryBalancers = () => Promise<{
  readonly balancers: readonly string[]
  readonly responses: ReadonlyMap<string, ServiceDrainResponse>
}>

/**
 * Wraps `query` so that a server in a pool with sticky sessions counts as in use until it has had no
 * request for `STICKY_SESSION_MS`. HAProxy forgets the time of the last request at every reload, so the
 * wrapper tracks that time itself. It initially assumes that the last request arrived just now.
 * @param isWanted While this returns false, the responses are passed through unchanged.
 */
export function withStickySessions(
  query: QueryBalancers,
  clock: Clock,
  isWanted: () => boolean,
): QueryBalancers {
  let lastRequestMs = clock.nowMs()
  return async () => {
    const { balancers, responses } = await query()
    if (!isWanted()) return { balancers, responses }
    for (const { quietMs = Number.POSITIVE_INFINITY } of responses.values())
      lastRequestMs = Math.max(lastRequestMs, clock.nowMs() - quietMs)
    const mayReturn = clock.nowMs() - lastRequestMs < STICKY_SESSION_MS
    const withSessions = [...responses].map(
      ([name, response]) =>
        [name, { ...response, hasStickyClients: mayReturn && response.quietMs !== undefined }] as const,
    )
    return { balancers, responses: new Map(withSessions) }
  }
}

/** Repeats the query until no load balancer uses the service, the time is up, or `signal` aborts. */
export async function waitUntilUnused(
  queryBalancers: QueryBalancers,
  phase: ServiceDrainRequest['phase'],
  clock: Clock,
  signal: AbortSignal,
  { untilMs = Number.POSITIVE_INFINITY, ifSilent = 'proceed', afterQuery }: WaitOptions = {},
): Promise<ServiceUse> {
  const lastResponses = new Map<string, ServiceDrainResponse>()
  /** Maps each load balancer that isn't responding to the time of the first query that it missed. */
  const noResponseSinceMs = new Map<string, number>()
  let pauses = 0
  let queriesWithoutUse = 0
  const firstMs = clock.nowMs()
  for (;;) {
    const startedMs = clock.nowMs()
    const { balancers, responses } = await queryBalancers()
    const nowMs = clock.nowMs()
    const notResponding = balancers.filter(name => !responses.has(name))
    for (const name of notResponding)
      noResponseSinceMs.set(name, noResponseSinceMs.get(name) ?? startedMs)
    for (const [name, response] of responses) {
      lastResponses.set(name, response)
      noResponseSinceMs.delete(name)
    }
    const silent = balancers.filter(name => nowMs - (noResponseSinceMs.get(name) ?? nowMs) >= SILENT_MS)
    const use = combineResponses(balancers, lastResponses, silent)
    afterQuery?.(use)

    const isUnused = notResponding.length === 0 && use.usedBy.size === 0
    queriesWithoutUse = isUnused ? queriesWithoutUse + 1 : 0
    const queriesNeeded = phase === 'out' && balancers.length > 0 ? QUERIES_WITHOUT_USE_MIN : 1
    if (queriesWithoutUse >= queriesNeeded) return use
    const silentOrUnknown = balancers.filter(name => !lastResponses.has(name) || silent.includes(name))
    const isTimeUp = nowMs >= untilMs && (silentOrUnknown.length === 0 || ifSilent === 'proceed')
    if (signal.aborted || isTimeUp) return { ...use, silent: silentOrUnknown }

    const isResponseLost = notResponding.some(name => !silent.includes(name))
    if (isUnused || isResponseLost) pauses = 0
    const longMs =
      use.usedBy.size === 0 ? 0 : Math.min(LONG_PAUSE.msMax, (nowMs - firstMs) * LONG_PAUSE.share)
    const pauseMs = backoffMs({ minMs: QUERY_MS, maxMs: Math.max(PAUSE_MS_MAX, longMs) }, pauses++)
    // If the time is up or `signal` aborts, the pause ends early, and one more query is sent.
    const nextMs = Math.max(startedMs + QUERY_MS, Math.min(startedMs + pauseMs, untilMs))
    await sleep(clock, Math.max(0, nextMs - clock.nowMs()), signal).catch(() => undefined)
  }
}

/**
 * Combines the load balancers' last responses.
 * @param silent The load balancers that stopped responding. Their earlier responses are ignored.
 */
function combineResponses(
  balancers: readonly string[],
  lastResponses: ReadonlyMap<string, ServiceDrainResponse>,
  silent: readonly string[],
): ServiceUse {
  const responses = [...lastResponses].filter(
    ([name]) => balancers.includes(name) && !silent.includes(name),
  )
  const inUse = responses.filter(
    ([, { sessions, hasStickyClients }]) => sessions > 0 || hasStickyClients,
  )
  return {
    usedBy: new Map(inUse),
    silent,
    poolBelowMinimum: findPoolBelowMinimum(responses),
  }
}
