import {
  backoffMs,
  type Clock,
  crowdPauseMs,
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
/** The pause after a fetch. It grows while the fetches do not help. */
const BACKOFF = { minMs: 20, maxMs: 10_000 }
/**
 * The size of all copies together. 200 hosts with 100 services each have 30,000 entries. A member can invent
 * others, and each entry costs time in each pass.
 */
const TOTAL_MAX = { bytes: 16 * 1024 * 1024, entries: 40_000 }
/**
 * The pause after reading a record with more entries than this. A member can answer all fetches at once with
 * the largest record, and the agent must answer others in between.
 */
const LARGE_RECORD = { entries: 256, pauseMs: 100 }

/** A large document that belongs to a record. The record has only its version. */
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

interface Known {
  /** The member as gossip knows it, and the same with its record. */
  member: SerfMember
  extended: SerfMember & Announcer
  copy: RecordCopy
  /** The last response. It can be newer than the member's tags, and then counts when those arrive. */
  fetched?: RecordCopy | undefined
  attachment?: Attachment | undefined
  /** The fetches since the copy was last complete. */
  attempts: number
  nextFetchMs: number
}

/**
 * The records of all members. Most changes come in a member's tags. If this agent has missed one, it asks that
 * member, and then also others, because the link to the member may be cut. The digest in the tags shows a lie.
 */
export class MemberRecords {
  readonly #deps: RecordsDeps
  readonly #self: string
  readonly #known = new Map<string, Known>()
  readonly #fetching = new Set<string>()
  readonly #largeReads = new JobQueue()
  readonly #attached = new Map<string, () => Attachment | undefined>()
  readonly #timer: TickTimer
  readonly #reportChange: () => void
  #wanted: string | undefined
  #isStopped = false

  /** The end of `scope` stops the fetches. */
  constructor(deps: RecordsDeps, scope: Scope) {
    this.#deps = deps
    this.#self = deps.serf.local().name
    this.#timer = new TickTimer(deps.clock, () => this.#pass())
    this.#reportChange = deps.serf.extendMembers(member => this.#follow(member).extended)
    scope.defer(deps.serf.onChange(() => this.#pass()))
    scope.defer(() => {
      this.#isStopped = true
      this.#timer.stop()
    })
    this.#pass()
  }

  /** Adds an attachment to this host's record. @param read returns undefined while it is not known */
  attach(name: string, read: () => Attachment | undefined): void {
    this.#attached.set(name, read)
  }

  /** Fetches this attachment of each member from now on. Undefined fetches none. */
  want(name: string | undefined): void {
    if (name === this.#wanted) return
    this.#wanted = name
    this.#pass()
  }

  /** Returns the last version of the wanted attachment that a member has sent. */
  attachmentOf(member: string): Attachment | undefined {
    return this.#known.get(member)?.attachment
  }

  /** Answers another agent, or a command. @throws NotFoundError */
  answer({ member, attachment = '' }: RequestOf<typeof FETCH>): ResponseOf<typeof FETCH> {
    if (member === this.#self)
      return { lines: this.#deps.own().lines, attachment: this.#attached.get(attachment)?.() }
    const known = this.#known.get(member)
    if (known === undefined) throw new NotFoundError('that host is not a member of the cluster')
    return { lines: known.copy.lines }
  }

  /** Brings a member's copy up to its tags. */
  #follow(member: SerfMember): Known {
    const known: Known = this.#known.get(member.name) ?? {
      member: { ...member, tags: {} },
      extended: member,
      copy: RecordCopy.EMPTY,
      attempts: 0,
      nextFetchMs: 0,
    }
    this.#known.set(member.name, known)
    if (member.name === this.#self) known.copy = this.#deps.own()
    else if (member.tags !== known.member.tags)
      known.copy = known.copy.after(member.tags, known.fetched)
    if (member !== known.member || known.copy.record !== known.extended.record)
      known.extended = { ...member, record: known.copy.record }
    known.member = member
    return known
  }

  #pass(): void {
    const { clock, serf } = this.#deps
    if (this.#isStopped) return
    const members = serf.members()
    const names = new Set(members.map(({ name }) => name))
    const nowMs = clock.nowMs()
    let nextMs = Number.POSITIVE_INFINITY
    // Members that have not answered come last, so invented ones delay no real one.
    for (const known of [...this.#known.values()].sort((a, b) => a.attempts - b.attempts)) {
      const { name } = known.member
      if (!names.has(name)) this.#known.delete(name)
      else if (!this.#lacksSomething(known)) Object.assign(known, { attempts: 0, fetched: undefined })
      else if (nowMs < known.nextFetchMs) nextMs = Math.min(nextMs, known.nextFetchMs)
      else if (!this.#fetching.has(name) && this.#fetching.size < FETCHES_AT_ONCE_MAX)
        void this.#fetch(known, members)
    }
    if (Number.isFinite(nextMs)) this.#timer.schedule(Math.max(nextMs, nowMs + crowdPauseMs(members)))
  }

  #lacksSomething({ member, copy: { record }, attachment }: Known): boolean {
    if (member.name === this.#self || !isUp(member)) return false
    const version = record.attachments.get(this.#wanted ?? '')
    return record.isStale || (version !== undefined && version !== attachment?.version)
  }

  async #fetch(known: Known, members: readonly SerfMember[]): Promise<void> {
    const { clock, random } = this.#deps
    const { name } = known.member
    this.#fetching.add(name)
    const asked = [this.#ask(known, name)]
    if (known.attempts > 0 && known.copy.record.isStale) {
      const others = members.filter(other => isUp(other) && ![name, this.#self].includes(other.name))
      asked.push(
        ...shuffle(others, random)
          .slice(0, 1)
          .map(other => this.#ask(known, other.name)),
      )
    }
    await Promise.all(asked)
    this.#fetching.delete(name)
    known.nextFetchMs = clock.nowMs() + backoffMs(BACKOFF, known.attempts++)
    this.#timer.schedule(clock.nowMs() + crowdPauseMs(members))
  }

  /** Asks one agent for a member's record. Never rejects. */
  async #ask(known: Known, source: string): Promise<void> {
    const isOwner = source === known.member.name
    const { responses } = await this.#deps.peers.askEach(
      [source],
      FETCH,
      { member: known.member.name, ...(isOwner && this.#wanted && { attachment: this.#wanted }) },
      { timeoutMs: FETCH_TIMEOUT_MS, purpose: isOwner ? 'record' : undefined },
    )
    const response = responses.get(source)
    if (response === undefined) return
    if (response.lines.length <= LARGE_RECORD.entries) return this.#read(known, response, isOwner)
    await this.#largeReads.run(async () => {
      this.#read(known, response, isOwner)
      if (!this.#isStopped) await sleep(this.#deps.clock, LARGE_RECORD.pauseMs)
    })
  }

  #read(known: Known, response: ResponseOf<typeof FETCH>, isOwner: boolean): void {
    if (this.#isStopped) return
    if (isOwner) known.attachment = response.attachment ?? known.attachment
    if (known.copy.record.isStale && this.#hasRoomFor(known, response.lines.length)) {
      const fetched = RecordCopy.EMPTY.with(response.lines)
      if (isOwner) known.fetched = fetched
      known.copy = known.copy.after(known.member.tags, fetched)
    }
    this.#reportChange()
  }

  /** A record must leave as much room as it takes, so a few large ones do not keep the small ones out. */
  #hasRoomFor(own: Known, entries: number): boolean {
    const others = [...this.#known.values()].filter(known => known !== own)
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
