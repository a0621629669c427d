/** Looks into folders that a service can change. `find` and `du` follow no link, also if one appears meanwhile. */
import { execFile, spawn } from 'node:child_process'
import { accessSync, constants, existsSync } from 'node:fs'
import { systemProgram } from '../../../base/tools/index.ts'

const FIND_MS_MAX = 60_000
const COUNT_MS_MAX = 30_000

interface FindOptions {
  /** Further tests of `find`. */
  readonly tests?: readonly string[]
  readonly isWanted?: (path: string) => boolean
  /** The search ends when it has so many files. */
  readonly countMax: number
}

/** Lists regular files, by their paths in the folder. @throws if the folder cannot be read in time */
export async function findFiles(
  folder: string,
  { tests = [], isWanted = () => true, countMax }: FindOptions,
): Promise<string[]> {
  accessSync(folder, constants.R_OK)
  const args = ['-H', folder, '-ignore_readdir_race', '-type', 'f', ...tests, '-printf', '%P\\0']
  const find = spawn(systemProgram('find'), args, {
    stdio: ['ignore', 'pipe', 'ignore'],
    timeout: FIND_MS_MAX,
  })
  const status = new Promise(resolve => find.once('close', resolve).on('error', resolve))
  using _ = { [Symbol.dispose]: () => find.kill() }
  const found: string[] = []
  let rest = ''
  for await (const chunk of find.stdout.setEncoding('utf8')) {
    const paths = (rest + chunk).split('\0')
    rest = paths.pop() ?? ''
    for (const path of paths) if (isWanted(path) && found.push(path) === countMax) return found
  }
  // Root gets the status 1 if a folder has vanished meanwhile.
  if ((await status) === 0 || ((await status) === 1 && process.getuid?.() === 0)) return found
  throw new Error(`cannot list all files in ${folder}`)
}

/** True also if nobody can tell. */
export async function hasFiles(folder: string): Promise<boolean> {
  return existsSync(folder) && (await findFiles(folder, { countMax: 1 }).catch(() => [''])).length > 0
}

/** Returns Infinity if the folder has too many files to count. `du` also prints a sum if files vanish meanwhile. */
export function sizeOf(path: string, unit: 'bytes' | 'inodes', signal?: AbortSignal): Promise<number> {
  const du = [systemProgram('du'), '-sxH', unit === 'bytes' ? '--block-size=1' : '--inodes', path]
  return new Promise(resolve => {
    execFile(systemProgram('nice'), du, { timeout: COUNT_MS_MAX, signal }, (error, output) =>
      resolve(Number.parseInt(output, 10) || (error?.killed ? Infinity : 0)),
    )
  })
}
