import { readSync } from 'node:fs'

/** The size of a block. File systems allocate and free only whole blocks. */
export const BLOCK_BYTES = 4096
/**
 * `skipHole` reads at most this many bytes block by block, and then uses binary search. Reading that
 * many zeros takes about 2 ms.
 */
const SCANNED_BYTES_MAX = 4 * 2 ** 20

/**
 * Returns the first position at or after `from` that is not in a hole of the sparse file, but at most
 * `to`. Deleted lines leave a hole, and a service can create a hole of several TiB with truncate(2).
 * Reading through it would take hours.
 */
export function skipHole(fd: number, from: number, to: number): number {
  const block = Buffer.alloc(BLOCK_BYTES)
  const zeros = Buffer.alloc(BLOCK_BYTES)
  const isHole = (at: number) =>
    readSync(fd, block, 0, BLOCK_BYTES, at) === BLOCK_BYTES && block.equals(zeros)
  if (!isHole(from)) return from
  // Scan block by block first. The service itself may have written blocks of zeros with real lines
  // between them, and a binary search could jump over those lines.
  let low = from
  while (low + BLOCK_BYTES < Math.min(to, from + SCANNED_BYTES_MAX) && isHole(low + BLOCK_BYTES))
    low += BLOCK_BYTES
  const isLong = low + BLOCK_BYTES >= from + SCANNED_BYTES_MAX
  // Use binary search, because Node doesn't support SEEK_DATA.
  let high = isLong ? to : Math.min(to, low + BLOCK_BYTES)
  while (high - low > 1) {
    const middle = Math.floor((low + high) / 2)
    if (isHole(middle)) low = middle
    else high = middle
  }
  return Math.min(to, low + BLOCK_BYTES)
}
