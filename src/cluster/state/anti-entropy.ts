/** Decides when this node announces the digest of its map, and with whom it syncs. */
import {
  backoffMs,
  type Clock,
  computeLargeClusterDelayMs,
  type Random,
  shuffle,
  TickTimer,
} from '../../base/tools/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import { getStateDigest } from '../tags/tags.ts'

/**
 * How many members announce any one digest in their tags. The other members that have the same digest
 * announce nothing, so that a write changes only a few tags, even in a large cluster.
 */
const ANNOUNCERS = 3
/**
 * A node waits a random time before it announces a digest, to see whether other members announce it
 * first. The longest wait is this value multiplied by the number of members.
 */
const DELAY_MS_PER_MEMBER = 100
const SYNCS_AT_ONCE_MAX = 2
/**
 * The delay before syncing with the same member again. It grows after each sync that fails or brings no
 * new entries.
 */
const BACKOFF = { minMs: 200, maxMs: 30_000 }
const FORMER_DIGESTS_MAX = 16

export interface AntiEntropyDeps {
  readonly clock: Clock
  readonly random: Random
  readonly serf: Pick<Serf, 'local' | 'members'>
  /** Returns the digest of this node's map. */
  readonly digest: () => string
  /** Announces the digest in this node's tag. An empty digest removes the tag. */
  readonly announce: (digest: string) => void
  /** Exchanges entries with a member. Never rejects. */
  readonly sync: (node: string) => Promise<unknown>
}

interface Announcer {
  readonly name: string
  readonly digest: string
}

/**
 * Keeps all copies of the replicated map equal. For each version of the map, a few members announce its
 * digest in a tag. A node that sees an unknown digest syncs with a member that announces it.
 */
export class AntiEntropy {
  readonly #deps: AntiEntropyDeps
  readonly #timer: TickTimer
  /**
   * The digests of the current and recent versions of this node's map. A member that announces one of
   * these digests has no entries that are new to this node.
   */
  #digests: readonly string[] = []
  #announced = ''
  #tagDueMs: number | undefined
  /** The syncs in progress, as a map from the other member's name to the digest that it announced. */
  readonly #syncing = new Map<string, string>()
  readonly #pauses = new Map<string, { readonly count: number; readonly untilMs: number }>()
  #nextSyncMs = Number.NEGATIVE_INFINITY
  #isStopped = false

  constructor(deps: AntiEntropyDeps) {
    this.#deps = deps
    this.#timer = new TickTimer(deps.clock, () => this.runPass())
  }

  /**
   * Announces the new digest after a local write. The usual random delay is skipped, because no other
   * member can have this digest yet.
   */
  announceNow(): void {
    this.#announce(this.#deps.digest())
    this.runPass()
  }

  /**
   * Returns true if another member announces a digest that matches neither the current version of this
   * node's map nor a recent one.
   */
  isBehind(): boolean {
    return this.#listPeersWithDigest().some(({ digest }) => this.#isUnknownDigest(digest))
  }

  /**
   * Announces this node's digest if needed, and starts the syncs that are due. Call it when the members
   * or the map have changed.
   */
  runPass(): void {
    if (this.#isStopped) return
    const ownDigest = this.#deps.digest()
    if (this.#digests[0] !== ownDigest)
      this.#digests = [ownDigest, ...this.#digests].slice(0, FORMER_DIGESTS_MAX)
    const nowMs = this.#deps.clock.nowMs()
    const announcers = this.#listPeersWithDigest()
    this.#updateTag(announcers, nowMs)
    if (nowMs >= this.#nextSyncMs) this.#startSyncs(announcers, nowMs)
    const pauseEnds = [...this.#pauses.values()].map(({ untilMs }) => untilMs)
    const dueTimes = [this.#tagDueMs ?? nowMs, this.#nextSyncMs, ...pauseEnds].filter(
      dueMs => dueMs > nowMs,
    )
    if (dueTimes.length > 0) this.#timer.schedule(Math.min(...dueTimes))
  }

  /** Stops the announcements and syncs. Can be called twice. */
  stop(): void {
    this.#isStopped = true
    this.#timer.stop()
  }

  #updateTag(announcers: readonly Announcer[], nowMs: number): void {
    const { serf, random } = this.#deps
    const ownDigest = this.#deps.digest()
    const self = serf.local().name
    // If too many members announce this digest, those whose names sort first keep announcing it and the
    // rest stop.
    const others = announcers.filter(
      ({ name, digest }) => digest === ownDigest && (this.#announced !== ownDigest || name < self),
    )
    const wanted = others.length < ANNOUNCERS ? ownDigest : ''
    if (wanted === this.#announced) {
      this.#tagDueMs = undefined
      return
    }
    this.#tagDueMs ??= nowMs + random.below(DELAY_MS_PER_MEMBER * serf.members().length + 1)
    if (nowMs >= this.#tagDueMs) this.#announce(wanted)
  }

  #announce(digest: string): void {
    this.#announced = digest
    this.#tagDueMs = undefined
    this.#deps.announce(digest)
  }

  #startSyncs(announcers: readonly Announcer[], nowMs: number): void {
    const candidates = announcers.filter(({ digest }) => this.#isUnknownDigest(digest))
    const names = new Set(candidates.map(({ name }) => name))
    for (const [name, { untilMs }] of this.#pauses)
      if (nowMs >= untilMs && !names.has(name)) this.#pauses.delete(name)
    for (const member of shuffle(candidates, this.#deps.random)) {
      if (this.#syncing.size === SYNCS_AT_ONCE_MAX) return
      const isPaused = nowMs < (this.#pauses.get(member.name)?.untilMs ?? nowMs)
      const isRunning =
        this.#syncing.has(member.name) || [...this.#syncing.values()].includes(member.digest)
      if (!isPaused && !isRunning) void this.#sync(member)
    }
  }

  async #sync({ name, digest }: Announcer): Promise<void> {
    const { clock } = this.#deps
    const before = this.#deps.digest()
    this.#syncing.set(name, digest)
    await this.#deps.sync(name)
    this.#syncing.delete(name)
    this.#nextSyncMs = clock.nowMs() + computeLargeClusterDelayMs(this.#deps.serf.members())
    // Pause even after a sync that brought new entries, so that a malicious member can't use up all of
    // this agent's time by constantly announcing more.
    const count = this.#deps.digest() === before ? (this.#pauses.get(name)?.count ?? 0) + 1 : 0
    this.#pauses.set(name, { count, untilMs: clock.nowMs() + backoffMs(BACKOFF, count) })
    this.runPass()
  }

  #isUnknownDigest(digest: string): boolean {
    return digest !== this.#deps.digest() && !this.#digests.includes(digest)
  }

  #listPeersWithDigest(): Announcer[] {
    const { serf } = this.#deps
    const self = serf.local().name
    return serf.members().flatMap(({ name, status, tags }) => {
      const digest = getStateDigest(tags)
      const isUp = status === 'alive' || status === 'leaving'
      return isUp && name !== self && digest !== undefined ? { name, digest } : []
    })
  }
}
