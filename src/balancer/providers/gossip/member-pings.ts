import {
  type Address,
  type Clock,
  formatAddress,
  Listeners,
  type Log,
  sleep,
} from '../../../base/tools/index.ts'
import type { PingResult } from '../../../gossip/memberlist/index.ts'
import type { WantedServer } from '../../pool/index.ts'
import type { AdmissionRefusal } from '../../routes/sentences.ts'
import type { SerfMember } from '../../../gossip/serf/index.ts'
import { isContainerAgent } from '../../../cluster/tags/index.ts'

/**
 * The shortest pause between two pings. The pause grows while the member does not answer, and reaches
 * `PAUSE_MS_MAX` after 100 s.
 */
const PAUSE_MS_MIN = 250
const PAUSE_MS_MAX = 5_000
const PAUSE_PER_SILENCE = 1 / 20
/**
 * Each waiting member makes the next pause this much longer. So invented members cause about 50 repeated
 * pings a second.
 */
const REPEAT_SPACING_MS = 20
/** An alert is raised after this time without a response. A single lost packet must not raise it. */
const WARN_AFTER_MS = 3_000

interface PingsDeps {
  readonly clock: Clock
  readonly log: Log
  readonly ping: (member: string, address: Address) => Promise<PingResult>
  /**
   * True if gossip is encrypted. Only then are new members pinged to detect replayed packets. Without a
   * key, anyone can join anyway, so a ping would prove nothing.
   */
  readonly hasClusterKey: boolean
}

interface Pinged {
  readonly address: Address
  readonly hasFailed: boolean
  readonly isContainer: boolean
  readonly sinceMs: number
  /** The agent has answered since the member has joined or failed. */
  isConfirmed: boolean
  last: PingResult | undefined
  /** Ends the pings. */
  abort: AbortController
}

/**
 * Pings other agents directly, in three cases where gossip is not enough (docs/decisions/0021):
 * - A member is new. Its gossip could be replayed packets, so it is pinged until it answers.
 * - A member has failed. It is pinged continuously, because only its response can bring its servers back.
 * - A member runs in a container, and its server is down. The ping shows whether the container has
 *   ended.
 */
export class MemberPings {
  readonly #deps: PingsDeps
  readonly #changes: Listeners
  readonly #members = new Map<string, Pinged>()
  /** The IP address at which each member has answered last. It stays after the member has left. */
  #answeredAt = new Map<string, string | undefined>()
  /** The number of members that wait for their next ping. */
  #waitingCount = 0
  #isStopped = false

  constructor(deps: PingsDeps) {
    this.#deps = deps
    this.#changes = new Listeners('pings', deps.log)
  }

  /**
   * Calls the listener when `agentOf` may have changed. @returns a function that removes the listener
   */
  onChange(listener: () => void): () => void {
    return this.#changes.add(listener)
  }

  /** Sets the members to track. @param members the other members that have or will have servers */
  follow(members: readonly SerfMember[]): void {
    this.#answeredAt = new Map(members.map(({ name }) => [name, this.#answeredAt.get(name)]))
    const present = members.filter(({ status }) => status !== 'left')
    const names = new Set(present.map(({ name }) => name))
    for (const [name, { abort }] of this.#members) {
      if (names.has(name)) continue
      abort.abort()
      this.#members.delete(name)
    }
    for (const member of present) this.#follow(member)
  }

  /** Call this when checks of one of the member's servers begin to fail. */
  doubt(name: string): void {
    const pinged = this.#members.get(name)
    if (pinged?.isContainer === true) void this.#run(name, pinged)
  }

  agentOf(name: string): WantedServer['agent'] {
    const pinged = this.#members.get(name)
    if (pinged === undefined) return undefined
    if (pinged.isContainer && pinged.last === 'refused') return 'gone'
    return (pinged.hasFailed ? pinged.last === 'answered' : pinged.isConfirmed) ? 'answers' : 'silent'
  }

  /** True if a member has ever answered at its IP address, so it is not invented. Without a cluster key, always true. */
  isReal({ name, ip }: SerfMember): boolean {
    return !this.#deps.hasClusterKey || this.#answeredAt.get(name) === ip
  }

  alerts(): AdmissionRefusal[] {
    const nowMs = this.#deps.clock.nowMs()
    return [...this.#members]
      .filter(
        ([, pinged]) =>
          !pinged.hasFailed && !pinged.isConfirmed && nowMs - pinged.sinceMs > WARN_AFTER_MS,
      )
      .map(([member, { address }]) => {
        return { code: 'member-unconfirmed', member, server: member, address: formatAddress(address) }
      })
  }

  stop(): void {
    this.#isStopped = true
    this.follow([])
  }

  #follow({ name, ip, port, status, tags }: SerfMember): void {
    const before = this.#members.get(name)
    const hasFailed = status === 'failed'
    const isSamePlace = before?.address.ip === ip && before.address.port === port
    const isContainer = isContainerAgent(tags)
    if (isSamePlace && before.hasFailed === hasFailed && before.isContainer === isContainer) return
    before?.abort.abort()
    const hasJustAnswered = isSamePlace && before.last === 'answered'
    const pinged: Pinged = {
      address: { ip, port },
      hasFailed,
      isContainer,
      sinceMs: this.#deps.clock.nowMs(),
      isConfirmed: !hasFailed && (hasJustAnswered || !this.#deps.hasClusterKey),
      last: hasFailed && isSamePlace && before.last === 'refused' ? 'refused' : undefined,
      abort: new AbortController(),
    }
    this.#members.set(name, pinged)
    if (!pinged.isConfirmed) void this.#run(name, pinged)
  }

  async #run(name: string, pinged: Pinged): Promise<void> {
    const { clock, ping } = this.#deps
    pinged.abort.abort()
    pinged.abort = new AbortController()
    const { signal } = pinged.abort
    const startMs = clock.nowMs()
    while (!signal.aborted && !this.#isStopped) {
      const result = await ping(name, pinged.address)
      if (signal.aborted) return
      const before = this.agentOf(name)
      // After a refused ping, silence changes nothing: only a response replaces `refused`.
      if (result !== 'silent' || pinged.last !== 'refused') pinged.last = result
      pinged.isConfirmed ||= result === 'answered'
      if (result === 'answered') this.#answeredAt.set(name, pinged.address.ip)
      if (this.agentOf(name) !== before) this.#changes.notify()
      if (result === 'answered' && !pinged.hasFailed) return
      const pauseMs = Math.max(
        PAUSE_MS_MIN,
        Math.min(PAUSE_MS_MAX, (clock.nowMs() - startMs) * PAUSE_PER_SILENCE),
        ++this.#waitingCount * REPEAT_SPACING_MS,
      )
      await sleep(clock, pauseMs, signal).catch(() => undefined) // aborted
      this.#waitingCount--
    }
  }
}
