import { execFile } from 'node:child_process'
import { findSystemProgram } from './user-accounts.ts'

const DU_TIMEOUT_MS = 30_000

/**
 * Returns the disk usage of a directory, or Infinity if it has too many files to count. For an application's files, use
 * `measure` in `host/volumes`.
 */
export function measureDiskUsage(
  path: string,
  unit: 'bytes' | 'inodes',
  signal?: AbortSignal,
): Promise<number> {
  const du = [findSystemProgram('du'), '-sxH', unit === 'bytes' ? '--block-size=1' : '--inodes', path]
  return new Promise(resolve => {
    // Ignore errors if there is output, because `du` still prints a total when files disappear while it
    // counts.
    execFile(findSystemProgram('nice'), du, { timeout: DU_TIMEOUT_MS, signal }, (error, output) =>
      resolve(Number.parseInt(output, 10) || (error?.killed ? Infinity : 0)),
    )
  })
}
