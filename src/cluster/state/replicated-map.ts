/**
 * A last-writer-wins map with size limits. It does no I/O, and gets the current time as an argument.
 *
 * The map keeps the newest entries that fit within its limits. That choice depends only on the entries,
 * never on the current time or the order in which they arrived. As a result, two maps that exchange
 * their entries end up equal, even when they are full. See docs/decisions/0047 for the reasons.
 */
import { createHash } from 'node:crypto'
import { isPlausibleTime } from '../../base/tools/index.ts'
import { RefusedError } from '../api/index.ts'
import { STATE_LIMITS, type StateEntry } from './entry.ts'

const DIGEST_CHARACTERS = 8

/**
 * A change to one key. Either the key got a newer entry, or its entry was dropped because the map
 * reached a limit.
 */
export interface EntryChange {
  readonly key: string
  readonly before: StateEntry | undefined
  readonly after: StateEntry | undefined
}

export class ReplicatedMap {
  /** The entries by key, the newest first. */
  #entries: ReadonlyMap<string, StateEntry>
  #digest: string

  /**
   * @param saved The entries that a previous agent saved. Their timestamps aren't checked against this
   *   host's clock, because the clock may be wrong now.
   */
  constructor(saved: readonly StateEntry[] = []) {
    this.#entries = selectNewestThatFit(saved)
    this.#digest = computeDigest(this.entries())
  }

  /** A short hash of all entries. It is empty for an empty map. */
  get digest(): string {
    return this.#digest
  }

  /** Returns the entry of a key. For a deleted key, that is a tombstone. */
  get(key: string): StateEntry | undefined {
    return this.#entries.get(key)
  }

  /** Returns all entries and tombstones, the newest first. */
  entries(): StateEntry[] {
    return [...this.#entries.values()]
  }

  /** Returns the entries of this map that are not among `others`. */
  listEntriesMissingFrom(others: readonly StateEntry[]): StateEntry[] {
    const known = new Set(others.map(serializeEntry))
    return this.entries().filter(entry => !known.has(serializeEntry(entry)))
  }

  /**
   * Writes a key, replacing its current entry even if that entry has a later timestamp (`stamp`). If
   * the map is full, the new entry is stamped as the newest and the oldest entry is dropped, so that a
   * malicious member can't block all writes by filling the map.
   * @param value The value as JSON, or undefined to write a tombstone.
   * @throws RefusedError if the entry is too long. The map is left unchanged.
   */
  write(key: string, value: string | undefined, writer: string, wallMs: number): EntryChange[] {
    const all = this.entries()
    const lastTombstone = all.filter(isTombstone)[STATE_LIMITS.tombstones - 1]
    const rival =
      value === undefined ? lastTombstone : this.computeFullness(writer) >= 1 ? all[0] : undefined
    const entriesToSupersede = [this.get(key), rival]
    const stamp = Math.max(
      Math.floor(wallMs),
      ...entriesToSupersede.map(entry => (entry?.stamp ?? 0) + 1),
    )
    const entry = { key, value, stamp, writer }
    if (countBytes(entry) > STATE_LIMITS.entryBytes)
      throw new RefusedError(
        `cannot store ${key}: the entry is too long (${countBytes(entry)} bytes, and the limit is ${STATE_LIMITS.entryBytes}); nothing was changed`,
      )
    return this.#add([entry])
  }

  /**
   * Returns how full the map is for this writer, from 0 to 1. The map limits both the total number of
   * values and the number of values per writer, and the result refers to whichever limit is closer to
   * being reached.
   */
  computeFullness(writer: string): number {
    const values = this.entries().filter(entry => !isTombstone(entry))
    const own = values.filter(entry => entry.writer === writer)
    return Math.max(values.length / STATE_LIMITS.values, own.length / STATE_LIMITS.valuesOfWriter)
  }

  /**
   * Merges another node's entries into this map. Keeps only entries that are newer and fit the limits.
   */
  merge(entries: readonly StateEntry[], wallMs: number): EntryChange[] {
    return this.#add(entries.filter(({ stamp }) => isPlausibleTime(stamp, wallMs)))
  }

  #add(entries: readonly StateEntry[]): EntryChange[] {
    const before = this.#entries
    // If two entries are equal, the existing one is kept.
    const after = selectNewestThatFit([...before.values(), ...entries])
    const changes = [...new Set([...after.keys(), ...before.keys()])]
      .map(key => ({ key, before: before.get(key), after: after.get(key) }))
      .filter(change => change.before !== change.after)
    this.#entries = after
    if (changes.length > 0) this.#digest = computeDigest(this.entries())
    return changes
  }
}

/**
 * Keeps the newest entry of each key, as far as the limits allow. Tombstones have a separate limit, so
 * they never use up the room for values.
 */
function selectNewestThatFit(candidates: readonly StateEntry[]): Map<string, StateEntry> {
  const kept = new Map<string, StateEntry>()
  const valuesByWriter = new Map<string, number>()
  let tombstones = 0
  for (const entry of candidates.toSorted(compareNewestFirst)) {
    if (kept.has(entry.key) || countBytes(entry) > STATE_LIMITS.entryBytes) continue
    if (isTombstone(entry)) {
      if (tombstones === STATE_LIMITS.tombstones) continue
      tombstones++
    } else {
      const writerValueCount = valuesByWriter.get(entry.writer) ?? 0
      const isFull = kept.size - tombstones === STATE_LIMITS.values
      if (isFull || writerValueCount === STATE_LIMITS.valuesOfWriter) continue
      valuesByWriter.set(entry.writer, writerValueCount + 1)
    }
    kept.set(entry.key, entry)
  }
  return kept
}

/**
 * Compares entries so that the newest sorts first. This is a total order, and it must be the same in
 * every version of the agent.
 */
function compareNewestFirst(a: StateEntry, b: StateEntry): number {
  return (
    b.stamp - a.stamp ||
    compareStrings(b.writer, a.writer) ||
    compareStrings(b.value ?? '', a.value ?? '') ||
    compareStrings(b.key, a.key)
  )
}

function compareStrings(a: string, b: string): number {
  return a < b ? -1 : Number(a > b)
}

function isTombstone({ value }: StateEntry): boolean {
  return value === undefined
}

function serializeEntry({ key, value, stamp, writer }: StateEntry): string {
  return JSON.stringify({ key, value, stamp, writer })
}

function countBytes(entry: StateEntry): number {
  return Buffer.byteLength(serializeEntry(entry))
}

function computeDigest(entries: readonly StateEntry[]): string {
  if (entries.length === 0) return ''
  const hash = createHash('sha256').update(entries.map(serializeEntry).join('\n'))
  return hash.digest('base64url').slice(0, DIGEST_CHARACTERS)
}
