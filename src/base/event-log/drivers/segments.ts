import { lstat, open, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { INDEX_MAX, LINE_BYTES_MAX } from '../line.ts'

const NAME = /^(\d{16})\.events$/
const CHUNK_BYTES = 256 * 1024
const NEWLINE = 0x0a

/**
 * One file of the event log. Each segment starts with a snapshot of the pools, and is named after the
 * index of the first record that follows the snapshot.
 */
export interface Segment {
  readonly path: string
  readonly firstIndex: number
  bytes: number
  /**
   * `minAt` and `maxAt` are the earliest and latest times of the segment's records. They are infinite
   * if unknown.
   */
  minAt: number
  maxAt: number
}

export function segmentPath(directory: string, firstIndex: number): string {
  return join(directory, `${String(firstIndex).padStart(16, '0')}.events`)
}

/**
 * Lists the segments in a directory, oldest first. Other files are ignored.
 * @throws if the directory cannot be read
 */
export async function listSegments(directory: string): Promise<Segment[]> {
  const segments: Segment[] = []
  for (const name of (await readdir(directory)).sort()) {
    const match = NAME.exec(name)
    if (match === null || Number(match[1]) > INDEX_MAX) continue
    const path = join(directory, name)
    const stats = await lstat(path)
    if (!stats.isFile()) continue
    const unknownTimes = { minAt: Number.NEGATIVE_INFINITY, maxAt: Number.POSITIVE_INFINITY }
    segments.push({ path, firstIndex: Number(match[1]), bytes: stats.size, ...unknownTimes })
  }
  return segments
}

export interface SegmentLine {
  /** The line without its newline. Empty if the line is too long for a record. */
  readonly bytes: Buffer
  /** Position in the file after the newline. */
  readonly endOffset: number
  /** True for the last line of the file if its newline is missing. */
  readonly isIncomplete: boolean
}

/**
 * Reads a file in chunks, and yields the lines of each chunk as an array.
 * @throws if the file cannot be read
 */
export async function* readLines(path: string): AsyncGenerator<SegmentLine[]> {
  const file = await open(path, 'r')
  try {
    let rest: Buffer = Buffer.alloc(0) // the start of a line that ends in a later chunk
    let restOffset = 0
    let isTooLong = false // true while skipping a line that is too long to be a record
    for (;;) {
      const { bytesRead, buffer } = await file.read(Buffer.allocUnsafe(CHUNK_BYTES), 0, CHUNK_BYTES)
      if (bytesRead === 0) break
      const chunk = Buffer.concat([rest, buffer.subarray(0, bytesRead)])
      const lines: SegmentLine[] = []
      let start = 0
      for (let end = chunk.indexOf(NEWLINE); end >= 0; end = chunk.indexOf(NEWLINE, start)) {
        const bytes = isTooLong ? chunk.subarray(0, 0) : chunk.subarray(start, end)
        lines.push({ bytes, endOffset: restOffset + end + 1, isIncomplete: false })
        isTooLong = false
        start = end + 1
      }
      isTooLong ||= chunk.length - start > LINE_BYTES_MAX
      rest = isTooLong ? chunk.subarray(0, 0) : chunk.subarray(start)
      restOffset += isTooLong ? chunk.length : start
      yield lines
    }
    if (rest.length > 0 || isTooLong)
      yield [{ bytes: rest, endOffset: restOffset + rest.length, isIncomplete: true }]
  } finally {
    await file.close()
  }
}
