/**
 * Merges an application's snapshots from all hosts and the off-site repository into one list. Does no
 * I/O.
 */
import { formatBytes } from '../../base/tools/index.ts'
import type { Snapshot } from './schema.ts'

/** The snapshots on one host, or those that a host has found in `backup.repository`. */
export interface SnapshotSource {
  readonly host: string
  readonly isOffsite: boolean
  readonly snapshots: readonly Snapshot[]
}

/** One copy of a snapshot. restic gives each copy a different `id`. */
export interface ListedCopy extends Omit<SnapshotSource, 'snapshots'> {
  readonly id: string
  readonly changes?: string | undefined
}

/** A snapshot together with all of its copies. `id` is the ID that Muster shows to the operator. */
export type ListedSnapshot = Snapshot & { readonly copies: readonly ListedCopy[] }

const SHORT_ID_LENGTH = 8

/**
 * Merges the copies of each snapshot into one entry, and sorts the entries with `byNewest`. A snapshot
 * that claims to be a copy but doesn't match the original gets a separate entry.
 * @param places The snapshot locations, most trusted first. Each snapshot's copies keep that order.
 */
export function mergeSnapshotCopies(places: readonly SnapshotSource[]): ListedSnapshot[] {
  const listed = new Map<string, ListedSnapshot>()
  for (const { host, isOffsite, snapshots } of places)
    for (const snapshot of snapshots) {
      const copy = {
        id: snapshot.id,
        ...(snapshot.changes && { changes: snapshot.changes }),
        host,
        isOffsite,
      }
      const known = listed.get(originalIdOf(snapshot))
      const here = known?.copies.find(each => (isOffsite ? each.isOffsite : each.host === host))
      if (here?.id === copy.id) continue // Two hosts listed the same bucket.
      if (known && !here && hasSameMetadata(known, snapshot)) {
        const untilMs = Math.max(known.untilMs, snapshot.untilMs)
        const isPinned = known.isPinned || snapshot.isPinned
        listed.set(known.id, { ...known, untilMs, isPinned, copies: [...known.copies, copy] })
      } else {
        const id = known ? snapshot.id : originalIdOf(snapshot)
        if (!listed.has(id)) listed.set(id, { ...snapshot, id, original: undefined, copies: [copy] })
      }
    }
  return [...listed.values()].sort(byNewest)
}

/**
 * Sorts a volume's snapshots newest first. It compares generations and sequence numbers instead of
 * timestamps, because a clock can be wrong. The time only decides between equal numbers.
 */
export function byNewest(a: Snapshot, b: Snapshot): number {
  return b.generation - a.generation || b.sequence - a.sequence || b.atMs - a.atMs
}

/** Returns the ID that all copies of a snapshot share. */
export function originalIdOf({ id, original }: Snapshot): string {
  return original ?? id
}

/**
 * Returns the IDs of the restic snapshots that make up a snapshot, in the order in which to copy them. The
 * changes come first, so that an interrupted copy never looks like a snapshot that had none.
 */
export function listResticIds({ id, changes }: Pick<Snapshot, 'id' | 'changes'>): string[] {
  return changes === undefined ? [id] : [changes, id]
}

export function shortIdOf({ id }: Pick<Snapshot, 'id'>): string {
  return id.slice(0, SHORT_ID_LENGTH)
}

/** Returns the cells of a snapshot's row, in the order of `SNAPSHOT_COLUMNS`. */
export function snapshotRow(snapshot: ListedSnapshot): string[] {
  const { volume, generation, sequence, atMs, bytes, copies, reason, isPinned } = snapshot
  return [
    shortIdOf(snapshot),
    volume,
    `${generation}.${sequence}`,
    new Date(atMs).toISOString().replace(/\.\d+/, ''),
    formatBytes(bytes),
    copies.map(({ host, isOffsite }) => (isOffsite ? 'backup.repository' : host)).join(', '),
    [reason ?? 'backup', ...(isPinned ? ['pinned'] : [])].join(', '),
  ]
}

export const SNAPSHOT_COLUMNS = ['ID', 'VOLUME', 'NUMBER', 'TIME', 'SIZE', 'LOCATION', 'KIND']

/** A copy that a host stored in format 0 has the sequence number 0, whatever its original has. */
function hasSameMetadata(a: Snapshot, b: Snapshot): boolean {
  const keys = ['volume', 'ip', 'generation', 'method', 'atMs', 'bytes'] as const
  const hasSameSequence = a.sequence === b.sequence || a.sequence === 0 || b.sequence === 0
  return hasSameSequence && !a.changes === !b.changes && keys.every(key => a[key] === b[key])
}
