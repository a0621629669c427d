import { execFile } from 'node:child_process'
import { systemProgram } from './account.ts'

const COUNT_MS_MAX = 30_000

/**
 * Returns the disk usage of a directory, or Infinity if it has too many files to count. For an application's files, use
 * `measure` in `host/volumes`.
 */
export function diskUsageOf(
  path: string,
  unit: 'bytes' | 'inodes',
  signal?: AbortSignal,
): Promise<number> {
  const du = [systemProgram('du'), '-sxH', unit === 'bytes' ? '--block-size=1' : '--inodes', path]
  return new Promise(resolve => {
    // Ignore errors if there is output, because `du` still prints a total when files disappear while it
    // counts.
    execFile(systemProgram('nice'), du, { timeout: COUNT_MS_MAX, signal }, (error, output) =>
      resolve(Number.parseInt(output, 10) || (error?.killed ? Infinity : 0)),
    )
  })
}
