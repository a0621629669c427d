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
 * The shortest pause between two pings. The pause grows for as long as the member doesn't respond, and
 * reaches `PAUSE_MS_MAX` after 100 seconds.
 */
const PAUSE_MS_MIN = 250
const PAUSE_MS_MAX = 5_000
const PAUSE_PER_SILENCE = 1 / 20
/**
 * The pause before a member is pinged again is at least this value multiplied by the number of members
 * that are waiting for a ping. This limits repeated pings to about 50 per second in total, however many
 * members an attacker has faked.
 */
const REPEAT_SPACING_MS = 20
/** An alert is raised after this time without a response. A single lost packet must not raise it. */
const WARN_AFTER_MS = 3_000

interface PingsDeps {
  readonly clock: Clock
  readonly log: Log
  readonly ping: (member: string, address: Address) => Promise<PingResult>
  /**
   * True if gossip is encrypted. Only then is a new member pinged, to check that it really exists and
   * that an attacker isn't just replaying its recorded packets. Without a key, anyone can join anyway,
   * so a ping would prove nothing.
   */
  readonly hasClusterKey: boolean
}

interface PingedMember {
  readonly address: Address
  readonly hasFailed: boolean
  readonly isContainer: boolean
  readonly sinceMs: number
  /** True if the member's agent has responded to a ping since the member joined or failed. */
  isConfirmed: boolean
  last: PingResult | undefined
  /** Stops pinging this member. */
  abort: AbortController
}

/**
 * Pings other agents directly, in three cases where gossip is not enough (docs/decisions/0021):
 * - A member is new. Its gossip could consist of replayed packets, so it is pinged until it responds.
 * - A member has failed. It is pinged continuously, because only a response can bring its servers back.
 * - A member runs in a container, and its server is down. The ping shows whether the container has
 *   exited.
 */
export class MemberPings {
  readonly #deps: PingsDeps
  readonly #changes: Listeners
  readonly #members = new Map<string, PingedMember>()
  /** The IP address at which each member last responded. It is kept after the member leaves. */
  #respondedAtIp = new Map<string, string | undefined>()
  /** The number of members that are waiting for their next ping. */
  #waitingCount = 0
  #isStopped = false

  constructor(deps: PingsDeps) {
    this.#deps = deps
    this.#changes = new Listeners('pings', deps.log)
  }

  /**
   * Calls the listener when the result of `getAgentState` may have changed.
   * @returns a function that removes the listener
   */
  onChange(listener: () => void): () => void {
    return this.#changes.add(listener)
  }

  /**
   * Sets the members to track.
   * @param members the other members that have or will have servers
   */
  trackMembers(members: readonly SerfMember[]): void {
    this.#respondedAtIp = new Map(members.map(({ name }) => [name, this.#respondedAtIp.get(name)]))
    const present = members.filter(({ status }) => status !== 'left')
    const names = new Set(present.map(({ name }) => name))
    for (const [name, { abort }] of this.#members) {
      if (names.has(name)) continue
      abort.abort()
      this.#members.delete(name)
    }
    for (const member of present) this.#trackMember(member)
  }

  /**
   * Pings the member if its agent runs in a container, to find out whether the container has exited.
   * Call this when health checks of one of the member's servers start failing.
   */
  pingIfContainer(name: string): void {
    const pinged = this.#members.get(name)
    if (pinged?.isContainer === true) void this.#pingRepeatedly(name, pinged)
  }

  /**
   * Returns the state of a member's agent according to the pings, or undefined if the member isn't
   * tracked. `gone` means that the agent runs in a container and refused the ping.
   */
  getAgentState(name: string): WantedServer['agent'] {
    const pinged = this.#members.get(name)
    if (pinged === undefined) return undefined
    if (pinged.isContainer && pinged.last === 'refused') return 'gone'
    return (pinged.hasFailed ? pinged.last === 'answered' : pinged.isConfirmed) ? 'answers' : 'silent'
  }

  /**
   * Returns true if the member has responded to a ping at its current IP address. This proves that the
   * member exists, and that an attacker isn't just replaying its recorded gossip. Always returns true
   * if there is no cluster key, because anyone can then join anyway.
   */
  hasResponded({ name, ip }: SerfMember): boolean {
    return !this.#deps.hasClusterKey || this.#respondedAtIp.get(name) === ip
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
    this.trackMembers([])
  }

  #trackMember({ name, ip, port, status, tags }: SerfMember): void {
    const before = this.#members.get(name)
    const hasFailed = status === 'failed'
    const isSameAddress = before?.address.ip === ip && before.address.port === port
    const isContainer = isContainerAgent(tags)
    if (isSameAddress && before.hasFailed === hasFailed && before.isContainer === isContainer) return
    before?.abort.abort()
    const hasJustAnswered = isSameAddress && before.last === 'answered'
    const pinged: PingedMember = {
      address: { ip, port },
      hasFailed,
      isContainer,
      sinceMs: this.#deps.clock.nowMs(),
      isConfirmed: !hasFailed && (hasJustAnswered || !this.#deps.hasClusterKey),
      last: hasFailed && isSameAddress && before.last === 'refused' ? 'refused' : undefined,
      abort: new AbortController(),
    }
    this.#members.set(name, pinged)
    if (!pinged.isConfirmed) void this.#pingRepeatedly(name, pinged)
  }

  async #pingRepeatedly(name: string, pinged: PingedMember): Promise<void> {
    const { clock, ping } = this.#deps
    pinged.abort.abort()
    pinged.abort = new AbortController()
    const { signal } = pinged.abort
    const startMs = clock.nowMs()
    while (!signal.aborted && !this.#isStopped) {
      const result = await ping(name, pinged.address)
      if (signal.aborted) return
      const before = this.getAgentState(name)
      // Once a ping was refused, keep that result until the member responds. A later timeout doesn't
      // replace it.
      if (result !== 'silent' || pinged.last !== 'refused') pinged.last = result
      pinged.isConfirmed ||= result === 'answered'
      if (result === 'answered') this.#respondedAtIp.set(name, pinged.address.ip)
      if (this.getAgentState(name) !== before) this.#changes.notify()
      if (result === 'answered' && !pinged.hasFailed) return
      const pauseMs = Math.max(
        PAUSE_MS_MIN,
        Math.min(PAUSE_MS_MAX, (clock.nowMs() - startMs) * PAUSE_PER_SILENCE),
        ++this.#waitingCount * REPEAT_SPACING_MS,
      )
      await sleep(clock, pauseMs, signal).catch(() => undefined) // rejects only when aborted
      this.#waitingCount--
    }
  }
}
