import { makeDirectory, messageOf } from '../../tools/index.ts'
import { decodeLine, parseRecordHead } from '../line.ts'
import { Pools } from '../pools.ts'
import { changesPools, readFirstSnapshot, replaySegment } from './reading.ts'
import { readLines, listSegments, type Segment } from './segments.ts'

interface NewestSegment {
  /** The pools after the last record of the segment. */
  readonly pools: Pools
  /** Index of the last record, or a higher number if that index is unknown. */
  readonly lastIndex: number
  /** Time of the last record, or 0 if it is unknown. */
  readonly lastAt: number
  readonly snapshotBytes: number
  readonly damagedLines: number
  /** The size of an incomplete last line, which can be left behind if the agent is killed. */
  readonly incompleteBytes: number
  /** Set if the segment cannot be read, for example because of a bad sector. */
  readonly readError?: string
}

export interface LoadedEventLog extends NewestSegment {
  readonly segments: readonly Segment[]
}

/**
 * The number of indexes to skip after an unreadable segment. It is larger than the number of records
 * that any segment can hold.
 */
const UNREADABLE_SKIP = 1e9

/**
 * Loads the event log from its directory. Reads the entire newest segment, but only the start of each
 * older segment.
 * @throws if the directory cannot be created or listed
 */
export async function loadEventLog(directory: string): Promise<LoadedEventLog> {
  await makeDirectory(directory, 0o700)
  const segments = await listSegments(directory)
  for (const [i, segment] of segments.slice(0, -1).entries()) {
    // A segment's time range is stored in the `SnapshotRecord` at the start of the next segment. If
    // that record can't be read, the range stays unknown, so every query by time has to read `segment`.
    const next = await readFirstSnapshot(segments[i + 1]?.path as string).catch(() => undefined)
    if (next?.previous !== undefined) Object.assign(segment, next.previous)
  }
  const newest = await loadNewestSegment(segments.at(-1))
  return { ...newest, segments, pools: await rebuildPoolsIfIncomplete(newest.pools, segments) }
}

const EMPTY = { lastIndex: 0, lastAt: 0, snapshotBytes: 0, damagedLines: 0, incompleteBytes: 0 }

async function loadNewestSegment(segment: Segment | undefined): Promise<NewestSegment> {
  if (segment === undefined) return { ...EMPTY, pools: new Pools({ isComplete: true }) }
  try {
    return await readNewestSegment(segment)
  } catch (failure) {
    const lastIndex = segment.firstIndex + UNREADABLE_SKIP
    return { ...EMPTY, lastIndex, pools: new Pools(), readError: messageOf(failure) }
  }
}

async function readNewestSegment(segment: Segment): Promise<NewestSegment> {
  const pools = new Pools()
  const result = { ...EMPTY, lastIndex: segment.firstIndex - 1 }
  let minAt = Number.POSITIVE_INFINITY
  let maxAt = Number.NEGATIVE_INFINITY
  let completeBytes = 0
  for await (const lines of readLines(segment.path))
    for (const { bytes, endOffset, isIncomplete } of lines) {
      if (isIncomplete) continue
      completeBytes = endOffset
      const head = parseRecordHead(bytes)
      if (head === undefined) {
        result.damagedLines++
        continue
      }
      const record = changesPools(head.kind) ? decodeLine(bytes) : undefined
      if (record !== undefined) pools.apply(record)
      if (head.kind === 'snapshot') result.snapshotBytes += bytes.length + 1 // + 1 for the newline
      result.lastIndex = Math.max(result.lastIndex, head.index)
      result.lastAt = head.at
      minAt = Math.min(minAt, head.at)
      maxAt = Math.max(maxAt, head.at)
    }
  const incompleteBytes = Math.max(0, segment.bytes - completeBytes)
  Object.assign(segment, { bytes: completeBytes, minAt, maxAt })
  return { ...result, pools, incompleteBytes }
}

/** Rebuilds the pools from older segments if the snapshot of the newest one is damaged. */
async function rebuildPoolsIfIncomplete(newest: Pools, segments: readonly Segment[]): Promise<Pools> {
  let pools = newest
  for (let first = segments.length - 2; first >= 0 && !pools.isComplete; first--) {
    pools = new Pools()
    // Skip unreadable segments, because an incomplete result is better than none.
    for (const { path } of segments.slice(first))
      await replaySegment(pools, path).catch(() => undefined)
  }
  return pools
}
