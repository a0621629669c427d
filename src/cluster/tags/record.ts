/**
 * A host's record describes what the host runs and, on a load balancer, how many replicas the traffic
 * needs (docs/decisions/0061). A record can be far larger than Serf's 512-byte limit for tags, so the
 * `muster.record` tag carries only the record's digest and as many of its newest entries as fit. Other
 * members apply those entries to their own copy of the record. If the copy then doesn't match the
 * digest, they fetch the whole record (see `cluster/records`). This file does no I/O.
 */
import { hash } from 'node:crypto'
import { deflateRawSync, inflateRawSync } from 'node:zlib'
import * as z from 'zod'
import { HOST_REPLICAS_MAX, memoize, REPLICAS_MAX } from '../../base/tools/index.ts'
import { emptyLocalReplicas, type LocalReplicas, UNSCHEDULABLE_REASONS } from './local-replicas.ts'
import { isPoolName, listPoolTags, RECORD_TAG, type Tags } from './tags.ts'

/**
 * The size limits of a record. The entry for a service with `scale` takes about 250 bytes, so a record
 * has room for 1,000 such services.
 */
export const RECORD_LIMITS = { entries: 4_096, bytes: 256 * 1024 } as const
/**
 * Limits how much of the record goes into the `muster.record` tag: the number of entries, the number of
 * recent changes, and their size before compression. More than 16 changes rarely fit in the tag.
 */
const TAG_LIMITS = { entries: 32, changes: 16, bytes: 4_096 }

/**
 * An upper limit for Unix times in milliseconds, low enough that JavaScript can format any time up to
 * it.
 */
const TIME_MS_MAX = 1e14

const count = (max: number) => z.int().min(0).max(max).default(0)
const flag = z.boolean().default(false)
const deployNumber = count(Number.MAX_SAFE_INTEGER)

/** Parses `LocalReplicas`. Missing fields get their defaults from `emptyLocalReplicas`. */
export const LocalReplicasSchema: z.ZodType<LocalReplicas> = z
  .object({
    min: count(REPLICAS_MAX),
    max: count(REPLICAS_MAX),
    pool: z.string().refine(isPoolName).optional(),
    desired: count(REPLICAS_MAX),
    serving: count(HOST_REPLICAS_MAX),
    starting: count(HOST_REPLICAS_MAX),
    failed: count(HOST_REPLICAS_MAX),
    marked: count(HOST_REPLICAS_MAX),
    capacity: count(HOST_REPLICAS_MAX),
    unschedulable: z.enum(UNSCHEDULABLE_REASONS).optional().catch(undefined),
    isDrained: flag,
    isOutdated: flag,
    took: deployNumber,
    stopping: count(HOST_REPLICAS_MAX),
    megabytes: count(2 ** 24),
    concurrency: count(1e6),
    isSettling: flag,
    isUnstable: flag,
    vetoesMove: flag,
  })
  .refine(({ min, max }) => min <= max)
  .transform(fields => emptyLocalReplicas(fields))

/**
 * The sections of a record, each with the schema of its entries' values. Agents ignore sections and
 * fields that they don't know.
 */
const SECTIONS = {
  /** The host's endpoints in each pool, in the format of a `pool.*` tag (see `endpoints.ts`). */
  pools: z.string().max(4_096),
  /**
   * The pools in which a server that uses a volume is about to become ready, so that requests should
   * wait for it. The server is either being replaced by a new instance, or starting for the first time.
   */
  coming: z.literal(true),
  /** The host's local replicas of each service that has a `scale` setting. */
  replicas: LocalReplicasSchema,
  /**
   * The deploy numbers of each application. `complete` is the last completed deploy, and `tried` is the
   * deploy whose servers currently run under a lease, if any.
   */
  deploys: z.object({ complete: deployNumber, tried: deployNumber.unwrap().optional() }),
  /**
   * The state of each scheduled service. `nextMs` is when it is next due, and `startMs` is when its
   * current run on this host started. A time of 0 means that there is none.
   */
  schedules: z.object({ canRun: flag, nextMs: count(TIME_MS_MAX), startMs: count(TIME_MS_MAX) }),
  /** The number of replicas that each pool needs for this load balancer's traffic. */
  wanted: count(REPLICAS_MAX),
  /** The servers that this load balancer considers to be down, keyed by `host` or `host:port`. */
  down: z.literal(true),
  /**
   * Where this load balancer's HAProxy accepts connections, keyed by port. The value is an IP address, or
   * empty for all of the host's addresses.
   */
  listens: z.union([z.literal(''), z.ipv4(), z.ipv6()]),
  /**
   * Decides which load balancer calls each pool's orchestrator. The load balancer with the lowest
   * `rank` makes the call, and failed calls raise its rank.
   */
  calls: z.object({ rank: count(1e9), isCalling: flag }),
  /** The applications that may connect to each of the host's ports (see `host/firewall/access.ts`). */
  ports: z.string().max(4_096),
  /** The conditions that currently apply to the host, keyed by `HostCondition`. */
  conditions: z.literal(true),
  /**
   * The version of each attachment, keyed by name. An attachment is a document that only some members
   * need, and they fetch it together with the whole record.
   */
  attachments: z.string().max(64),
}

/**
 * A condition of an entire host that explains other alerts. A host that has left the cluster keeps the
 * `stopping` condition.
 */
export type HostCondition = 'stopping' | 'starting' | 'overloaded'

export type Section = keyof typeof SECTIONS
export type EntryOf<S extends Section> = Readonly<z.output<(typeof SECTIONS)[S]>>

export type HostRecord = { readonly [S in Section]: ReadonlyMap<string, EntryOf<S>> } & {
  /** True while some entries may be old or missing, because the whole record has not arrived yet. */
  readonly isStale: boolean
}

/**
 * The fields of a member that describe what it runs. `cluster/records` adds `record` to the members
 * that Serf returns.
 */
export interface Announcer {
  readonly tags: Tags
  readonly record?: HostRecord | undefined
}

/**
 * Returns a member's record. If the member has no `record` field, the record is built from its tags
 * alone.
 */
export function recordOf({ tags, record }: Announcer): HostRecord {
  return record ?? parseRecordFromTags(tags)
}

const parseRecordFromTags = memoize((tags: Tags) => RecordCopy.EMPTY.applyTags(tags).record)

/**
 * A record entry as it is sent between agents: `[section, name, value]` encoded as JSON. A line without
 * a value deletes the entry.
 */
type Line = string

/**
 * One immutable version of a record. It holds both the raw lines, from which the digest is computed,
 * and the parsed entries.
 */
export class RecordCopy {
  static readonly EMPTY = new RecordCopy(new Map(), {
    ...(Object.fromEntries(
      Object.keys(SECTIONS).map(section => [section, new Map()]),
    ) as never as HostRecord),
    isStale: false,
  })

  /** Maps `section/name` to its line. */
  readonly #lines: ReadonlyMap<string, Line>
  readonly record: HostRecord
  #digest: string | undefined
  #bytes: number | undefined

  private constructor(lines: ReadonlyMap<string, Line>, record: HostRecord) {
    this.#lines = lines
    this.record = record
  }

  get lines(): Line[] {
    return [...this.#lines.values()]
  }

  get digest(): string {
    return (this.#digest ??= hash('sha256', this.lines.sort().join('\n'), 'base64url').slice(0, 12))
  }

  get bytes(): number {
    return (this.#bytes ??= countBytes(this.lines))
  }

  get size(): number {
    return this.#lines.size
  }

  getLine(section: Section, name: string): Line | undefined {
    return this.#lines.get(`${section}/${name}`)
  }

  /**
   * Returns a new copy with these lines applied. Returns this copy unchanged if the result would exceed
   * `RECORD_LIMITS`.
   */
  with(changes: readonly Line[]): RecordCopy {
    const lines = new Map(this.#lines)
    const sections = new Map<Section, Map<string, unknown>>()
    for (const line of changes) {
      const [section, name, value] = parseLine(line) ?? []
      const key = `${section}/${name}`
      if (section === undefined || name === undefined || lines.get(key) === line) continue
      if (value === undefined) lines.delete(key)
      else lines.set(key, line)
      if (!isSection(section)) continue
      const entries = sections.get(section) ?? new Map<string, unknown>(this.record[section])
      sections.set(section, entries)
      // Invalid names in `pools` are kept, so that `endpoints.ts` can report them to the operator.
      const hasValidName = section === 'pools' || section === 'down' || isPoolName(name)
      const entry = value !== undefined && hasValidName && SECTIONS[section].safeParse(value)
      if (entry && entry.success) entries.set(name, entry.data)
      else entries.delete(name)
    }
    const copy = new RecordCopy(lines, { ...this.record, ...Object.fromEntries(sections) })
    return lines.size > RECORD_LIMITS.entries || copy.bytes > RECORD_LIMITS.bytes ? this : copy
  }

  /**
   * Updates this copy of a member's record with the entries in the member's tags, and returns the
   * result. If the result doesn't match the digest in the tags, it is marked as stale.
   * @param fetched A complete copy of the record, which may have come from any member. If the updated
   *   copy doesn't match the digest, the same update is tried on `fetched`, and is used if it matches.
   */
  applyTags(tags: Tags, fetched?: RecordCopy): RecordCopy {
    const tag = tags[RECORD_TAG]
    if (tag === undefined)
      return RecordCopy.EMPTY.with(
        listPoolTags(tags).map(([pool, text]) => encodeLine('pools', pool, text)),
      )
    const [digest, compressed = ''] = tag.split('.')
    const newest = decompressLines(compressed)
    const updated = this.with(newest)
    if (updated.digest === digest) return updated.#withStaleFlag(false)
    for (const base of [fetched ?? [], RecordCopy.EMPTY].flat()) {
      const whole = base.with(newest)
      if (whole.digest === digest) return whole
    }
    return updated.#withStaleFlag(true)
  }

  #withStaleFlag(isStale: boolean): RecordCopy {
    return new RecordCopy(this.#lines, { ...this.record, isStale })
  }
}

/**
 * This host's record. It tracks which entries changed most recently, because the `muster.record` gossip
 * tag is small, and carries only the newest entries if the whole record doesn't fit.
 */
export class OwnRecord {
  #copy = RecordCopy.EMPTY
  /** The most recent changes, keyed by `section/name` and ordered from oldest to newest. */
  readonly #changes = new Map<string, Line>()

  /** The current version of the record. Every change replaces it with a new object. */
  get copy(): RecordCopy {
    return this.#copy
  }

  /**
   * Replaces all entries of a section.
   * @returns False if the record would exceed `RECORD_LIMITS`, in which case it is left unchanged.
   */
  set<S extends Section>(section: S, entries: ReadonlyMap<string, EntryOf<S>>): boolean {
    const changes = [...new Set([...this.#copy.record[section].keys(), ...entries.keys()])]
      .map(name => ({ name, line: encodeLine(section, name, entries.get(name)) }))
      .filter(({ name, line }) => line !== this.#copy.getLine(section, name))
    if (changes.length === 0) return true
    const next = this.#copy.with(changes.map(({ line }) => line))
    if (next === this.#copy) return false
    this.#copy = next
    for (const { name, line } of changes) {
      this.#changes.delete(`${section}/${name}`)
      this.#changes.set(`${section}/${name}`, line)
    }
    for (const key of [...this.#changes.keys()].slice(0, -TAG_LIMITS.changes)) this.#changes.delete(key)
    return true
  }

  /**
   * Builds the value of `RECORD_TAG` from the digest and as many of the newest entries as fit in
   * `bytesMax`. The digest is always included, even if it doesn't fit.
   */
  buildTagValue(bytesMax: number): string {
    const { digest, lines } = this.#copy
    const tagWith = (carried: readonly Line[]) => {
      if (carried.length > TAG_LIMITS.entries || countBytes(carried) > TAG_LIMITS.bytes)
        return undefined
      const tag = `${digest}.${deflateRawSync(carried.join('\n'), { memLevel: 4 }).toString('base64url')}`
      return tag.length <= bytesMax ? tag : undefined
    }
    let tag = tagWith(lines)
    const changes = [...this.#changes.values()]
    for (let size = changes.length; tag === undefined && size > 0; size = Math.floor(size * 0.7))
      tag = tagWith(changes.slice(-size))
    return tag ?? digest
  }
}

function encodeLine(section: Section, name: string, value: unknown): Line {
  if (value === undefined) return JSON.stringify([section, name])
  if (typeof value !== 'object') return JSON.stringify([section, name, value])
  // Omit fields that are 0 or false, because the schemas restore them as defaults.
  const fields = Object.entries(value ?? {}).filter(([, field]) => field)
  return JSON.stringify([section, name, Object.fromEntries(fields)])
}

function parseLine(line: Line): [section: string, name: string, value?: unknown] | undefined {
  try {
    const [section, name, value] = JSON.parse(line) as unknown[]
    return typeof section === 'string' && typeof name === 'string' ? [section, name, value] : undefined
  } catch {
    return undefined
  }
}

function decompressLines(text: string): Line[] {
  try {
    const bytes = inflateRawSync(Buffer.from(text, 'base64url'), { maxOutputLength: TAG_LIMITS.bytes })
    return bytes.toString().split('\n', TAG_LIMITS.entries)
  } catch {
    return [] // the digest won't match, so the whole record will be fetched
  }
}

function isSection(name: string): name is Section {
  return Object.hasOwn(SECTIONS, name)
}

function countBytes(lines: readonly Line[]): number {
  return lines.reduce((sum, line) => sum + line.length + 1, 0)
}
