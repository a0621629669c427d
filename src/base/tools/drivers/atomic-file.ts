import { lstat, mkdir, open, opendir, rename, rm } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { hasCode } from '../errors.ts'

/**
 * Replaces a file atomically. Readers see either the old content or the new content, even after a
 * crash.
 * @param mode the mode of the new file. The old file's mode is not preserved
 * @throws the system error. The old file is then unchanged, unless the error came from `syncDirectory`
 */
export async function writeFileAtomic(
  path: string,
  content: string | Uint8Array,
  mode = 0o600,
): Promise<void> {
  await replaceFile(path, content, mode)
  await syncDirectory(dirname(path))
}

/**
 * Like `writeFileAtomic`, but does not sync the directory: a power failure can undo the
 * change.
 */
export async function replaceFile(
  path: string,
  content: string | Uint8Array,
  mode = 0o600,
): Promise<void> {
  await removeLeftoverTemporariesOnce(path)
  const temporary = reserveTemporaryPath(path)
  try {
    await writeAndSyncFile(temporary, content, mode)
    await rename(temporary, path)
  } catch (failure) {
    await rm(temporary, { force: true })
    // When a write fails, for example on a full disk, Node.js doesn't include the path in the error.
    if (failure instanceof Error && !('path' in failure)) failure.message += ` '${path}'`
    throw failure
  } finally {
    temporaries.delete(temporary)
  }
}

/** The names of the temporary files in use. Two concurrent writes to one path need different names. */
const temporaries = new Set<string>()

function reserveTemporaryPath(path: string): string {
  let name = `${path}.${process.pid}.tmp`
  for (let i = 2; temporaries.has(name); i++) name = `${path}.${process.pid}-${i}.tmp`
  temporaries.add(name)
  return name
}

const cleanedPaths = new Set<string>()
const CLEANED_PATHS_MAX = 1000

async function removeLeftoverTemporariesOnce(path: string): Promise<void> {
  if (cleanedPaths.has(path)) return
  if (cleanedPaths.size >= CLEANED_PATHS_MAX) cleanedPaths.clear() // cleaning a path again is harmless
  cleanedPaths.add(path)
  await removeLeftoverTemporaries(path)
}

/**
 * The maximum number of entries to read from a directory, because a directory such as `/tmp` can be
 * huge.
 */
const ENTRIES_MAX = 10_000
/**
 * Matches the suffix of a temporary file's name, such as `.812.tmp` or `.812-2.tmp` for process 812.
 */
const TEMPORARY_PATTERN = /^\.([1-9]\d{0,6})(-\d{1,6})?\.tmp$/

/**
 * Removes the temporary files left behind by processes that were killed while writing `path`. Never
 * throws.
 */
export async function removeLeftoverTemporaries(path: string): Promise<void> {
  for (const name of await listSuffixedSiblings(path)) {
    const pid = TEMPORARY_PATTERN.exec(name.slice(basename(path).length))?.[1]
    if (pid === undefined) continue
    const temporary = join(dirname(path), name)
    if (await isLeftoverTemporary(temporary, Number(pid)))
      await rm(temporary, { force: true }).catch(() => undefined)
  }
}

async function listSuffixedSiblings(path: string): Promise<string[]> {
  const names: string[] = []
  let count = 0
  try {
    for await (const { name } of await opendir(dirname(path))) {
      if (name.startsWith(`${basename(path)}.`)) names.push(name)
      if (++count >= ENTRIES_MAX) break
    }
  } catch {
    return [] // the next write will fail with the same error
  }
  return names
}

/** Returns true if the process that wrote the temporary file has exited. */
async function isLeftoverTemporary(temporary: string, pid: number): Promise<boolean> {
  if (pid !== process.pid) return !isRunning(pid)
  // The file name has this process's pid, but in a container, an earlier process may have had the same
  // pid. The file is that process's leftover if it was written before this process started.
  const stats = await lstat(temporary).catch(() => undefined)
  return stats !== undefined && stats.mtimeMs < Date.now() - process.uptime() * 1000
}

/**
 * Tests whether a process exists by sending it signal 0, because `/proc` can hide other users'
 * processes.
 */
function isRunning(pid: number): boolean {
  try {
    return process.kill(pid, 0)
  } catch (failure) {
    return !hasCode(failure, 'ESRCH')
  }
}

async function writeAndSyncFile(
  path: string,
  content: string | Uint8Array,
  mode: number,
): Promise<void> {
  const file = await open(path, 'w', mode)
  try {
    await file.writeFile(content)
    await file.sync()
  } finally {
    await file.close()
  }
}

/** Syncs a directory, so that a new file still exists after a power failure. */
export async function syncDirectory(path: string): Promise<void> {
  const directory = await open(path, 'r')
  try {
    await directory.sync()
  } finally {
    await directory.close()
  }
}

/**
 * Creates a directory and its parents. Avoids the `recursive` option of `mkdir`, which can hang in
 * `/proc`.
 */
export async function makeDirectory(path: string, mode?: number): Promise<void> {
  try {
    await mkdir(path, mode)
  } catch (failure) {
    if (hasCode(failure, 'EEXIST')) return
    if (!hasCode(failure, 'ENOENT') || dirname(path) === path) throw failure
    await makeDirectory(dirname(path), mode)
    await mkdir(path, mode).catch((again: unknown) => {
      if (!hasCode(again, 'EEXIST')) throw again // EEXIST means that a concurrent call just created it
    })
  }
}
