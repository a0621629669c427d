import {
  backoffMs,
  type Clock,
  computeLargeClusterDelayMs,
  JobQueue,
  type Random,
  type Scope,
  shuffle,
  sleep,
  sumOf,
  TickTimer,
} from '../../base/tools/index.ts'
import type { Serf, SerfMember } from '../../gossip/serf/index.ts'
import { NotFoundError, type RequestOf, type ResponseOf } from '../api/index.ts'
import type { PeerRequests } from '../peers/index.ts'
import { type Announcer, RecordCopy } from '../tags/index.ts'

const FETCH = 'GET /internal/record'
const FETCH_TIMEOUT_MS = 3_000
const FETCHES_AT_ONCE_MAX = 16
/**
 * The delay before a member's record is fetched again. It grows with each fetch after which this
 * agent's copy of the record is still incomplete.
 */
const BACKOFF = { minMs: 20, maxMs: 10_000 }
/**
 * The limits on the total size of all copied records. For comparison, 200 hosts with 100 services each
 * have 30,000 entries. The limits are needed because a malicious member can announce fake members with
 * large records, and every entry slows down each pass of the agent's control loops.
 */
const TOTAL_MAX = { bytes: 16 * 1024 * 1024, entries: 40_000 }
/**
 * After parsing a record with more than `entries` entries, the agent waits for `pauseMs` before it
 * parses the next large record. This keeps the agent responsive if a malicious member responds to all
 * fetches at once with records of the maximum size.
 */
const LARGE_RECORD = { entries: 256, pauseMs: 100 }

/**
 * A large document that belongs to a record. The record itself contains only the document's version.
 */
export interface Attachment {
  readonly version: string
  readonly document: unknown
}

interface RecordsDeps {
  readonly clock: Clock
  readonly random: Random
  readonly serf: Pick<Serf, 'local' | 'members' | 'onChange' | 'extendMembers'>
  readonly peers: Pick<PeerRequests, 'askEach'>
  /** Returns this host's record. */
  readonly own: () => RecordCopy
}

interface TrackedMember {
  /** The member as Serf reports it. `extended` is the same member with its record added. */
  member: SerfMember
  extended: SerfMember & Announcer
  copy: RecordCopy
  /**
   * The record from the last fetch. It can be newer than the member's tags, which arrive by gossip. In
   * that case, it is kept here until tags with the matching digest arrive.
   */
  fetched?: RecordCopy | undefined
  attachment?: Attachment | undefined
  /** The number of fetches since the copy was last complete. */
  attempts: number
  nextFetchMs: number
}

/**
 * Keeps a copy of every member's record. Most changes to a record arrive in the member's tags. If this
 * agent missed a change, it fetches the record from the member that owns it. If that doesn't help, it
 * also asks other members for their copies, because the owner may be unreachable. A fetched record is
 * checked against the digest in the owner's tags, so a forged copy is detected.
 */
export class MemberRecords {
  readonly #deps: RecordsDeps
  readonly #self: string
  readonly #tracked = new Map<string, TrackedMember>()
  readonly #fetching = new Set<string>()
  readonly #largeReads = new JobQueue()
  readonly #attached = new Map<string, () => Attachment | undefined>()
  readonly #timer: TickTimer
  readonly #reportChange: () => void
  #wantedAttachment: string | undefined
  #isStopped = false

  /** Starts tracking the members' records. Fetching stops when `scope` is closed. */
  constructor(deps: RecordsDeps, scope: Scope) {
    this.#deps = deps
    this.#self = deps.serf.local().name
    this.#timer = new TickTimer(deps.clock, () => this.#startDueFetches())
    this.#reportChange = deps.serf.extendMembers(member => this.#syncWithTags(member).extended)
    scope.defer(deps.serf.onChange(() => this.#startDueFetches()))
    scope.defer(() => {
      this.#isStopped = true
      this.#timer.stop()
    })
    this.#startDueFetches()
  }

  /**
   * Adds an attachment to this host's record.
   * @param read Returns the attachment, or undefined if it isn't available yet.
   */
  attach(name: string, read: () => Attachment | undefined): void {
    this.#attached.set(name, read)
  }

  /**
   * Chooses which attachment to fetch from every member from now on. Pass undefined to stop fetching
   * attachments.
   */
  setWantedAttachment(name: string | undefined): void {
    if (name === this.#wantedAttachment) return
    this.#wantedAttachment = name
    this.#startDueFetches()
  }

  /**
   * Returns the attachment that was most recently fetched from a member, or undefined if there is none
   * yet.
   */
  attachmentOf(member: string): Attachment | undefined {
    return this.#tracked.get(member)?.attachment
  }

  /**
   * Responds to a request for a member's record from another agent or the CLI. The attachment is only
   * included for this host's own record.
   * @throws NotFoundError if the member is unknown.
   */
  respondToFetch({ member, attachment = '' }: RequestOf<typeof FETCH>): ResponseOf<typeof FETCH> {
    if (member === this.#self)
      return { lines: this.#deps.own().lines, attachment: this.#attached.get(attachment)?.() }
    const known = this.#tracked.get(member)
    if (known === undefined) throw new NotFoundError('that host is not a member of the cluster')
    return { lines: known.copy.lines }
  }

  /**
   * Updates the copy of a member's record from the member's current tags, and starts tracking the
   * member if it is new.
   */
  #syncWithTags(member: SerfMember): TrackedMember {
    const known: TrackedMember = this.#tracked.get(member.name) ?? {
      member: { ...member, tags: {} },
      extended: member,
      copy: RecordCopy.EMPTY,
      attempts: 0,
      nextFetchMs: 0,
    }
    this.#tracked.set(member.name, known)
    if (member.name === this.#self) known.copy = this.#deps.own()
    else if (member.tags !== known.member.tags)
      known.copy = known.copy.applyTags(member.tags, known.fetched)
    if (member !== known.member || known.copy.record !== known.extended.record)
      known.extended = { ...member, record: known.copy.record }
    known.member = member
    return known
  }

  #startDueFetches(): void {
    const { clock, serf } = this.#deps
    if (this.#isStopped) return
    const members = serf.members()
    const names = new Set(members.map(({ name }) => name))
    const nowMs = clock.nowMs()
    let nextMs = Number.POSITIVE_INFINITY
    // Fetch from the members with the fewest attempts first. Only a few fetches run at once, so fake
    // members that never respond could otherwise delay the real ones.
    for (const known of [...this.#tracked.values()].sort((a, b) => a.attempts - b.attempts)) {
      const { name } = known.member
      if (!names.has(name)) this.#tracked.delete(name)
      else if (!this.#needsFetch(known)) Object.assign(known, { attempts: 0, fetched: undefined })
      else if (nowMs < known.nextFetchMs) nextMs = Math.min(nextMs, known.nextFetchMs)
      else if (!this.#fetching.has(name) && this.#fetching.size < FETCHES_AT_ONCE_MAX)
        void this.#fetchRecord(known, members)
    }
    if (Number.isFinite(nextMs))
      this.#timer.schedule(Math.max(nextMs, nowMs + computeLargeClusterDelayMs(members)))
  }

  #needsFetch({ member, copy: { record }, attachment }: TrackedMember): boolean {
    if (member.name === this.#self || !isUp(member)) return false
    const version = record.attachments.get(this.#wantedAttachment ?? '')
    return record.isStale || (version !== undefined && version !== attachment?.version)
  }

  async #fetchRecord(known: TrackedMember, members: readonly SerfMember[]): Promise<void> {
    const { clock, random } = this.#deps
    const { name } = known.member
    this.#fetching.add(name)
    const asked = [this.#fetchRecordFrom(known, name)]
    if (known.attempts > 0 && known.copy.record.isStale) {
      const others = members.filter(other => isUp(other) && ![name, this.#self].includes(other.name))
      asked.push(
        ...shuffle(others, random)
          .slice(0, 1)
          .map(other => this.#fetchRecordFrom(known, other.name)),
      )
    }
    await Promise.all(asked)
    this.#fetching.delete(name)
    known.nextFetchMs = clock.nowMs() + backoffMs(BACKOFF, known.attempts++)
    this.#timer.schedule(clock.nowMs() + computeLargeClusterDelayMs(members))
  }

  /**
   * Fetches a member's record from the agent named `source`, which may be a different member. Never
   * rejects.
   */
  async #fetchRecordFrom(known: TrackedMember, source: string): Promise<void> {
    const isOwner = source === known.member.name
    const { responses } = await this.#deps.peers.askEach(
      [source],
      FETCH,
      {
        member: known.member.name,
        ...(isOwner && this.#wantedAttachment && { attachment: this.#wantedAttachment }),
      },
      { timeoutMs: FETCH_TIMEOUT_MS, purpose: isOwner ? 'record' : undefined },
    )
    const response = responses.get(source)
    if (response === undefined) return
    if (response.lines.length <= LARGE_RECORD.entries)
      return this.#applyResponse(known, response, isOwner)
    await this.#largeReads.run(async () => {
      this.#applyResponse(known, response, isOwner)
      if (!this.#isStopped) await sleep(this.#deps.clock, LARGE_RECORD.pauseMs)
    })
  }

  #applyResponse(known: TrackedMember, response: ResponseOf<typeof FETCH>, isOwner: boolean): void {
    if (this.#isStopped) return
    if (isOwner) known.attachment = response.attachment ?? known.attachment
    if (known.copy.record.isStale && this.#hasRoomFor(known, response.lines.length)) {
      const fetched = RecordCopy.EMPTY.with(response.lines)
      if (isOwner) known.fetched = fetched
      known.copy = known.copy.applyTags(known.member.tags, fetched)
    }
    this.#reportChange()
  }

  /**
   * Returns true if a fetched record with this many entries fits within `TOTAL_MAX`. There must be room
   * for twice that many entries, so that a few large records can't use up the whole limit and leave no
   * room for small ones.
   */
  #hasRoomFor(target: TrackedMember, entries: number): boolean {
    const others = [...this.#tracked.values()].filter(known => known !== target)
    const bytes = sumOf(others, ({ copy, fetched }) => copy.bytes + (fetched?.bytes ?? 0))
    return (
      bytes < TOTAL_MAX.bytes &&
      sumOf(others, ({ copy }) => copy.size) + 2 * entries <= TOTAL_MAX.entries
    )
  }
}

function isUp({ status }: SerfMember): boolean {
  return status === 'alive' || status === 'leaving'
}
