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
   * Replaces the entry of a key, whatever its stamp is. There is always room: in a full map, the new entry
   * becomes the newest, and the oldest is dropped. Otherwise a member could fill the map, and block all writes.
   * @param value JSON. Undefined writes a tombstone
   * @throws RefusedError if the entry is too long. Then the map is unchanged
   */
  write(key: string, value: string | undefined, writer: string, wallMs: number): EntryChange[] {
    const all = this.entries()
    const lastTombstone = all.filter(isTombstone)[STATE_LIMITS.tombstones - 1]
    const rival = value === undefined ? lastTombstone : this.fullness(writer) >= 1 ? all[0] : undefined
    const outbid = [this.get(key), rival]
    const stamp = Math.max(Math.floor(wallMs), ...outbid.map(entry => (entry?.stamp ?? 0) + 1))
    const entry = { key, value, stamp, writer }
    if (bytesOf(entry) > STATE_LIMITS.entryBytes)
      throw new RefusedError(
        `cannot store ${key}: the entry is too long (${bytesOf(entry)} bytes, and the limit is ${STATE_LIMITS.entryBytes}); nothing was changed`,
      )
    return this.#add([entry])
  }

  /** Returns how much of the room for this writer's values is used, from 0 to 1. */
  fullness(writer: string): number {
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
    const after = newestThatFit([...before.values(), ...entries]) // of two equal entries, the first stays
    const changes = [...new Set([...after.keys(), ...before.keys()])]
      .map(key => ({ key, before: before.get(key), after: after.get(key) }))
      .filter(change => change.before !== change.after)
    this.#entries = after
    if (changes.length > 0) this.#digest = digestOf(this.entries())
    return changes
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
