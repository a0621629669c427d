import { existsSync } from 'node:fs'
import { rename, rm, truncate, writeFile } from 'node:fs/promises'
import { hasCode, readRegularFile } from '../../base/index.ts'

const POSITION_BYTES_MAX = 2 ** 20

/** Returns undefined if no position was saved, or if the file cannot be read. */
export function readPosition(path: string): Promise<string | undefined> {
  return readRegularFile(path, POSITION_BYTES_MAX).catch(() => undefined)
}

/**
 * Stores how much of a log was copied, so that the next agent continues there. Does not
 * sync the disk, so a power failure can repeat lines.
 * @param position undefined deletes the file
 * @throws the system's error
 */
export async function savePosition(path: string, position: string | undefined): Promise<void> {
  if (position === undefined) return await rm(path, { force: true })
  try {
    await writeFile(`${path}.new`, position, { mode: 0o600 })
    await rename(`${path}.new`, path)
  } catch (failure) {
    if (!hasCode(failure, 'ENOSPC') || !existsSync(path)) throw failure
    // On a full disk, the old file still has its block.
    await writeFile(path, position, { flag: 'r+' })
    await truncate(path, Buffer.byteLength(position))
  }
}
