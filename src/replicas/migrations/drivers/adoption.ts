/** Turns a directory into a snapshot, and back. */
import { existsSync, mkdirSync, rmSync, symlinkSync } from 'node:fs'
import { dirname } from 'node:path'
import { run, writeFileAtomic } from '../../../base/tools/index.ts'
import {
  AppDirectory,
  copyFiles,
  measureDirectoryUsage,
  renameOrDelete,
} from '../../../host/volumes/index.ts'
import type { Adoption } from '../schema.ts'

/** Creates the snapshot. Its metadata is written last, so that it isn't listed until it is complete. */
export async function adopt({ from, listed, directory, isCopied, snapshot }: Adoption): Promise<void> {
  const files = new AppDirectory(`${directory}/files`)
  for (const path of [dirname(listed), directory]) mkdirSync(path, { recursive: true, mode: 0o700 })
  if (directory !== listed) symlinkSync(directory, listed)
  if (isCopied) {
    mkdirSync(`${directory}/files`)
    await copyFiles(new AppDirectory(from), files)
    await run(['sync', '-f', directory])
  } else await renameOrDelete({ rename: new AppDirectory(from), to: files })
  const bytes = await measureDirectoryUsage(files)
  const measured = { ...snapshot, bytes: Number.isFinite(bytes) ? bytes : 0 }
  await writeFileAtomic(`${directory}/snapshot.json`, JSON.stringify(measured))
}

/** Reverses as much of `adopt` as has happened. It is safe to call again after a crash. */
export async function undoAdoption({ from, listed, directory, isCopied }: Adoption): Promise<void> {
  const files = `${directory}/files`
  if (existsSync(files) && !existsSync(from))
    await renameOrDelete({ rename: new AppDirectory(files), to: new AppDirectory(from) })
  // If both exist although nothing was copied, an older agent has reused the name. Keep both.
  if (existsSync(files) && !isCopied) return
  await renameOrDelete({ delete: new AppDirectory(directory) })
  rmSync(listed, { force: true })
}
