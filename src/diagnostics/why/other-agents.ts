import type { Clock } from '../../base/index.ts'
import { NODES_ASKED_MAX, type PeerQueries, poolsIn, sharesIn } from '../../cluster/index.ts'
import type { Engine, SerfMember } from '../../serf/index.ts'
import { type AgentFacts, isWell } from '../findings/facts.ts'
import { unreadyPool } from '../findings/cases.ts'
import { askAgents, EVERYTHING } from './messages.ts'

interface OtherAgentsDeps {
  readonly serf: Engine
  readonly peers: PeerQueries
  readonly clock: Clock
}

/** In a ring with more members, those that seem well are not asked. */
export const ASK_ALL_MAX = 4
const WELL_AGE_MS_MAX = 30_000

interface Answer {
  /** The state of the member at the time of the question, as `askChanged` writes it. */
  readonly state: string
  readonly atMs: number
  /** If the agent did not answer, these are the services of its last answer. */
  readonly services: AgentFacts['services']
}

/**
 * The last answers of other agents about their services. A question can take 2 s, which is too
 * long for a headline.
 */
export class OtherAgents {
  readonly #deps: OtherAgentsDeps
  readonly #answers = new Map<string, Answer>()

  constructor(deps: OtherAgentsDeps) {
    this.#deps = deps
  }

  lastAnswers(): Map<string, AgentFacts> {
    const nowMs = this.#deps.clock.nowMs()
    const members = new Set(this.#members().map(({ name }) => name))
    for (const name of this.#answers.keys()) if (!members.has(name)) this.#answers.delete(name)
    const factsOf = ({ services, atMs }: Answer): AgentFacts => ({
      services: services.map(service => ({
        ...service,
        stateAgeMs: service.stateAgeMs + nowMs - atMs,
      })),
      servers: [],
      pools: [],
    })
    return new Map([...this.#answers].map(([name, answer]) => [name, factsOf(answer)]))
  }

  hadTrouble(member: string): boolean {
    return this.#answers.get(member)?.services.some(service => !isWell(service)) ?? false
  }

  /** Asks each member with an unready service why the service is not ready. */
  async askUnready(): Promise<void> {
    const unready = this.#members().filter(member => unreadyPool({ member }) !== undefined)
    await this.#ask(unready, member => this.#answers.get(member.name)?.state ?? '')
  }

  /**
   * Asks the members that have changed, and those with a trouble whose answer is too old.
   * @param down members with a server that fails its checks
   * @returns false if nobody had to be asked
   */
  async askChanged(down: ReadonlySet<string>, ageMsMax: number): Promise<boolean> {
    const nowMs = this.#deps.clock.nowMs()
    const stateOf = ({ name, tags }: SerfMember) => JSON.stringify([tags, down.has(name)])
    const isSmall = this.#deps.serf.members().length <= ASK_ALL_MAX
    const due = this.#members().filter(member => {
      const answer = this.#answers.get(member.name)
      if (answer?.state !== stateOf(member)) return true
      const ageMs = nowMs - answer.atMs
      const isUnwell =
        down.has(member.name) || this.hadTrouble(member.name) || unreadyPool({ member }) !== undefined
      // A service without a pool can crash without any change of tags.
      return isUnwell ? ageMs >= ageMsMax : isSmall && ageMs >= WELL_AGE_MS_MAX
    })
    await this.#ask(due, stateOf)
    return due.length > 0
  }

  /** Asks as many members as fit into one query. Unready members that were never asked are first, then the oldest answers. */
  async #ask(members: readonly SerfMember[], stateOf: (member: SerfMember) => string): Promise<void> {
    const atMs = this.#deps.clock.nowMs()
    const rankOf = (member: SerfMember) =>
      this.#answers.get(member.name)?.atMs ?? (unreadyPool({ member }) === undefined ? atMs : 0)
    const asked = members.toSorted((a, b) => rankOf(a) - rankOf(b)).slice(0, NODES_ASKED_MAX)
    const store = (member: SerfMember, services: Answer['services']) =>
      this.#answers.set(member.name, { state: stateOf(member), atMs, services })
    // Until the answer comes, the last one counts, and the member is not asked a second time.
    for (const member of asked) store(member, this.lastAnswers().get(member.name)?.services ?? [])
    const names = asked.map(({ name }) => name)
    const { answers } = await askAgents(this.#deps.peers, names, EVERYTHING)
    for (const member of asked) {
      const isNewest = this.#answers.get(member.name)?.atMs === atMs
      const answer = answers.get(member.name)
      if (isNewest && answer !== undefined) store(member, answer.services)
    }
  }

  #members(): SerfMember[] {
    const { serf } = this.#deps
    const self = serf.local().name
    return serf.members().filter(member => member.name !== self && canBeAsked(member))
  }
}

/** A member without a tag such as `pool.web` or `scale.web` serves no pool, or does not run Muster. */
export function canBeAsked({ status, tags }: SerfMember): boolean {
  return status === 'alive' && (poolsIn(tags).length > 0 || sharesIn(tags).size > 0)
}
