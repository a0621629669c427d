/**
 * A last-writer-wins map with limits. Pure: the time is an argument.
 *
 * The map keeps the newest entries that fit its limits. That choice depends only on the entries, never on
 * the time or on the order of their arrival. So two maps that exchange their entries end up equal, also
 * when they are full. docs/decisions/0047 has the reasons.
 */
import { createHash } from 'node:crypto'
import { isPlausibleTime } from '../../base/tools/index.ts'
import { RefusedError } from '../api/index.ts'
import { STATE_LIMITS, type StateEntry } from './entry.ts'

const DIGEST_CHARACTERS = 8

/** A change of one key: it has a newer entry, or its entry was dropped because the map is at a limit. */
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
   * @param saved the entries of an earlier run. Their timestamps are not checked against this host's
   * clock, because that clock may be wrong now
   */
  constructor(saved: readonly StateEntry[] = []) {
    this.#entries = newestThatFit(saved)
    this.#digest = digestOf(this.entries())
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
  missingIn(others: readonly StateEntry[]): StateEntry[] {
    const known = new Set(others.map(textOf))
    return this.entries().filter(entry => !known.has(textOf(entry)))
  }

  /**
   * Replaces the entry of a key, whatever its stamp is.
   * @param value JSON. Undefined writes a tombstone, for which there is always room
   * @throws RefusedError if the entry exceeds a limit. Then the map is unchanged
   */
  write(key: string, value: string | undefined, writer: string, wallMs: number): EntryChange[] {
    const replaced = [this.get(key), value === undefined ? this.#nextDroppedTombstone() : undefined]
    const stamp = Math.max(Math.floor(wallMs), ...replaced.map(entry => (entry?.stamp ?? 0) + 1))
    const entry = { key, value, stamp, writer }
    const problem = this.#limitProblem(entry)
    if (problem !== undefined)
      throw new RefusedError(`cannot store ${key}: ${problem}; nothing is changed`)
    return this.#add([entry])
  }

  /**
   * Merges another node's entries into this map. Keeps only entries that are newer and fit the limits.
   */
  merge(entries: readonly StateEntry[], wallMs: number): EntryChange[] {
    return this.#add(entries.filter(({ stamp }) => isPlausibleTime(stamp, wallMs)))
  }

  #add(entries: readonly StateEntry[]): EntryChange[] {
    const before = this.#entries
    const after = newestThatFit([...before.values(), ...entries]) // of two equal entries, the first stays
    const changes = [...new Set([...after.keys(), ...before.keys()])]
      .map(key => ({ key, before: before.get(key), after: after.get(key) }))
      .filter(change => change.before !== change.after)
    this.#entries = after
    if (changes.length > 0) this.#digest = digestOf(this.entries())
    return changes
  }

  /**
   * Returns the oldest tombstone if the tombstones are at their limit. The next deletion would drop it.
   */
  #nextDroppedTombstone(): StateEntry | undefined {
    return this.entries().filter(isTombstone)[STATE_LIMITS.tombstones - 1]
  }

  #limitProblem(entry: StateEntry): string | undefined {
    const { entryBytes, values, valuesOfWriter } = STATE_LIMITS
    if (bytesOf(entry) > entryBytes)
      return `the entry is too long: it has ${bytesOf(entry)} bytes, and the limit is ${entryBytes}`
    if (isTombstone(entry)) return undefined
    const others = this.entries().filter(other => other.key !== entry.key && !isTombstone(other))
    const advice = 'Undo drains and numbers of muster scale that are no longer needed'
    if (others.length >= values) return `the shared state is full, with ${values} entries. ${advice}`
    if (others.filter(({ writer }) => writer === entry.writer).length < valuesOfWriter) return undefined
    return `${entry.writer} has written ${valuesOfWriter} entries, which is the limit for one host. ${advice}`
  }
}

/**
 * Keeps the newest entry of each key, as far as the limits allow. Tombstones have a separate limit, so
 * they never use up the room for values.
 */
function newestThatFit(candidates: readonly StateEntry[]): Map<string, StateEntry> {
  const kept = new Map<string, StateEntry>()
  const valuesByWriter = new Map<string, number>()
  let tombstones = 0
  for (const entry of candidates.toSorted(newestFirst)) {
    if (kept.has(entry.key) || bytesOf(entry) > STATE_LIMITS.entryBytes) continue
    if (isTombstone(entry)) {
      if (tombstones === STATE_LIMITS.tombstones) continue
      tombstones++
    } else {
      const ofWriter = valuesByWriter.get(entry.writer) ?? 0
      const isFull = kept.size - tombstones === STATE_LIMITS.values
      if (isFull || ofWriter === STATE_LIMITS.valuesOfWriter) continue
      valuesByWriter.set(entry.writer, ofWriter + 1)
    }
    kept.set(entry.key, entry)
  }
  return kept
}

/** Compares entries, the newest first. It is a total order, and agents of all versions must agree on it. */
function newestFirst(a: StateEntry, b: StateEntry): number {
  return (
    b.stamp - a.stamp ||
    compare(b.writer, a.writer) ||
    compare(b.value ?? '', a.value ?? '') ||
    compare(b.key, a.key)
  )
}

function compare(a: string, b: string): number {
  return a < b ? -1 : Number(a > b)
}

function isTombstone({ value }: StateEntry): boolean {
  return value === undefined
}

function textOf({ key, value, stamp, writer }: StateEntry): string {
  return JSON.stringify({ key, value, stamp, writer })
}

function bytesOf(entry: StateEntry): number {
  return Buffer.byteLength(textOf(entry))
}

function digestOf(entries: readonly StateEntry[]): string {
  if (entries.length === 0) return ''
  const hash = createHash('sha256').update(entries.map(textOf).join('\n'))
  return hash.digest('base64url').slice(0, DIGEST_CHARACTERS)
}
