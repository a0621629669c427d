import type { HostFacts, HostServiceFacts } from '../responses.ts'
import {
  backoffMs,
  type Clock,
  computeLargeClusterDelayMs,
  isFault,
  sumOf,
} from '../../../base/tools/index.ts'
import type { Peers } from '../../../cluster/peers/index.ts'
import {
  listAnnouncedPools,
  getLocalReplicas,
  listUnreadyPools,
  RECORD_TAG,
} from '../../../cluster/tags/index.ts'
import type { Serf, SerfMember } from '../../../gossip/serf/index.ts'
import { findUnreadyPool } from '../alerts/cases.ts'
import { isServiceHealthy } from '../alerts/facts.ts'

interface OtherAgentsDeps {
  readonly serf: Pick<Serf, 'local' | 'members'>
  readonly peers: Pick<Peers, 'canAsk' | 'askEach'>
  readonly clock: Clock
}

/** The time limit for another agent's response. It is short, because a person may be waiting. */
const TIMEOUT_MS = 2_000
/** The maximum number of agents to query in one round. */
const ASKED_MAX = 16
/**
 * How old a healthy agent's response can get before the agent is queried again: `perMember` times the
 * number of members, but at least `min`. This limits the queries to healthy agents to two per second.
 */
const HEALTHY_REFRESH_MS = { min: 5_000, perMember: 500 }
/**
 * The backoff between requests to a member that has never responded. Such a member may be running
 * HashiCorp's Serf instead of Muster, in which case it will never respond.
 */
const UNANSWERED_BACKOFF = { minMs: 1_000, maxMs: 600_000 }
/**
 * Size limits for cached responses. Responses larger than `usual` are only cached as long as their
 * combined size stays within `inAll`. The limit is needed because a malicious member could invent other
 * members, and send a response of the maximum size for each of them.
 */
const CACHE_LIMIT_BYTES = { usual: 16 * 1024, inAll: 2 ** 20 }

/**
 * Returns true if a response with this many bytes of JSON fits into the cache, given the `others` that
 * are already cached.
 */
export function canCacheResponse(
  bytes: number,
  others: readonly { readonly bytes: number }[],
): boolean {
  const large = others.filter(other => other.bytes > CACHE_LIMIT_BYTES.usual)
  return bytes <= CACHE_LIMIT_BYTES.usual || sumOf(large, 'bytes') + bytes <= CACHE_LIMIT_BYTES.inAll
}

interface CacheEntry {
  /**
   * A JSON string of the member's state when it was last queried: its tags, and whether any of its
   * servers was down.
   */
  readonly state: string
  readonly askedAtMs: number
  /** How many times the member has been queried. */
  readonly questions: number
  /** The most recent response. It is kept even if the agent doesn't respond to later queries. */
  readonly response?:
    | { readonly facts: HostFacts; readonly atMs: number; readonly bytes: number }
    | undefined
}

/**
 * Caches the most recent facts from every other agent, because the summary can't wait for a network
 * request, and because all views must show the same facts.
 */
export class OtherAgents {
  readonly #deps: OtherAgentsDeps
  readonly #cache = new Map<string, CacheEntry>()
  #nextRoundMs = Number.NEGATIVE_INFINITY

  constructor(deps: OtherAgentsDeps) {
    this.#deps = deps
  }

  /**
   * True if the cluster has other members, but this agent can't query them because it lacks the cluster
   * key.
   */
  get needsKey(): boolean {
    return !this.#deps.peers.canAsk('GET /internal/facts') && this.#members().length > 0
  }

  /** Returns the most recent response of each member that is alive, keyed by member name. */
  lastResponses(): Map<string, HostFacts> {
    const nowMs = this.#deps.clock.nowMs()
    const members = new Map(this.#members().map(member => [member.name, member]))
    const responses = new Map<string, HostFacts>()
    for (const [name, { response }] of this.#cache) {
      const member = members.get(name)
      if (member === undefined) this.#cache.delete(name)
      else if (response !== undefined)
        responses.set(name, updateCachedFacts(response.facts, nowMs - response.atMs, member))
    }
    return responses
  }

  /**
   * Queries `nodes` for their facts about `searchTerm`, including probes. Never throws. If
   * this agent has no cluster key, no node is queried.
   * @returns the `responses`, and in `silent` the names of the Muster agents that didn't respond
   */
  async askAbout(nodes: readonly string[], searchTerm: string) {
    const { peers } = this.#deps
    const asked = peers.canAsk('GET /internal/facts') ? nodes.slice(0, ASKED_MAX) : []
    const { responses, failures } = await peers.askEach(
      asked,
      'GET /internal/facts',
      { what: searchTerm, probe: true },
      { timeoutMs: TIMEOUT_MS },
    )
    const silent = this.#members().filter(member => failures.has(member.name) && this.#isMuster(member))
    return { responses, silent: silent.map(({ name }) => name) }
  }

  /**
   * Queries up to `ASKED_MAX` members for their facts, including probes. Members that have a problem
   * come first.
   * @returns the names of the queried Muster agents that run services but didn't respond
   */
  async askAll(): Promise<string[]> {
    const likely = this.#members().filter(
      member => runsServices(member) || this.#isLikelyToRespond(member),
    )
    const silent = await this.#ask(likely, true)
    return silent
      .filter(member => runsServices(member) && this.#isMuster(member))
      .map(({ name }) => name)
  }

  /** Queries each member that has an unready service, to find out why the service isn't ready. */
  async askUnreadyMembers(): Promise<void> {
    await this.#ask(
      this.#members().filter(member => findUnreadyPool({ member }) !== undefined),
      false,
    )
  }

  /**
   * Queries the members whose state has changed or whose cached response is too old. Call this once a
   * second.
   * @param down the names of the members that have a server with failing health checks
   * @param unhealthyRefreshMs how long to wait before querying an unhealthy member again
   * @returns true if the responses may have changed the alerts
   */
  async askMembersIfDue(down: ReadonlySet<string>, unhealthyRefreshMs: number): Promise<boolean> {
    const nowMs = this.#deps.clock.nowMs()
    if (nowMs < this.#nextRoundMs) return false
    const members = this.#members()
    this.#nextRoundMs = nowMs + computeLargeClusterDelayMs(members)
    const healthyRefreshMs = Math.max(
      HEALTHY_REFRESH_MS.min,
      members.length * HEALTHY_REFRESH_MS.perMember,
    )
    const stateOf = ({ name, tags }: SerfMember) => JSON.stringify([tags, down.has(name)])
    const hasChanged = (member: SerfMember) => this.#cache.get(member.name)?.state !== stateOf(member)
    const isUnhealthy = (member: SerfMember) => down.has(member.name) || this.#isUnhealthy(member)
    const due = members.filter(member => {
      const known = this.#cache.get(member.name)
      if (known === undefined || hasChanged(member)) return true
      // Query healthy members too from time to time, because a service without a pool can crash without
      // changing the member's tags.
      const ageMsMax = isUnhealthy(member)
        ? Math.min(unhealthyRefreshMs, healthyRefreshMs)
        : healthyRefreshMs
      const pauseMs =
        known.response === undefined && !runsServices(member)
          ? backoffMs(UNANSWERED_BACKOFF, known.questions)
          : ageMsMax
      return nowMs - known.askedAtMs >= pauseMs
    })
    const wasNotable = due.some(member => hasChanged(member) || isUnhealthy(member))
    await this.#ask(due, false, stateOf)
    return wasNotable || due.some(isUnhealthy)
  }

  /**
   * Queries up to `ASKED_MAX` members. Members that have a problem come first, followed by the members
   * that were queried least recently.
   * @returns the members that didn't respond
   */
  async #ask(
    members: readonly SerfMember[],
    probe: boolean,
    stateOf?: (member: SerfMember) => string,
  ): Promise<SerfMember[]> {
    const { peers, clock } = this.#deps
    const askedAtMs = clock.nowMs()
    const lastMsOf = ({ name }: SerfMember) => this.#cache.get(name)?.askedAtMs ?? 0
    const asked = members
      .toSorted(
        (a, b) =>
          Number(this.#isUnhealthy(b)) - Number(this.#isUnhealthy(a)) || lastMsOf(a) - lastMsOf(b),
      )
      .slice(0, ASKED_MAX)
    // Record the query before sending it, so that the member isn't queried again while the request is
    // pending. The previous response stays in use until the new response arrives.
    for (const member of asked) {
      const { state = '', questions = 0, response } = this.#cache.get(member.name) ?? {}
      this.#cache.set(member.name, {
        state: stateOf?.(member) ?? state,
        askedAtMs,
        questions: questions + 1,
        response,
      })
    }
    if (asked.length === 0 || !peers.canAsk('GET /internal/facts')) return []
    const onResponse = (name: string, facts: HostFacts) => {
      const known = this.#cache.get(name)
      if (known === undefined || askedAtMs < (known.response?.atMs ?? 0)) return
      const bytes = JSON.stringify(facts).length
      const others = [...this.#cache.values()].flatMap(other =>
        other === known ? [] : (other.response ?? []),
      )
      // Don't cache pools and servers, because they are only requested together with a search term.
      const response = { facts: { ...facts, pools: [], servers: [] }, atMs: askedAtMs, bytes }
      this.#cache.set(name, {
        ...known,
        response: canCacheResponse(bytes, others) ? response : undefined,
      })
    }
    const names = asked.map(({ name }) => name)
    const { failures } = await peers.askEach(
      names,
      'GET /internal/facts',
      { probe },
      { timeoutMs: TIMEOUT_MS, onResponse },
    )
    return asked.filter(({ name }) => failures.has(name))
  }

  #isUnhealthy(member: SerfMember): boolean {
    const { services = [], alerts = [] } = this.#cache.get(member.name)?.response?.facts ?? {}
    const isBad = (service: HostServiceFacts) =>
      !isServiceHealthy(service) && service.state !== 'exited'
    return alerts.some(isFault) || services.some(isBad) || findUnreadyPool({ member }) !== undefined
  }

  /**
   * Returns true if the member is known to run Muster. Its pools don't show that, because a stock Serf
   * agent can have the same tags, and it never responds.
   */
  #isMuster({ name, tags }: SerfMember): boolean {
    return RECORD_TAG in tags || this.#cache.get(name)?.response !== undefined
  }

  /** Returns false for a member that has been queried before but has no cached response. */
  #isLikelyToRespond({ name }: SerfMember): boolean {
    const known = this.#cache.get(name)
    return known === undefined || known.response !== undefined
  }

  #members(): SerfMember[] {
    const { serf } = this.#deps
    const self = serf.local().name
    return serf.members().filter(({ name, status }) => name !== self && status === 'alive')
  }
}

/**
 * Returns true if the member is alive and announces a pool or local replicas. Any other live member
 * either serves no pool or doesn't run Muster.
 */
export function runsServices(member: SerfMember): boolean {
  return (
    member.status === 'alive' &&
    (listAnnouncedPools(member).length > 0 || getLocalReplicas(member).size > 0)
  )
}

/**
 * Brings a cached response up to date by adding `ageMs` to the time that each service has spent in its
 * state. This isn't done for a ready service that failed recently, because it may have crashed again
 * since the response.
 *
 * Also removes a service that the response lists as ready if the member's record says that it isn't,
 * because the record is newer than the response.
 */
function updateCachedFacts(facts: HostFacts, ageMs: number, member: SerfMember): HostFacts {
  const unready = listUnreadyPools(member)
  const services = facts.services
    .filter(({ state, pool = '' }) => state !== 'ready' || !unready.includes(pool))
    .map(service =>
      service.state === 'ready' && service.failure !== undefined
        ? service
        : { ...service, stateAgeMs: service.stateAgeMs + ageMs },
    )
  return { ...facts, services }
}
