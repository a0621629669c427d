/**
 * Determines the version of the program in a directory from the files that deployment tools leave
 * there.
 */
import { lstat, realpath } from 'node:fs/promises'
import { join } from 'node:path'
import { readRegularFile } from '../../base/tools/index.ts'

const FILE_BYTES_MAX = 256 * 1024
const NUMBER = /^v?\d{1,9}(?:\.\d{1,9}){1,3}(?:[-+][\w.+-]{1,20})?$/
const COMMIT = /^[\da-f]{40}$/
const BRANCH = /^ref: (refs\/heads(?:\/\w[\w.-]*){1,4})$/
/**
 * The tolerance when comparing a file's change time with a process's start time, which is only accurate
 * to about a second.
 */
const SLACK_MS = 2_000

/**
 * Returns the version of the program in `directory`, for example `1.4.2 (3f9c2ab)`. Only version
 * numbers and commit hashes are accepted, because a service can write anything into these files.
 * @param startedAtMs When the service started. Files that changed later are ignored, because they don't
 *   describe the running program.
 */
export async function readProgramVersion(
  directory: string,
  startedAtMs: number,
): Promise<string | undefined> {
  const real = (path: string) => realpath(path).catch(() => '')
  const read = async (name: string) => {
    const path = join(await real(directory), name)
    if ((await real(path)) !== path) return '' // a symlink could point to a file that only root may read
    const stats = await lstat(path).catch(() => undefined)
    if (!stats?.isFile() || stats.ctimeMs > startedAtMs + SLACK_MS) return ''
    return (await readRegularFile(path, FILE_BYTES_MAX).catch(() => '')).trim()
  }
  const head = await read('.git/HEAD')
  const branch = BRANCH.exec(head)?.[1]
  const commits = [await read('REVISION'), branch === undefined ? head : await read(`.git/${branch}`)]
  const numbers = [await read('VERSION'), parsePackageVersion(await read('package.json'))]
  const commit = commits.find(text => COMMIT.test(text))?.slice(0, 7)
  const number = numbers.find(text => NUMBER.test(text))
  return number !== undefined && commit !== undefined ? `${number} (${commit})` : (number ?? commit)
}

function parsePackageVersion(packageJson: string): string {
  try {
    const { version } = JSON.parse(packageJson) as { readonly version?: unknown }
    return typeof version === 'string' ? version : ''
  } catch {
    return ''
  }
}
