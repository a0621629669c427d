import { execFile } from 'node:child_process'
import { appendFileSync, statfsSync, statSync, truncateSync } from 'node:fs'
import { dirname, join } from 'node:path'

/** The disk space that one new service needs for its log and its state. */
const SHARE_BYTES = 1.25 * 2 ** 20
const BALLAST_BYTES = 8 * SHARE_BYTES

/**
 * Makes sure that a new log can be written even if the disk is full, because many programs crash when
 * they can't write a line. A new log has no old lines to delete, so the space comes from shrinking a
 * ballast file, which exists only to hold spare disk space, as in CockroachDB. If the disk has plenty
 * of space, the ballast file is refilled instead. Never throws.
 */
export function makeRoomForLog(logPath: string): void {
  const path = join(dirname(logPath), 'ballast')
  try {
    const { bavail, bsize } = statfsSync(dirname(logPath))
    const bytes = statSync(path, { throwIfNoEntry: false })?.size ?? 0
    const isNew = !statSync(logPath, { throwIfNoEntry: false })?.blocks
    // Shrink the ballast file even if the disk has room for one log. Logs reserve their space
    // asynchronously, so another replica that is starting at the same time may need that room.
    if (isNew && bavail * bsize < BALLAST_BYTES) truncateSync(path, Math.max(0, bytes - SHARE_BYTES))
    else if (bytes < BALLAST_BYTES && bavail * bsize > 2 * BALLAST_BYTES) allocateBallast(path)
  } catch {
    // Start the service anyway. If the disk isn't writable, that is reported when its log is used.
  }
}

function allocateBallast(path: string): void {
  appendFileSync(path, '', { mode: 0o600 })
  truncateSync(path, BALLAST_BYTES)
  execFile('fallocate', ['--keep-size', '--length', String(BALLAST_BYTES), path], () => undefined)
}
