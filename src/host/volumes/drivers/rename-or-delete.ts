/**
 * The only code that may rename or delete a volume's directory. `test/repository/architecture.test.ts`
 * enforces this.
 */
import { existsSync, renameSync, rmdirSync } from 'node:fs'
import { dirname } from 'node:path'
import { type DockerClient, ignoreDockerNotFound } from '../../../base/docker/index.ts'
import { syncDirectory } from '../../../base/tools/index.ts'
import { type AppDirectory, revealPath, runConfined } from './app-directory.ts'

export type DirectoryChange =
  | { readonly rename: AppDirectory; readonly to: AppDirectory }
  /** Deletes a directory with its contents. A missing directory is not an error. */
  | { readonly delete: AppDirectory }
  | { readonly deleteContents: AppDirectory }
  /** Deletes a Docker volume. Docker refuses to do so while a container uses the volume. */
  | { readonly deleteDockerVolume: string; readonly docker: DockerClient }

/**
 * Renames or deletes a volume's directory. A rename has been flushed to disk by the time this resolves.
 * @throws a file system error, ProgramError, or an error from Docker
 */
export async function renameOrDelete(change: DirectoryChange): Promise<void> {
  if ('deleteDockerVolume' in change) {
    const { docker, deleteDockerVolume: name } = change
    await docker.execute('DELETE', `/volumes/${name}`, { timeoutMs: 0 }).catch(ignoreDockerNotFound)
  } else if ('rename' in change) {
    const paths = [revealPath(change.rename), revealPath(change.to)] as const
    renameSync(...paths)
    for (const path of paths) await syncDirectory(dirname(path))
  } else {
    const directory = 'delete' in change ? change.delete : change.deleteContents
    if (!existsSync(revealPath(directory))) return
    await runConfined(['find', '/files', '-mindepth', '1', '-ignore_readdir_race', '-delete'], {
      write: { '/files': directory },
      failure: 'cannot delete the files:',
    })
    if ('delete' in change) rmdirSync(revealPath(directory))
  }
}
