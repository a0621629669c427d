/**
 * Waits until no balancer uses a service of this host, so that its process can be stopped.
 * Repeats the query, because each balancer answers a Serf query only once.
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
 * The time from one query to the next doubles up to this maximum. More queries would overload
 * gossip, which can spread only about ten new ones a second (docs/decisions/0004).
 */
const PAUSE_MS_MAX = 1_000
/**
 * In a long drain, the pause between queries grows to a thirtieth of the time that the drain has lasted,
 * and to at most 10 s. Many replicas can be draining for hours.
 */
const LONG_PAUSE = { share: 1 / 30, msMax: 10_000 }
/**
 * In phase `out`, this many queries in a row must find no requests. One is not enough, because
 * HAProxy counts a request only after connecting to the server.
 */
const QUERIES_WITHOUT_USE_MIN = 2
/** A balancer counts as silent after this time without a response. One lost packet is normal. */
const SILENT_MS = 1_000

export interface ServiceUse {
  /** Balancer → its response. Contains only balancers that still use the service. */
  readonly usedBy: ReadonlyMap<string, ServiceDrainResponse>
  /** Balancers that do not answer. */
  readonly silent: readonly string[]
  readonly poolBelowMinimum: PoolBelowMinimum | undefined
}

export interface WaitOptions {
  /** Clock time at which the waiting ends. Default: no time limit. */
  readonly untilMs?: number
  /**
   * With `wait`, the waiting continues after `untilMs` while a balancer is alive but does not answer.
   */
  readonly ifSilent?: 'proceed' | 'wait'
  readonly afterQuery?: (use: ServiceUse) => void
}

/** Sends one query to all alive balancers. */
export type QueryBalancers = () => Promise<{
  readonly balancers: readonly string[]
  readonly responses: ReadonlyMap<string, ServiceDrainResponse>
}>

/**
 * Wraps `query`, so that a server of a sticky pool counts as used until it has had no request for
 * `STICKY_SESSION_MS`. HAProxy forgets the time of the last request at each reload. So the wrapper
 * remembers that time itself, and starts counting no earlier than at this call.
 * @param isWanted while it returns false, the responses pass through unchanged
 */
export function withStickySessions(
  query: QueryBalancers,
  clock: Clock,
  isWanted: () => boolean,
): QueryBalancers {
  let lastClickMs = clock.nowMs()
  return async () => {
    const { balancers, responses } = await query()
    if (!isWanted()) return { balancers, responses }
    for (const { quietMs = Number.POSITIVE_INFINITY } of responses.values())
      lastClickMs = Math.max(lastClickMs, clock.nowMs() - quietMs)
    const mayReturn = clock.nowMs() - lastClickMs < STICKY_SESSION_MS
    const withSessions = [...responses].map(
      ([name, response]) =>
        [name, { ...response, hasStickyClients: mayReturn && response.quietMs !== undefined }] as const,
    )
    return { balancers, responses: new Map(withSessions) }
  }
}

/** Repeats the query until no balancer uses the service, the time is up or `signal` aborts. */
export async function waitUntilUnused(
  queryBalancers: QueryBalancers,
  phase: ServiceDrainRequest['phase'],
  clock: Clock,
  signal: AbortSignal,
  { untilMs = Number.POSITIVE_INFINITY, ifSilent = 'proceed', afterQuery }: WaitOptions = {},
): Promise<ServiceUse> {
  const lastResponses = new Map<string, ServiceDrainResponse>()
  /** Balancer → time of the first query that it has not answered. */
  const noResponseSinceMs = new Map<string, number>()
  let pauses = 0
  let queriesWithoutUse = 0
  const firstMs = clock.nowMs()
  for (;;) {
    const startedMs = clock.nowMs()
    const { balancers, responses } = await queryBalancers()
    const nowMs = clock.nowMs()
    const notAnswering = balancers.filter(name => !responses.has(name))
    for (const name of notAnswering)
      noResponseSinceMs.set(name, noResponseSinceMs.get(name) ?? startedMs)
    for (const [name, response] of responses) {
      lastResponses.set(name, response)
      noResponseSinceMs.delete(name)
    }
    const silent = balancers.filter(name => nowMs - (noResponseSinceMs.get(name) ?? nowMs) >= SILENT_MS)
    const use = serviceUse(balancers, lastResponses, silent)
    afterQuery?.(use)

    const isUnused = notAnswering.length === 0 && use.usedBy.size === 0
    queriesWithoutUse = isUnused ? queriesWithoutUse + 1 : 0
    const queriesNeeded = phase === 'out' && balancers.length > 0 ? QUERIES_WITHOUT_USE_MIN : 1
    if (queriesWithoutUse >= queriesNeeded) return use
    const silentOrUnknown = balancers.filter(name => !lastResponses.has(name) || silent.includes(name))
    const isTimeUp = nowMs >= untilMs && (silentOrUnknown.length === 0 || ifSilent === 'proceed')
    if (signal.aborted || isTimeUp) return { ...use, silent: silentOrUnknown }

    const isResponseLost = notAnswering.some(name => !silent.includes(name))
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
 * Combines the last responses of the balancers.
 * @param silent the balancers that have stopped answering. Their old responses are ignored
 */
function serviceUse(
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
