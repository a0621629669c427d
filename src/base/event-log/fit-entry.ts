import { RECORD_BYTES_MAX } from './line.ts'
import type { EventLogEntry, PoolServer, ReceiptEntry } from './records.ts'

/**
 * Limits for lists and texts in a long record, tried in this order until it is short enough.
 */
const LIMITS: readonly (readonly [items: number, characters: number])[] = [
  [256, 1000],
  [64, 500],
  [16, 200],
  [4, 100],
]
/** Objects that are nested deeper are replaced by `…`. */
const DEPTH_MAX = 6
/** The bytes reserved for the fields that a record adds to its entry, such as index and time. */
const HEAD_BYTES = 1024
const BODY_BYTES_MAX = RECORD_BYTES_MAX - HEAD_BYTES
/** Maximum size of the changes in one record of a receipt. The other fields get the rest. */
const CHANGES_BYTES_MAX = 40 * 1024
const OTHERS_BYTES_MAX = BODY_BYTES_MAX - CHANGES_BYTES_MAX
/** Maximum size of one change or server. Longer ones are shortened. */
const ITEM_BYTES_MAX = 8 * 1024
/**
 * Maximum number of entries in the field `cut`. It holds the full lengths of shortened lists and texts.
 */
const CUTS_MAX = 16

/**
 * Fits an entry into the size limit of records, and returns the body of each record. Most entries fit
 * into one record. In a long entry, lists and texts are cut, and the field `cut` holds their full
 * lengths. A receipt keeps all its changes, because the pools are rebuilt from them. So a receipt can
 * need several records.
 */
export function fitEntry(entry: EventLogEntry): object[] {
  if (bytesOf(entry) <= BODY_BYTES_MAX) return [entry]
  return entry.kind === 'receipt' ? receiptParts(entry) : [shorten(entry, BODY_BYTES_MAX)]
}

function receiptParts(entry: ReceiptEntry): object[] {
  const { changes, ...others } = entry
  const otherFields = shorten(others, OTHERS_BYTES_MAX)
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

/** Splits a snapshot's servers into one group for each record. Returns at least one group. */
export function splitServers(servers: readonly PoolServer[]): object[][] {
  return splitItems(servers, BODY_BYTES_MAX)
}

function splitItems(items: readonly object[], bytesMax: number): object[][] {
  const groups: object[][] = [[]]
  let groupBytes = 0
  for (const item of items) {
    const short = shorten(item, ITEM_BYTES_MAX)
    const bytes = bytesOf(short) + 1 // with the comma
    if (groupBytes + bytes > bytesMax) {
      groups.push([])
      groupBytes = 0
    }
    groups.at(-1)?.push(short)
    groupBytes += bytes
  }
  return groups
}

/** Cuts long lists and texts if `value` has more than `bytesMax` bytes as JSON. */
function shorten(value: object, bytesMax: number): object {
  if (bytesOf(value) <= bytesMax) return value
  for (const [items, characters] of LIMITS) {
    const cut: Record<string, number> = {}
    const trimmed = trim(value, { items, characters, cut }, '', 0) as object
    const result = { ...trimmed, cut }
    if (bytesOf(result) <= bytesMax) return result
  }
  return { cut: { everything: bytesOf(value) } } // no field is kept
}

interface TrimLimits {
  readonly items: number
  readonly characters: number
  /** Output: the path and the full length of each list and text that is cut. */
  readonly cut: Record<string, number>
}

function trim(value: unknown, limits: TrimLimits, path: string, depth: number): unknown {
  if (typeof value === 'string') {
    if (value.length <= limits.characters) return value
    noteCut(limits, path, value.length)
    return `${value.slice(0, limits.characters)}…`
  }
  if (typeof value !== 'object' || value === null) return value
  if (depth >= DEPTH_MAX) return '…'
  const keys = Object.keys(value)
  if (keys.length > limits.items) noteCut(limits, path, keys.length)
  const kept = keys.slice(0, limits.items)
  const trimItem = (key: string) =>
    trim(
      (value as Record<string, unknown>)[key],
      limits,
      path === '' ? key : `${path}.${key}`,
      depth + 1,
    )
  if (Array.isArray(value)) return kept.map(trimItem)
  return Object.fromEntries(kept.map(key => [key.slice(0, limits.characters), trimItem(key)]))
}

function noteCut({ cut }: TrimLimits, path: string, length: number): void {
  if (Object.keys(cut).length < CUTS_MAX) cut[path.slice(0, 32)] = length
}

function bytesOf(value: object): number {
  return Buffer.byteLength(JSON.stringify(value))
}
