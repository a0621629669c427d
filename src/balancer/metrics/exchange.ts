/**
 * The only place where load balancers exchange their traffic counts. Responses from other load
 * balancers aren't trusted, so they are validated.
 */
import * as z from 'zod'
import { InvalidResponseError, KeyNeededError, type RequestOf } from '../../cluster/api/index.ts'
import { type Clock, type Scope, sleep } from '../../base/tools/index.ts'
import { isBalancer } from '../../cluster/tags/index.ts'
import type { PeerRequests } from '../../cluster/peers/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import type { Metrics } from './metrics.ts'
import {
  ALL_POOLS,
  emptyRollup,
  emptyRequestTotals,
  type LoadCounters,
  type Rollup,
  sampleToRollup,
  type RequestTotals,
} from './rollup.ts'
import type { Sample } from './sample.ts'
import type { MissingTrafficReason } from './sentences.ts'
import { NO_TRAFFIC, type Series } from './series.ts'
import { Counts, serializeCounts, type MetricQuery, type TrafficStore } from './traffic-store.ts'

interface AskDeps {
  readonly clock: Clock
  readonly serf: Pick<Serf, 'members' | 'local'>
  readonly peers: Pick<PeerRequests, 'askEach'>
}

interface ExchangeDeps extends AskDeps {
  readonly metrics: Pick<Metrics, 'all' | 'poolSeries' | 'serverSeries' | 'onSample' | 'onMissedSample'>
  readonly store: TrafficStore
  /** Returns the value of the `access_log` setting. */
  readonly wantsAccessLog: () => boolean
}

type Query = RequestOf<'GET /internal/counts'>

/** Maps each load balancer's name to its traffic counts, or to the reason why they are unavailable. */
export type AllCounts = ReadonlyMap<string, Counts | MissingTrafficReason>

/** A server, with the `id` under which all load balancers report its counts. */
interface NamedServer {
  readonly id: string
  readonly address?: string | undefined
  readonly isSlow?: boolean | undefined
}

/** The state of the latest request to another load balancer, and the latest response from it. */
interface PeerQueryState {
  askedAtMs: number
  pending?: { readonly response: Promise<unknown>; readonly servers: boolean } | undefined
  heard?: { readonly counts: Counts | MissingTrafficReason; readonly untilMs: number }
}

/**
 * The maximum number of load balancers to query. The limit is needed because any member, including a
 * malicious one, can announce that it is a load balancer.
 */
const BALANCERS_MAX = 16
/** The timeout for a response. It is short because a person is waiting for the result. */
const RESPONSE_TIMEOUT_MS = 3_000
/** The longest time that `refreshFromOtherBalancers` waits. A response that arrives later is still stored. */
const WAIT_MS = 500
/**
 * How long a response stays valid after the next response is due, so that one late response doesn't
 * make a load balancer appear to be missing.
 */
const VALID_MS = 3_500
/**
 * The interval between requests to another load balancer while neither that load balancer nor this one
 * has traffic.
 */
const IDLE_PAUSE_MS = 5_000

/**
 * Records this load balancer's traffic counts, serves them to other load balancers, and fetches their
 * counts on demand.
 */
export class CountsExchange {
  /** The pools for which counts are reported per server. */
  pools: readonly { readonly name: string; readonly servers: readonly NamedServer[] }[] = []
  /** The load of each pool that has a `scale` setting, as of the last sample. */
  loads: ReadonlyMap<string, LoadCounters> = new Map()
  readonly #deps: ExchangeDeps
  /** The state of the requests to the other load balancers, keyed by name. */
  readonly #peerQueries = new Map<string, PeerQueryState>()
  /** The latest sample, or undefined while HAProxy isn't responding. */
  #sample: Sample | undefined
  #hasLog = true

  constructor(deps: ExchangeDeps) {
    this.#deps = deps
  }

  /** Loads the stored counts, and starts adding each new sample to them. Never throws. */
  async start(scope: Scope): Promise<void> {
    const { metrics, store } = this.#deps
    await store.load()
    scope.defer(metrics.onMissedSample(() => (this.#sample = undefined)))
    scope.defer(
      metrics.onSample(sample => {
        this.#sample = sample
        this.#hasLog = sample.timed !== undefined
        store.add(sampleToRollup(sample))
      }),
    )
  }

  /** Handles `GET /internal/counts`. */
  async answer({ range, servers = false, ...query }: Query) {
    return serializeCounts(
      range ? await this.#readLocalCounts({ range, ...query }) : this.#latestLocalCounts(servers),
    )
  }

  /** Collects the counts of all load balancers for a time range. Never throws. */
  async collectForRange(query: MetricQuery): Promise<AllCounts> {
    const [own, others] = await Promise.all([
      this.#readLocalCounts(query),
      askBalancersForCounts(this.#deps, query),
    ])
    return new Map([[this.#deps.serf.local().name, own], ...others])
  }

  /**
   * Asks the other load balancers for their latest counts, and waits at most `WAIT_MS` for the
   * responses. Never throws. It is safe to call every second, because idle load balancers are asked
   * only every 5 s unless `servers` is set.
   * @param servers Whether to ask for per-server counts as well.
   * @param purpose If set, an alert is raised when a load balancer can't be asked.
   */
  async refreshFromOtherBalancers(servers: boolean, purpose?: 'scale'): Promise<void> {
    const { clock } = this.#deps
    const questions = this.#peerQueries
    const names = listOtherBalancers(this.#deps).flatMap(({ name, absence }) => (absence ? [] : name))
    for (const name of questions.keys()) if (!names.includes(name)) questions.delete(name)
    const hasTraffic = [...(this.#sample?.pools.values() ?? [])].some(
      ({ requests, responses, open }) => requests + responses + open > 0,
    )
    for (const name of names) {
      const question = questions.get(name) ?? { askedAtMs: Number.NEGATIVE_INFINITY }
      questions.set(name, question)
      const isIdle = !servers && !hasTraffic && !hasRecentTraffic(question.heard?.counts)
      const isDue = !isIdle || clock.nowMs() - question.askedAtMs >= IDLE_PAUSE_MS
      const isAsked = question.pending !== undefined && (question.pending.servers || !servers)
      if (isDue && !isAsked)
        question.pending = { response: this.#refreshPeer(name, question, servers, purpose), servers }
    }
    await Promise.all(
      [...questions.values()].flatMap(({ pending, askedAtMs }) =>
        pending ? this.#waitForResponse(pending.response, askedAtMs) : [],
      ),
    )
  }

  /**
   * Returns the latest counts of all load balancers. The counts of other load balancers come from
   * earlier calls to `refreshFromOtherBalancers`.
   */
  latestFromAll(withServers: boolean): AllCounts {
    return new Map([
      [this.#deps.serf.local().name, this.#latestLocalCounts(withServers)],
      ...this.latestFromOthers(),
    ])
  }

  latestFromOthers(): AllCounts {
    const nowMs = this.#deps.clock.nowMs()
    return new Map(
      listOtherBalancers(this.#deps).map(({ name, absence }) => {
        const heard = this.#peerQueries.get(name)?.heard
        return [name, absence ?? (heard && nowMs < heard.untilMs ? heard.counts : 'silent')]
      }),
    )
  }

  async #refreshPeer(
    name: string,
    question: PeerQueryState,
    servers: boolean,
    purpose: 'scale' | undefined,
  ) {
    const { clock } = this.#deps
    question.askedAtMs = clock.nowMs()
    const counts = await askBalancer(this.#deps, name, { servers }, purpose)
    const untilMs = clock.nowMs() + VALID_MS + (hasRecentTraffic(counts) ? 0 : IDLE_PAUSE_MS)
    const { counts: last, untilMs: lastUntilMs = 0 } = question.heard ?? {}
    // Per-server counts are requested less often, so keep the previous ones if this response has none.
    if (typeof counts === 'object' && typeof last === 'object' && clock.nowMs() < lastUntilMs)
      counts.servers ??= last.servers
    if (counts !== 'silent') question.heard = { counts, untilMs }
    if (question.pending?.servers === servers) question.pending = undefined
  }

  async #waitForResponse(response: Promise<unknown>, askedAtMs: number): Promise<void> {
    const { clock } = this.#deps
    const done = new AbortController()
    const timeout = sleep(clock, Math.max(0, askedAtMs + WAIT_MS - clock.nowMs()), done.signal)
    await Promise.race([response, timeout.catch(() => undefined)])
    done.abort()
  }

  async #readLocalCounts(query: MetricQuery): Promise<Counts> {
    const counts = await this.#deps.store.readCounts(query)
    if (this.#hasLog) return counts
    const lack = this.#deps.wantsAccessLog() ? 'log-unknown' : 'log-off'
    return { ...counts, lacks: [...counts.lacks, lack] }
  }

  #latestLocalCounts(withServers: boolean): Counts {
    const { clock, metrics, store } = this.#deps
    if (this.#sample === undefined) return store.recentCounts()
    const { pools, wallMs } = this.#sample
    const second = emptyRollup(wallMs)
    second.pools.set(ALL_POOLS, buildRateTally(metrics.all, clock.nowMs()))
    for (const pool of pools.keys())
      second.pools.set(
        pool,
        buildRateTally(metrics.poolSeries(pool), clock.nowMs(), { load: this.loads.get(pool) }),
      )
    return {
      ...store.recentCounts(),
      second,
      servers: withServers ? this.#buildServerRollup(wallMs) : undefined,
    }
  }

  #buildServerRollup(wallMs: number): Rollup {
    const { clock, metrics } = this.#deps
    const rollup = emptyRollup(wallMs)
    for (const { name: pool, servers } of this.pools)
      for (const { id, address = '', isSlow } of servers) {
        const series = metrics.serverSeries(pool, address)
        // A slow server is sent too few requests to measure its recent response time. Use its
        // longer-term mean instead, so that the operator can still see how slow the server is.
        rollup.pools.set(
          id,
          buildRateTally(series, clock.nowMs(), { meanMs: isSlow ? series?.meanMs : undefined }),
        )
      }
    return rollup
  }
}

/**
 * Asks all other load balancers for their counts for a time range. This node doesn't have to be a load
 * balancer itself. Never throws.
 */
export async function askBalancersForCounts(deps: AskDeps, query: MetricQuery): Promise<AllCounts> {
  const asked = listOtherBalancers(deps).map(
    async ({ name, absence }) => [name, absence ?? (await askBalancer(deps, name, query))] as const,
  )
  return new Map(await Promise.all(asked))
}

/**
 * Lists the other load balancers. An entry with an `absence` can't be queried, and `absence` says why.
 */
function listOtherBalancers({ serf }: AskDeps) {
  const self = serf.local().name
  const others = serf.members().filter(({ name, tags }) => name !== self && isBalancer(tags))
  const listed = others.map(({ name, status }) => ({
    name,
    absence: ({ left: 'left', failed: 'silent' } as Record<string, MissingTrafficReason>)[status],
  }))
  const rankOf = ({ absence }: (typeof listed)[number]) => (absence === undefined ? 0 : 1)
  // Live load balancers beyond `BALANCERS_MAX` aren't queried. List them anyway, marked as `too-many`,
  // so that it is clear that their traffic is missing from the metrics.
  return listed
    .sort((a, b) => rankOf(a) - rankOf(b))
    .flatMap((balancer, index) => {
      if (index < BALANCERS_MAX) return [balancer]
      return balancer.absence === undefined ? [{ ...balancer, absence: 'too-many' as const }] : []
    })
}

/**
 * Queries one load balancer, and returns its validated counts or the reason why they are unavailable.
 * Never throws.
 */
async function askBalancer(
  { peers }: AskDeps,
  name: string,
  query: Query,
  purpose?: 'scale',
): Promise<Counts | MissingTrafficReason> {
  const options = { timeoutMs: RESPONSE_TIMEOUT_MS, purpose }
  const { responses, failures } = await peers.askEach([name], 'GET /internal/counts', query, options)
  const response = responses.get(name)
  const failure = failures.get(name)
  if (failure === undefined) return z.validate(Counts, response) ? Counts.parse(response) : 'invalid'
  if (failure instanceof KeyNeededError) return 'no-key'
  return failure instanceof InvalidResponseError ? 'invalid' : 'silent'
}

function hasRecentTraffic(counts: Counts | MissingTrafficReason | undefined): boolean {
  const tallies = typeof counts === 'object' ? [...(counts.second?.pools.values() ?? [])] : []
  return tallies.some(
    ({ requests, waiting, good, lost, inFlight }) => requests + waiting + good + lost + inFlight > 0,
  )
}

/** Builds a tally from the rates in a series' last sample, and from its recent response times. */
function buildRateTally(
  series: Series | undefined,
  nowMs: number,
  { load, meanMs }: { load?: LoadCounters | undefined; meanMs?: number | undefined } = {},
): RequestTotals {
  const { requests, failed, waiting, responseMs } = series?.metrics ?? NO_TRAFFIC
  const ms = meanMs ?? responseMs
  // The mean response time is later computed as `timedMs / timed`. Keep `timed` above 0, so that a slow
  // server's mean is reported even while the server gets no requests.
  const timed = ms === undefined ? 0 : requests || 1
  const timedMs = timed * (ms ?? 0)
  return {
    ...emptyRequestTotals(),
    ...load,
    requests,
    failed,
    waiting,
    timed,
    timedMs,
    ...series?.recentResponseTimes(nowMs),
  }
}
