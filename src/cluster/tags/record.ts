/**
 * A host's record says what it runs and, on a balancer, what it wants (docs/decisions/0061). It can be far larger
 * than Serf's 512 bytes of tags. So the tag `muster.record` has its digest, and as many of its newest entries as fit.
 * A reader whose copy then has another digest asks for the whole record (`cluster/records`). Pure.
 */
import { hash } from 'node:crypto'
import { deflateRawSync, inflateRawSync } from 'node:zlib'
import * as z from 'zod'
import { HOST_REPLICAS_MAX, memoize, REPLICAS_MAX } from '../../base/tools/index.ts'
import { emptyLocalReplicas, type LocalReplicas, UNSCHEDULABLE_REASONS } from './local-replicas.ts'
import { isPoolName, poolTagsIn, RECORD_TAG, type Tags } from './tags.ts'

/** A service with `scale` takes about 250 bytes, so a record has room for 1,000 of them. */
export const RECORD_LIMITS = { entries: 4_096, bytes: 256 * 1024 } as const
/** The most entries that a tag carries, and their length before compression. More than 16 changes seldom fit. */
const TAG_LIMITS = { entries: 32, changes: 16, bytes: 4_096 }

/** JavaScript can format each Unix time up to this one. */
const TIME_MS_MAX = 1e14

const count = (max: number) => z.int().min(0).max(max).default(0)
const flag = z.boolean().default(false)
const deployNumber = count(Number.MAX_SAFE_INTEGER)

/** Reads `LocalReplicas`. A field that is missing has its value in `emptyLocalReplicas`. */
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

/** The sections of a record, and the value of one entry in each. Readers skip what they do not know. */
const SECTIONS = {
  /** By pool: the host's endpoints, in the form of a `pool.*` tag (`endpoints.ts`). */
  pools: z.string().max(4_096),
  /** By pool: a server with data is out of traffic for a planned switch, or starts for the first time. */
  coming: z.literal(true),
  /** By service with `scale`. */
  replicas: LocalReplicasSchema,
  /** By application: the number of the last complete deploy, and of one whose servers run under a lease. */
  deploys: z.object({ complete: deployNumber, tried: deployNumber.unwrap().optional() }),
  /** By scheduled service: its next due time, and the start of the run that runs on the host now. 0 is none. */
  schedules: z.object({ canRun: flag, nextMs: count(TIME_MS_MAX), startMs: count(TIME_MS_MAX) }),
  /** By pool: the replicas that a balancer's traffic needs. */
  wanted: count(REPLICAS_MAX),
  /** By `host` or `host:port`: the servers that are down on a balancer. */
  down: z.literal(true),
  /** By pool: a balancer's turn to call the orchestrator. The lowest rank calls, and failed calls raise it. */
  calls: z.object({ rank: count(1e9), isCalling: flag }),
  /** By `HostCondition`. */
  conditions: z.literal(true),
  /** By name: the version of a document that only some members want. They get it with the whole record. */
  attachments: z.string().max(64),
}

/** A state of a whole host that explains other alerts. A host that has left keeps `stopping`. */
export type HostCondition = 'stopping' | 'starting' | 'overloaded'

export type Section = keyof typeof SECTIONS
export type EntryOf<S extends Section> = Readonly<z.output<(typeof SECTIONS)[S]>>

export type HostRecord = { readonly [S in Section]: ReadonlyMap<string, EntryOf<S>> } & {
  /** True while some entries may be old or missing, because the whole record has not arrived yet. */
  readonly isStale: boolean
}

/** A member, or any part of one that says what it runs. `cluster/records` adds `record` to Serf's members. */
export interface Announcer {
  readonly tags: Tags
  readonly record?: HostRecord | undefined
}

/** Returns a member's record. Without the field `record`, it has what the tags tell. */
export function recordOf({ tags, record }: Announcer): HostRecord {
  return record ?? recordInTags(tags)
}

const recordInTags = memoize((tags: Tags) => RecordCopy.EMPTY.after(tags).record)

/** An entry as it travels: the JSON of `[section, name, value]`. Without a value, it deletes the entry. */
type Line = string

/** One version of a record: its lines, of which the digest is made, and what they mean. Immutable. */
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
    return (this.#bytes ??= bytesOf(this.lines))
  }

  get size(): number {
    return this.#lines.size
  }

  lineOf(section: Section, name: string): Line | undefined {
    return this.#lines.get(`${section}/${name}`)
  }

  /** Returns a copy with these lines. It is unchanged if they would exceed `RECORD_LIMITS`. */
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
      // `endpoints.ts` names an invalid pool to the operator.
      const hasValidName = section === 'pools' || section === 'down' || isPoolName(name)
      const entry = value !== undefined && hasValidName && SECTIONS[section].safeParse(value)
      if (entry && entry.success) entries.set(name, entry.data)
      else entries.delete(name)
    }
    const copy = new RecordCopy(lines, { ...this.record, ...Object.fromEntries(sections) })
    return lines.size > RECORD_LIMITS.entries || copy.bytes > RECORD_LIMITS.bytes ? this : copy
  }

  /**
   * Returns the member's record after it has announced these tags. If entries are missing, the result is stale. It
   * then has the tag's entries, and the others of this copy.
   * @param fetched a whole record that some member has sent. It counts only if it leads to the tag's digest
   */
  after(tags: Tags, fetched?: RecordCopy): RecordCopy {
    const tag = tags[RECORD_TAG]
    if (tag === undefined)
      return RecordCopy.EMPTY.with(poolTagsIn(tags).map(([pool, text]) => lineFor('pools', pool, text)))
    const [digest, compressed = ''] = tag.split('.')
    const newest = decompress(compressed)
    const updated = this.with(newest)
    if (updated.digest === digest) return updated.#marked(false)
    for (const base of [fetched ?? [], RecordCopy.EMPTY].flat()) {
      const whole = base.with(newest)
      if (whole.digest === digest) return whole
    }
    return updated.#marked(true)
  }

  #marked(isStale: boolean): RecordCopy {
    return new RecordCopy(this.#lines, { ...this.record, isStale })
  }
}

/** This host's record. It remembers which entries have changed last, for the tag. */
export class OwnRecord {
  #copy = RecordCopy.EMPTY
  /** Maps `section/name` to its last change. The newest is last. */
  readonly #changes = new Map<string, Line>()

  /** A change replaces this object. */
  get copy(): RecordCopy {
    return this.#copy
  }

  /**
   * Replaces all entries of a section.
   * @returns false if the record would exceed `RECORD_LIMITS`. Then it is unchanged
   */
  set<S extends Section>(section: S, entries: ReadonlyMap<string, EntryOf<S>>): boolean {
    const changes = [...new Set([...this.#copy.record[section].keys(), ...entries.keys()])]
      .map(name => ({ name, line: lineFor(section, name, entries.get(name)) }))
      .filter(({ name, line }) => line !== this.#copy.lineOf(section, name))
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

  /** Returns the value of `RECORD_TAG`. It is longer than `bytesMax` only if the digest alone is. */
  tag(bytesMax: number): string {
    const { digest, lines } = this.#copy
    const tagWith = (carried: readonly Line[]) => {
      if (carried.length > TAG_LIMITS.entries || bytesOf(carried) > TAG_LIMITS.bytes) return undefined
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

function lineFor(section: Section, name: string, value: unknown): Line {
  if (value === undefined) return JSON.stringify([section, name])
  if (typeof value !== 'object') return JSON.stringify([section, name, value])
  // The schemas restore the fields that are 0 or false.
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

function decompress(text: string): Line[] {
  try {
    const bytes = inflateRawSync(Buffer.from(text, 'base64url'), { maxOutputLength: TAG_LIMITS.bytes })
    return bytes.toString().split('\n', TAG_LIMITS.entries)
  } catch {
    return [] // the digest then asks for the whole record
  }
}

function isSection(name: string): name is Section {
  return Object.hasOwn(SECTIONS, name)
}

function bytesOf(lines: readonly Line[]): number {
  return lines.reduce((sum, line) => sum + line.length + 1, 0)
}
