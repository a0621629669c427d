import { existsSync } from 'node:fs'
import { rename, truncate, writeFile } from 'node:fs/promises'
import { hasCode, readRegularFile } from '../../../../base/tools/index.ts'

const POSITION_BYTES_MAX = 2 ** 20

/** Reads a sink's saved position. Returns undefined if none was saved, or if the file can't be read. */
export function readPosition(path: string): Promise<string | undefined> {
  return readRegularFile(path, POSITION_BYTES_MAX).catch(() => undefined)
}

/**
 * Saves how much of each log has been shipped, so that shipping resumes there after a restart of the
 * agent. It doesn't use `StateFile`, because the file is written after every page and must be writable
 * on a full disk. The file isn't synced, so lines can be sent twice after a power failure.
 * @throws a file system error
 */
export async function savePosition(path: string, position: string): Promise<void> {
  try {
    await writeFile(`${path}.new`, position, { mode: 0o600 })
    await rename(`${path}.new`, path)
  } catch (failure) {
    if (!hasCode(failure, 'ENOSPC') || !existsSync(path)) throw failure
    // The disk is full, so overwrite the existing file in place, which reuses its disk block.
    await writeFile(path, position, { flag: 'r+' })
    await truncate(path, Buffer.byteLength(position))
  }
}
