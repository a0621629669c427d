/** Finds and reads the application's files in the current folder. */
import { existsSync, lstatSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { dirname, resolve } from 'node:path'
import { parseDocument } from 'yaml'
import { parseEnvFile, shell, UsageError } from '../../base/tools/index.ts'
import {
  APPLICATION_FILE,
  type ApplicationSpec,
  fileOptionOf,
  readApplication,
  VARIABLES_FILE,
} from '../../application/index.ts'
import { printMessage } from '../output/output.ts'

/** A larger file is something else, such as a lock file. */
const FILE_BYTES_MAX = 256 * 1024

export interface FileOptions {
  readonly file?: string | undefined
}

/** Returns the file that `--file` or MUSTER_FILE names. */
export function secondFileOf({ file }: FileOptions): string | undefined {
  return file ?? process.env['MUSTER_FILE']
}

/** Returns the paths of the application's files. @throws UsageError */
export function filesOf(options: FileOptions): string[] {
  const file = secondFileOf(options)
  if (file === undefined || resolve(file) === resolve(APPLICATION_FILE)) return [APPLICATION_FILE]
  // `filesWithOwnHosts` must find it.
  if (dirname(resolve(file)) !== resolve('.') || !isYaml(file))
    throw new UsageError(
      `${options.file === undefined ? 'MUSTER_FILE' : 'the option --file'} must name a .yaml file in the same directory as ${APPLICATION_FILE}, not "${file}"`,
    )
  return [APPLICATION_FILE, file]
}

/**
 * True if the current folder has the file of an application, and not that of a host.
 * @throws UsageError if root would follow the file of another user. On a host, an application could write
 * one, and so send root's commands and their input to a stranger. Git's `safe.directory` has the same reason
 */
export function hasApplicationFile(): boolean {
  if (keysIn(APPLICATION_FILE).length === 0) return false
  const trusted = [0, Number(process.env['SUDO_UID'])]
  if (process.getuid?.() !== 0 || trusted.includes(lstatSync(APPLICATION_FILE).uid)) return true
  throw new UsageError(
    `./${APPLICATION_FILE} belongs to another user, so nothing was done. To act on this host, run the command in another directory. To act on the hosts in that file, add ${shell`--file ${APPLICATION_FILE}`}`,
  )
}

/** Lists the second files that may lead to another cluster, such as that of staging. */
export function filesWithOwnHosts(): string[] {
  return readdirSync('.').filter(
    path => isYaml(path) && path !== APPLICATION_FILE && keysIn(path).length === 2,
  )
}

/** Reads the application's files, and prints its name. @throws UsageError, ConfigError */
export function loadApplication(options: FileOptions): ApplicationSpec {
  const files = filesOf(options).map(path => {
    if (!existsSync(path))
      throw new UsageError(`there is no ${path} here. Run this command in your application's directory`)
    return { path, text: readFileSync(path, 'utf8') }
  })
  const application = readApplication(files, variables())
  const needsOption = options.file !== undefined && application.secondFile !== undefined
  printMessage(
    `application ${application.name}${needsOption ? `; commands for it need${fileOptionOf(application)}` : ''}`,
  )
  return application
}

/** Returns the values for `${NAME}`. The environment beats the file, as in Compose. */
export function variables(): Readonly<Record<string, string | undefined>> {
  const stats = lstatSync(VARIABLES_FILE, { throwIfNoEntry: false })
  // A link in a repository could lead to any secret of this computer.
  if (stats?.isFile() === false)
    throw new UsageError(`${VARIABLES_FILE} must be a regular file, not a symlink or a directory`)
  return { ...(stats && parseEnvFile(readFileSync(VARIABLES_FILE, 'utf8'))), ...process.env }
}

function isYaml(path: string): boolean {
  return /\.ya?ml$/.test(path)
}

/** Returns those of the keys `name` and `hosts` that a file has, also if it has errors. */
function keysIn(path: string): string[] {
  const stats = statSync(path, { throwIfNoEntry: false })
  if (!stats?.isFile() || stats.size > FILE_BYTES_MAX) return []
  const document = parseDocument(readFileSync(path, 'utf8'))
  return ['name', 'hosts'].filter(key => document.has(key))
}
