import { RECORD_BYTES_MAX } from './line.ts'
import type { EventLogEntry, PoolServer, ReceiptEntry } from './records.ts'

/**
 * Increasingly strict limits for the lists and strings in an oversized record. They are tried in order
 * until the record is small enough.
 */
const LIMITS: readonly (readonly [items: number, characters: number])[] = [
  [256, 1000],
  [64, 500],
  [16, 200],
  [4, 100],
]
/** Objects that are nested deeper than this are replaced by `…`. */
const DEPTH_MAX = 6
/** The bytes reserved for the fields that a record adds to its entry, such as index and time. */
const HEAD_BYTES = 1024
const BODY_BYTES_MAX = RECORD_BYTES_MAX - HEAD_BYTES
/**
 * The maximum size of the `changes` field in one record. A receipt with more changes is split across
 * several records. The rest of each record is left for the receipt's other fields.
 */
const CHANGES_BYTES_MAX = 40 * 1024
const OTHERS_BYTES_MAX = BODY_BYTES_MAX - CHANGES_BYTES_MAX
/** The maximum size of a single change or server. Larger items are truncated. */
const ITEM_BYTES_MAX = 8 * 1024
/**
 * The maximum number of entries in a record's `cut` field, which holds the original lengths of
 * truncated lists and strings.
 */
const CUTS_MAX = 16

/**
 * Converts an entry into one or more record bodies that respect the size limit. Most entries fit into a
 * single record unchanged. In an oversized entry, lists and strings are truncated, and the field `cut`
 * holds their original lengths.
 *
 * A receipt keeps all its changes, because the pools are reconstructed from them, so it may be split
 * across several records.
 */
export function fitEntryIntoRecords(entry: EventLogEntry): object[] {
  if (countJsonBytes(entry) <= BODY_BYTES_MAX) return [entry]
  return entry.kind === 'receipt' ? splitReceipt(entry) : [truncateToFit(entry, BODY_BYTES_MAX)]
}

function splitReceipt(entry: ReceiptEntry): object[] {
  const { changes, ...others } = entry
  const otherFields = truncateToFit(others, OTHERS_BYTES_MAX)
  const withoutLists = { ...otherFields, causes: [], reasons: [], commands: [] }
  const groups = splitItems(changes, CHANGES_BYTES_MAX)
  if (groups.length === 1) return [{ ...otherFields, changes: groups[0] }]
  return groups.map((group, i) => ({
    ...(i === 0 ? otherFields : withoutLists),
    changes: group,
    part: i + 1,
    parts: groups.length,
  }))
}

/**
 * Splits a snapshot's servers into groups that each fit into one record. Always returns at least one
 * group.
 */
export function splitServersToFitRecords(servers: readonly PoolServer[]): object[][] {
  return splitItems(servers, BODY_BYTES_MAX)
}

function splitItems(items: readonly object[], bytesMax: number): object[][] {
  const groups: object[][] = [[]]
  let groupBytes = 0
  for (const item of items) {
    const short = truncateToFit(item, ITEM_BYTES_MAX)
    const bytes = countJsonBytes(short) + 1 // + 1 for the comma
    if (groupBytes + bytes > bytesMax) {
      groups.push([])
      groupBytes = 0
    }
    groups.at(-1)?.push(short)
    groupBytes += bytes
  }
  return groups
}

/** Truncates long lists and strings if the JSON form of `value` is larger than `bytesMax` bytes. */
function truncateToFit(value: object, bytesMax: number): object {
  if (countJsonBytes(value) <= bytesMax) return value
  for (const [items, characters] of LIMITS) {
    const cut: Record<string, number> = {}
    const trimmed = truncateValue(value, { items, characters, cut }, '', 0) as object
    const result = { ...trimmed, cut }
    if (countJsonBytes(result) <= bytesMax) return result
  }
  return { cut: { everything: countJsonBytes(value) } } // still too large, so drop all fields
}

interface TrimLimits {
  readonly items: number
  readonly characters: number
  /**
   * Filled in by `truncateValue` with the original length of each truncated list and string, keyed by its path.
   */
  readonly cut: Record<string, number>
}

function truncateValue(value: unknown, limits: TrimLimits, path: string, depth: number): unknown {
  if (typeof value === 'string') {
    if (value.length <= limits.characters) return value
    recordTruncation(limits, path, value.length)
    return `${value.slice(0, limits.characters)}…`
  }
  if (typeof value !== 'object' || value === null) return value
  if (depth >= DEPTH_MAX) return '…'
  const keys = Object.keys(value)
  if (keys.length > limits.items) recordTruncation(limits, path, keys.length)
  const kept = keys.slice(0, limits.items)
  const trimItem = (key: string) =>
    truncateValue(
      (value as Record<string, unknown>)[key],
      limits,
      path === '' ? key : `${path}.${key}`,
      depth + 1,
    )
  if (Array.isArray(value)) return kept.map(trimItem)
  return Object.fromEntries(kept.map(key => [key.slice(0, limits.characters), trimItem(key)]))
}

function recordTruncation({ cut }: TrimLimits, path: string, length: number): void {
  if (Object.keys(cut).length < CUTS_MAX) cut[path.slice(0, 32)] = length
}

function countJsonBytes(value: object): number {
  return Buffer.byteLength(JSON.stringify(value))
}
