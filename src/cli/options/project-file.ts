/** Finds the `muster.yaml` that a command means. It loads no parser, because most commands call it. */
import { existsSync, lstatSync } from 'node:fs'
import { dirname, join, relative, resolve } from 'node:path'
import { printMessage } from '../output/output.ts'

const NAMES = ['muster.yaml', 'muster.yml']
/** The directory in which the user typed the command, if that is no longer the current one. */
let typedDirectory: string | undefined

/** Returns the name of the file in the current directory. */
export function findLocalFile(): string | undefined {
  return NAMES.find(name => existsSync(name))
}

/**
 * Returns the relative path of the file in the current directory, or else of the nearest one in the same
 * git repository. A file further up must belong to this user, because anyone can plant one in `/tmp`.
 */
export function findProjectFile(): string | undefined {
  const local = findLocalFile()
  if (local !== undefined) return local
  const owners = [process.getuid?.(), Number(process.env['SUDO_UID'])]
  let found: string | undefined
  for (let directory = '.'; !existsSync(`${directory}/.git`);) {
    if (resolve(directory) === '/') return undefined
    directory = join(directory, '..')
    found ??= NAMES.map(name => join(directory, name)).find(path => existsSync(path))
  }
  return found && owners.includes(lstatSync(found).uid) ? found : undefined
}

/** Changes to the directory of `findProjectFile`, if that is another one. */
export function enterProjectDirectory(): void {
  const file = findProjectFile()
  if (file === undefined || dirname(file) === '.') return
  printMessage(`using ${file}`)
  typedDirectory = process.cwd()
  process.chdir(dirname(file))
}

/** Converts a path on the command line, so that it keeps its meaning after `enterProjectDirectory`. */
export function resolveTypedPath(path: string): string {
  return typedDirectory === undefined ? path : relative('.', resolve(typedDirectory, path)) || '.'
}
