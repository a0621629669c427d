/**
 * Waits until no balancer uses a service of this host, so that its process can be stopped.
 * Repeats the query, because each balancer answers a Serf query only once.
 */
import { backoffMs, type Clock, sleep } from '../../base/tools/index.ts'
import { STICKY_SESSION_MS } from '../pool/index.ts'
import {
  findPoolBelowMinimum,
  QUERY_MS,
  type ServiceDrainAnswer,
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
/** A balancer counts as silent after this time without an answer. One lost packet is normal. */
const SILENT_MS = 1_000

export interface ServiceUse {
  /** Balancer → its answer. Contains only balancers that still use the service. */
  readonly usedBy: ReadonlyMap<string, ServiceDrainAnswer>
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
  readonly answers: ReadonlyMap<string, ServiceDrainAnswer>
}>

/**
 * Wraps `query`, so that a server of a sticky pool counts as used until it has had no request for
 * `STICKY_SESSION_MS`. HAProxy forgets the time of the last request at each reload. So the wrapper
 * remembers that time itself, and starts counting no earlier than at this call.
 * @param isWanted while it returns false, the answers pass through unchanged
 */
export function withStickySessions(
  query: QueryBalancers,
  clock: Clock,
  isWanted: () => boolean,
): QueryBalancers {
  let lastClickMs = clock.nowMs()
  return async () => {
    const { balancers, answers } = await query()
    if (!isWanted()) return { balancers, answers }
    for (const { quietMs = Number.POSITIVE_INFINITY } of answers.values())
      lastClickMs = Math.max(lastClickMs, clock.nowMs() - quietMs)
    const mayReturn = clock.nowMs() - lastClickMs < STICKY_SESSION_MS
    const withSessions = [...answers].map(
      ([name, answer]) =>
        [name, { ...answer, hasStickyClients: mayReturn && answer.quietMs !== undefined }] as const,
    )
    return { balancers, answers: new Map(withSessions) }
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
  const lastAnswers = new Map<string, ServiceDrainAnswer>()
  /** Balancer → time of the first query that it has not answered. */
  const noAnswerSinceMs = new Map<string, number>()
  let pauses = 0
  let queriesWithoutUse = 0
  const firstMs = clock.nowMs()
  for (;;) {
    const startedMs = clock.nowMs()
    const { balancers, answers } = await queryBalancers()
    const nowMs = clock.nowMs()
    const notAnswering = balancers.filter(name => !answers.has(name))
    for (const name of notAnswering) noAnswerSinceMs.set(name, noAnswerSinceMs.get(name) ?? startedMs)
    for (const [name, answer] of answers) {
      lastAnswers.set(name, answer)
      noAnswerSinceMs.delete(name)
    }
    const silent = balancers.filter(name => nowMs - (noAnswerSinceMs.get(name) ?? nowMs) >= SILENT_MS)
    const use = serviceUse(balancers, lastAnswers, silent)
    afterQuery?.(use)

    const isUnused = notAnswering.length === 0 && use.usedBy.size === 0
    queriesWithoutUse = isUnused ? queriesWithoutUse + 1 : 0
    const queriesNeeded = phase === 'out' && balancers.length > 0 ? QUERIES_WITHOUT_USE_MIN : 1
    if (queriesWithoutUse >= queriesNeeded) return use
    const silentOrUnknown = balancers.filter(name => !lastAnswers.has(name) || silent.includes(name))
    const isTimeUp = nowMs >= untilMs && (silentOrUnknown.length === 0 || ifSilent === 'proceed')
    if (signal.aborted || isTimeUp) return { ...use, silent: silentOrUnknown }

    const isAnswerLost = notAnswering.some(name => !silent.includes(name))
    if (isUnused || isAnswerLost) pauses = 0
    const longMs =
      use.usedBy.size === 0 ? 0 : Math.min(LONG_PAUSE.msMax, (nowMs - firstMs) * LONG_PAUSE.share)
    const pauseMs = backoffMs({ minMs: QUERY_MS, maxMs: Math.max(PAUSE_MS_MAX, longMs) }, pauses++)
    // If the time is up or `signal` aborts, the pause ends early, and one more query is sent.
    const nextMs = Math.max(startedMs + QUERY_MS, Math.min(startedMs + pauseMs, untilMs))
    await sleep(clock, Math.max(0, nextMs - clock.nowMs()), signal).catch(() => undefined)
  }
}

/**
 * Combines the last answers of the balancers.
 * @param silent the balancers that have stopped answering. Their old answers are ignored
 */
function serviceUse(
  balancers: readonly string[],
  lastAnswers: ReadonlyMap<string, ServiceDrainAnswer>,
  silent: readonly string[],
): ServiceUse {
  const answers = [...lastAnswers].filter(
    ([name]) => balancers.includes(name) && !silent.includes(name),
  )
  const inUse = answers.filter(([, { sessions, hasStickyClients }]) => sessions > 0 || hasStickyClients)
  return {
    usedBy: new Map(inUse),
    silent,
    poolBelowMinimum: findPoolBelowMinimum(answers),
  }
}
