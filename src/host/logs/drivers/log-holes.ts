import { readSync } from 'node:fs'

/** The size of a block. File systems allocate and free only whole blocks. */
export const BLOCK_BYTES = 4096
/** The most bytes of one scan. Reading so many zeros takes about 2 ms. */
const SCANNED_BYTES_MAX = 4 * 2 ** 20

/**
 * Returns the first position from `from` on that is not in a hole, at most `to`. Deleted lines are a hole,
 * and a service can make one of some TiB by truncate(2). To read through that would take hours.
 */
export function skipHole(fd: number, from: number, to: number): number {
  const [block, zeros] = [Buffer.alloc(BLOCK_BYTES), Buffer.alloc(BLOCK_BYTES)]
  const isHole = (at: number) =>
    readSync(fd, block, 0, BLOCK_BYTES, at) === BLOCK_BYTES && block.equals(zeros)
  if (!isHole(from)) return from
  // Zeros that a service has written can have lines between them, which a binary search would miss.
  let low = from
  while (low + BLOCK_BYTES < Math.min(to, from + SCANNED_BYTES_MAX) && isHole(low + BLOCK_BYTES))
    low += BLOCK_BYTES
  const isLong = low + BLOCK_BYTES >= from + SCANNED_BYTES_MAX
  let high = isLong ? to : Math.min(to, low + BLOCK_BYTES) // Node has no SEEK_DATA
  while (high - low > 1) {
    const middle = Math.floor((low + high) / 2)
    if (isHole(middle)) low = middle
    else high = middle
  }
  return Math.min(to, low + BLOCK_BYTES)
}
