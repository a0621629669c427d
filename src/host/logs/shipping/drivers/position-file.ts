import { existsSync } from 'node:fs'
import { rename, truncate, writeFile } from 'node:fs/promises'
import { hasCode, readRegularFile } from '../../../../base/tools/index.ts'

const POSITION_BYTES_MAX = 2 ** 20

/** Returns undefined if no position was saved, or if the file cannot be read. */
export function readPosition(path: string): Promise<string | undefined> {
  return readRegularFile(path, POSITION_BYTES_MAX).catch(() => undefined)
}

/**
 * Saves how much of each log was shipped, so that the next agent continues there. It does not use
 * `StateFile`, because it is written after each page, and must work on a full disk. It does not sync, so
 * lines can be sent twice after a power failure.
 * @throws the system's error
 */
export async function savePosition(path: string, position: string): Promise<void> {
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
