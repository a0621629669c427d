import type { HostFacts, HostServiceFacts } from '../responses.ts'
import { backoffMs, type Clock, crowdPauseMs, isFault, sumOf } from '../../../base/tools/index.ts'
import type { Peers } from '../../../cluster/peers/index.ts'
import { poolsIn, localReplicasIn, unreadyPoolsIn } from '../../../cluster/tags/index.ts'
import type { Serf, SerfMember } from '../../../gossip/serf/index.ts'
import { unreadyPool } from '../alerts/cases.ts'
import { isWell } from '../alerts/facts.ts'

interface OtherAgentsDeps {
  readonly serf: Pick<Serf, 'local' | 'members'>
  readonly peers: Pick<Peers, 'canAsk' | 'askEach'>
  readonly clock: Clock
}

/** The time limit for another agent's response. It is short, because a person may be waiting. */
const TIMEOUT_MS = 2_000
/** The number of agents that are asked in one round. */
const ASKED_MAX = 16
/**
 * A healthy agent is asked again when its response is this old: `perMember` for each member, but at least
 * `min`. So at most two healthy agents are asked per second.
 */
const WELL_AGE_MS = { min: 5_000, perMember: 500 }
/** The backoff between requests to a member that has never answered. It may be a plain Serf agent. */
const UNANSWERED_BACKOFF = { minMs: 1_000, maxMs: 600_000 }
/**
 * A response above `usual` is kept only while all such responses stay below `inAll`. A member can invent
 * others, and can give each of them the largest response.
 */
const KEPT_BYTES = { usual: 16 * 1024, inAll: 2 ** 20 }

/** True if a response with this many bytes of JSON may be kept beside the responses of the other members. */
export function mayKeep(bytes: number, others: readonly { readonly bytes: number }[]): boolean {
  const large = others.filter(other => other.bytes > KEPT_BYTES.usual)
  return bytes <= KEPT_BYTES.usual || sumOf(large, 'bytes') + bytes <= KEPT_BYTES.inAll
}

interface Known {
  /** The member's state when it was last asked, as JSON: its tags, and whether a server is down. */
  readonly state: string
  readonly askedAtMs: number
  /** The number of questions so far. */
  readonly questions: number
  /** The last response. It stays if the agent does not answer again. */
  readonly response?:
    | { readonly facts: HostFacts; readonly atMs: number; readonly bytes: number }
    | undefined
}

/**
 * Caches the last facts of each other agent. The summary cannot wait for a request over the network, and
 * all views must show the same facts.
 */
export class OtherAgents {
  readonly #deps: OtherAgentsDeps
  readonly #known = new Map<string, Known>()
  #nextRoundMs = Number.NEGATIVE_INFINITY

  constructor(deps: OtherAgentsDeps) {
    this.#deps = deps
  }

  /** True if there are other members, and this agent lacks the cluster key to ask them. */
  get needsKey(): boolean {
    return !this.#deps.peers.canAsk('GET /internal/facts') && this.#members().length > 0
  }

  /** Returns the last responses of the members that are alive. */
  lastResponses(): Map<string, HostFacts> {
    const nowMs = this.#deps.clock.nowMs()
    const members = new Map(this.#members().map(member => [member.name, member]))
    const responses = new Map<string, HostFacts>()
    for (const [name, { response }] of this.#known) {
      const member = members.get(name)
      if (member === undefined) this.#known.delete(name)
      else if (response !== undefined)
        responses.set(name, asOfNow(response.facts, nowMs - response.atMs, member))
    }
    return responses
  }

  /**
   * Asks `nodes` for their facts about the search term `what`, with probes. Never throws. Asks nobody if
   * this agent has no cluster key.
   * @returns the `responses`, and in `silent` the asked nodes that have not answered
   */
  async askAbout(nodes: readonly string[], what: string) {
    const { peers } = this.#deps
    const asked = peers.canAsk('GET /internal/facts') ? nodes.slice(0, ASKED_MAX) : []
    const { responses, failures } = await peers.askEach(
      asked,
      'GET /internal/facts',
      { what, probe: true },
      { timeoutMs: TIMEOUT_MS },
    )
    return { responses, silent: [...failures.keys()] }
  }

  /**
   * Asks up to `ASKED_MAX` members for their facts, with probes. Members with a problem are asked first.
   * @returns the names of the asked members that run services, but have not answered
   */
  async askAll(): Promise<string[]> {
    const likely = this.#members().filter(member => runsServices(member) || this.#mayAnswer(member))
    const silent = await this.#ask(likely, true)
    return silent.filter(runsServices).map(({ name }) => name)
  }

  /** Asks each member with an unready service why the service is not ready. */
  async askUnready(): Promise<void> {
    await this.#ask(
      this.#members().filter(member => unreadyPool({ member }) !== undefined),
      false,
    )
  }

  /**
   * Asks the members that have changed, and those whose response is too old. Call it each second.
   * @param down members with a server that fails its checks
   * @param unwellAgeMs a member that is not well is asked again after this time
   * @returns true if a response can change the alerts
   */
  async askDue(down: ReadonlySet<string>, unwellAgeMs: number): Promise<boolean> {
    const nowMs = this.#deps.clock.nowMs()
    if (nowMs < this.#nextRoundMs) return false
    const members = this.#members()
    this.#nextRoundMs = nowMs + crowdPauseMs(members)
    const wellAgeMs = Math.max(WELL_AGE_MS.min, members.length * WELL_AGE_MS.perMember)
    const stateOf = ({ name, tags }: SerfMember) => JSON.stringify([tags, down.has(name)])
    const hasChanged = (member: SerfMember) => this.#known.get(member.name)?.state !== stateOf(member)
    const isUnwell = (member: SerfMember) => down.has(member.name) || this.#isUnwell(member)
    const due = members.filter(member => {
      const known = this.#known.get(member.name)
      if (known === undefined || hasChanged(member)) return true
      // A service without a pool can crash without any change of tags.
      const ageMsMax = isUnwell(member) ? Math.min(unwellAgeMs, wellAgeMs) : wellAgeMs
      const pauseMs =
        known.response === undefined && !runsServices(member)
          ? backoffMs(UNANSWERED_BACKOFF, known.questions)
          : ageMsMax
      return nowMs - known.askedAtMs >= pauseMs
    })
    const wasNotable = due.some(member => hasChanged(member) || isUnwell(member))
    await this.#ask(due, false, stateOf)
    return wasNotable || due.some(isUnwell)
  }

  /**
   * Asks up to `ASKED_MAX` members: first the members with a problem, then those asked longest ago.
   * @returns the members that have not answered
   */
  async #ask(
    members: readonly SerfMember[],
    probe: boolean,
    stateOf?: (member: SerfMember) => string,
  ): Promise<SerfMember[]> {
    const { peers, clock } = this.#deps
    const askedAtMs = clock.nowMs()
    const lastMsOf = ({ name }: SerfMember) => this.#known.get(name)?.askedAtMs ?? 0
    const asked = members
      .toSorted(
        (a, b) => Number(this.#isUnwell(b)) - Number(this.#isUnwell(a)) || lastMsOf(a) - lastMsOf(b),
      )
      .slice(0, ASKED_MAX)
    // Until the response comes, the last one counts, and the member is not asked a second time.
    for (const member of asked) {
      const { state = '', questions = 0, response } = this.#known.get(member.name) ?? {}
      this.#known.set(member.name, {
        state: stateOf?.(member) ?? state,
        askedAtMs,
        questions: questions + 1,
        response,
      })
    }
    if (asked.length === 0 || !peers.canAsk('GET /internal/facts')) return []
    const onResponse = (name: string, facts: HostFacts) => {
      const known = this.#known.get(name)
      if (known === undefined || askedAtMs < (known.response?.atMs ?? 0)) return
      const bytes = JSON.stringify(facts).length
      const others = [...this.#known.values()].flatMap(other =>
        other === known ? [] : (other.response ?? []),
      )
      // Only a question with a search term asks for pools and servers.
      const response = { facts: { ...facts, pools: [], servers: [] }, atMs: askedAtMs, bytes }
      this.#known.set(name, { ...known, response: mayKeep(bytes, others) ? response : undefined })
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

  #isUnwell(member: SerfMember): boolean {
    const { services = [], alerts = [] } = this.#known.get(member.name)?.response?.facts ?? {}
    const isBad = (service: HostServiceFacts) => !isWell(service) && service.state !== 'exited'
    return alerts.some(isFault) || services.some(isBad) || unreadyPool({ member }) !== undefined
  }

  /** False for a member that has been asked, and has never answered. */
  #mayAnswer({ name }: SerfMember): boolean {
    const known = this.#known.get(name)
    return known === undefined || known.response !== undefined
  }

  #members(): SerfMember[] {
    const { serf } = this.#deps
    const self = serf.local().name
    return serf.members().filter(({ name, status }) => name !== self && status === 'alive')
  }
}

/**
 * True if the member is alive and has a tag such as `pool.web` or `scale.web`. A member without such a
 * tag serves no pool, or does not run Muster.
 */
export function runsServices(member: SerfMember): boolean {
  return member.status === 'alive' && (poolsIn(member).length > 0 || localReplicasIn(member).size > 0)
}

/**
 * Brings a cached response up to date: adds `ageMs` to the ages of its services. A ready service that has
 * failed lately keeps its age, because it may have crashed again. Also removes a ready service if the
 * member's record says that it is not ready, because the record is newer.
 */
function asOfNow(facts: HostFacts, ageMs: number, member: SerfMember): HostFacts {
  const unready = unreadyPoolsIn(member)
  const services = facts.services
    .filter(({ state, pool = '' }) => state !== 'ready' || !unready.includes(pool))
    .map(service =>
      service.state === 'ready' && service.failure !== undefined
        ? service
        : { ...service, stateAgeMs: service.stateAgeMs + ageMs },
    )
  return { ...facts, services }
}
