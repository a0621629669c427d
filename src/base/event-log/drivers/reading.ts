import { hasCode } from '../../tools/index.ts'
import { decodeLine, parseRecordHead } from '../line.ts'
import { Pools } from '../pools.ts'
import { type EventLogPage, type EventLogQuery, PageBuilder } from '../query.ts'
import type { LastAgentEvent, AnyRecord, PoolServer, SnapshotRecord } from '../records.ts'
import { readLines, type Segment } from './segments.ts'

/** The servers of all pools at an earlier time, rebuilt from the event log. */
export interface PastPools {
  readonly servers: readonly PoolServer[]
  readonly agent: LastAgentEvent | undefined
  /** False if some servers may be missing because records are damaged. */
  readonly isComplete: boolean
}

/**
 * Reads one page of records that match the query, opening as few segments as possible. A segment that
 * cannot be read is reported to `onError` and skipped.
 */
export async function readPage(
  segments: readonly Segment[],
  query: EventLogQuery,
  onError: (path: string, failure: unknown) => void,
): Promise<EventLogPage> {
  const builder = new PageBuilder(query)
  const candidates = segments.filter((segment, i) =>
    mayContainMatches(segment, query, segments[i + 1]?.firstIndex),
  )
  for (const { path } of builder.keepsOldest ? candidates : candidates.reverse()) {
    try {
      await readSegmentIntoPage(builder, path)
    } catch (failure) {
      // ENOENT means that the segment was deleted in the meantime.
      if (!hasCode(failure, 'ENOENT')) onError(path, failure)
    }
    if (builder.hasMore) break
  }
  return builder.build()
}

async function readSegmentIntoPage(builder: PageBuilder, path: string): Promise<void> {
  for await (const lines of readLines(path)) {
    for (const { bytes, isIncomplete } of lines) {
      const head = parseRecordHead(bytes)
      if (head !== undefined) builder.add(bytes, head)
      else if (!isIncomplete) builder.damaged++ // an incomplete line may still be being written
    }
    builder.dropExcess()
  }
}

/**
 * Returns true if the segment may contain records that match the query.
 * @param nextFirstIndex the first index of the next segment. Omit it if there is no next segment
 */
function mayContainMatches(
  segment: Segment,
  query: EventLogQuery,
  nextFirstIndex = Number.POSITIVE_INFINITY,
): boolean {
  const { after = -1, before = Number.POSITIVE_INFINITY } = query
  const { sinceMs = Number.NEGATIVE_INFINITY, untilMs = Number.POSITIVE_INFINITY } = query
  const matchesIndexes = segment.firstIndex < before && nextFirstIndex > after + 1
  return matchesIndexes && segment.maxAt >= sinceMs && segment.minAt <= untilMs
}

/**
 * Reconstructs the pools as they were at the time `ms`. If the clock was set back, so that `ms`
 * occurred twice, the later occurrence is used.
 * @returns undefined if the event log has no records from that time
 */
export async function readPoolsAt(
  currentSegments: readonly Segment[],
  ms: number,
): Promise<PastPools | undefined> {
  const segments = [...currentSegments] // copied, because segments can be removed during the read
  const last = segments.findLastIndex(({ minAt }) => minAt <= ms)
  // If a segment's snapshot is damaged, start again from the segment before it.
  for (let first = last; first >= 0; first--) {
    const pools = new Pools()
    let segmentsRead = 0
    for (let i = first; i <= last; i++)
      if (await replaySegmentIfExists(pools, segments[i]?.path as string, i === last ? ms : undefined))
        segmentsRead++
    if (!pools.isComplete && first > 0) continue
    if (segmentsRead === 0) return undefined
    return { servers: pools.list(), agent: pools.lastAgentEvent, isComplete: pools.isComplete }
  }
  return undefined
}

async function replaySegmentIfExists(
  pools: Pools,
  path: string,
  untilMs: number | undefined,
): Promise<boolean> {
  try {
    await replaySegment(pools, path, untilMs)
    return true
  } catch (failure) {
    if (hasCode(failure, 'ENOENT')) return false
    throw failure
  }
}

/** Applies the records of a segment to `pools`, up to the time `untilMs`. */
export async function replaySegment(
  pools: Pools,
  path: string,
  untilMs = Number.POSITIVE_INFINITY,
): Promise<void> {
  // Hold back the records whose time is after `untilMs`. If a later record in the file has a time
  // before `untilMs`, the clock must have been set back. The held records were then really written
  // before that record, so they are applied after all.
  let pending: AnyRecord[] = []
  for await (const lines of readLines(path))
    for (const { bytes } of lines) {
      const head = parseRecordHead(bytes)
      if (head === undefined || !changesPools(head.kind)) continue
      const record = decodeLine(bytes)
      if (record === undefined) continue
      pending.push(record)
      if (head.at > untilMs) continue
      for (const pendingRecord of pending) pools.apply(pendingRecord)
      pending = []
    }
}

/** Returns true for the kinds of record that affect `Pools`. */
export function changesPools(kind: string): boolean {
  return kind === 'snapshot' || kind === 'receipt' || kind === 'check' || kind === 'agent'
}

/**
 * Reads a segment file's first record, which is part 1 of a snapshot of the pools. Returns undefined if
 * that record is damaged.
 */
export async function readFirstSnapshot(path: string): Promise<SnapshotRecord | undefined> {
  for await (const lines of readLines(path)) {
    const bytes = lines[0]?.bytes
    if (bytes === undefined) continue
    const record = parseRecordHead(bytes)?.kind === 'snapshot' ? decodeLine(bytes) : undefined
    return record?.kind === 'snapshot' ? record : undefined
  }
  return undefined
}
