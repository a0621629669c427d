/** Searches a log in small steps, so that the caller can limit how long it blocks the agent. */
import { LINE_BYTES_MAX } from '../line-splitter.ts'
import type { LogReader, StoredLine } from './log-reader.ts'

export interface LogSearch {
  readonly matches: (text: string) => boolean
  /**
   * Text that every matching line contains. Lines without it are skipped without being decoded, which is
   * many times faster.
   */
  readonly requiredText: string | undefined
}

/** Ends a step of a search: all matches before `end` have been yielded. It is not a line of the log. */
export interface SearchStep extends StoredLine {
  readonly isStep: true
}

/** A step either scans or decodes this much. */
const STEP_BYTES = { scanned: 2 ** 20, decoded: LINE_BYTES_MAX }
const FIRST_WINDOW_BYTES = 2 ** 16
const LF = 0x0a

/** Yields the matching lines after a position, and a `SearchStep` after each step. */
export function* searchLog(
  reader: LogReader,
  position: number,
  { matches, requiredText }: LogSearch,
): Generator<StoredLine | SearchStep> {
  // A replacement character stands for invalid bytes, which a scan wouldn't find.
  const required = requiredText && !requiredText.includes('\uFFFD') && Buffer.from(requiredText)
  let begin = position > reader.end ? reader.begin : Math.max(position, reader.begin)
  const endStep = (atMs: number): SearchStep => ({ isStep: true, atMs, text: '', begin, end: begin })
  while (begin < reader.end) {
    const skipped = required
      ? measureLinesWithout(required, reader.readBytes(begin, STEP_BYTES.scanned))
      : 0
    if (skipped > 0) {
      begin += skipped
      yield endStep(reader.timeAt(begin))
      continue
    }
    const stepEnd = begin + STEP_BYTES.decoded
    let last: StoredLine | undefined
    for (last of reader.linesAfter(begin)) {
      if (matches(last.text)) yield last
      if (last.end >= stepEnd) break
    }
    begin = last?.end ?? reader.end
    yield endStep(last?.atMs ?? 0)
  }
}

/**
 * Searches ever larger parts of the end of a log, until it has found `count` matches.
 * @returns undefined if that takes more than `stepsMax` steps
 */
export function findNewestMatches(
  reader: LogReader,
  search: LogSearch,
  count: number,
  stepsMax: number,
): StoredLine[] | undefined {
  let steps = 0
  for (let bytes = FIRST_WINDOW_BYTES; ; bytes *= 8) {
    const isWholeLog = reader.end - bytes <= reader.begin
    // The first line after an arbitrary offset is incomplete.
    const [partial] = isWholeLog ? [] : reader.linesAfter(reader.end - bytes).take(1)
    const found: StoredLine[] = []
    for (const line of searchLog(reader, partial?.end ?? reader.begin, search)) {
      if (!('isStep' in line)) found.push(line)
      else if (++steps > stepsMax) return undefined
    }
    if (isWholeLog || found.length >= count) return found.slice(-count)
  }
}

/** Returns the length of the complete lines at the start of `bytes` that don't contain `required`. */
function measureLinesWithout(required: Buffer, bytes: Buffer): number {
  const found = bytes.indexOf(required)
  return bytes.lastIndexOf(LF, found < 0 ? -1 : found) + 1
}
