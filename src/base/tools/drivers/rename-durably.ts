import { rename } from 'node:fs/promises'
import { dirname } from 'node:path'
import { syncDirectory } from './atomic-file.ts'
import { run } from './run.ts'

/**
 * Gives a finished directory its final name. After a power loss, `to` is either missing or complete, and
 * once this has resolved, it is complete.
 * @throws the system error, or ProgramError
 */
export async function renameDurably(from: string, to: string): Promise<void> {
  await run(['sync', '-f', from]) // faster than syncing each file
  await rename(from, to)
  await syncDirectory(dirname(to))
}
