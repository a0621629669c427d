/** Finds and reads `muster.yaml` and its override files in the current directory. */
import { existsSync, lstatSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { basename, dirname, resolve } from 'node:path'
import { Document, parseAllDocuments } from 'yaml'
import {
  decodeForSearch,
  describeReadFailure,
  MusterError,
  parseEnvFile,
  readTextFile,
  shell,
  UsageError,
} from '../../base/tools/index.ts'
import {
  APPLICATION_FILE,
  type ApplicationSpec,
  DEFERRED_NAME,
  formatFileOption,
  readApplication,
  VARIABLES_FILE,
} from '../../application/index.ts'
import { printMessage } from '../output/output.ts'
import {
  enterProjectDirectory,
  findLocalFile,
  findProjectFile,
  resolveTypedPath,
} from './project-file.ts'

/**
 * A file larger than this is assumed to be something other than a Muster configuration, such as a lock
 * file.
 */
const FILE_BYTES_MAX = 256 * 1024

/** Has the exit status of an unreachable agent, as for the commands that also work on a host. */
class NoApplicationError extends MusterError {
  readonly code = 'NO_APPLICATION'
}

export interface FileOptions {
  readonly file?: string | undefined
}

/**
 * Returns the override file, such as `staging.yaml`, that the user chose with `--file` or
 * `MUSTER_FILE`.
 */
export function findOverrideFile({ file }: FileOptions): string | undefined {
  const typed = file ?? process.env['MUSTER_FILE']
  // In a subdirectory, both `staging.yaml` and `../staging.yaml` mean the file beside `muster.yaml`.
  return typed &&
    resolve(resolveTypedPath(typed)) === resolve(basename(typed)) &&
    typed.startsWith('..')
    ? basename(typed)
    : typed
}

/**
 * Returns the path of `muster.yaml`, followed by the path of the override file if the user chose one.
 * @throws UsageError if the override file isn't a YAML file in the current directory
 */
export function resolveApplicationFiles(options: FileOptions): string[] {
  const file = findOverrideFile(options)
  const base = findBaseFile()
  if (file === undefined || resolve(file) === resolve(base)) return [base]
  // The override file must be a YAML file in the current directory, because
  // `listOverrideFilesWithHosts` only looks for those.
  if (dirname(resolve(file)) !== resolve('.') || !isYaml(file))
    throw new UsageError(
      `${options.file === undefined ? 'MUSTER_FILE' : 'the option --file'} must name a .yaml file in the same directory as ${APPLICATION_FILE}, not "${file}"`,
    )
  return [base, file]
}

/** Returns `muster.yaml`, or `muster.yml` if the current directory only has that. */
export function findBaseFile(): string {
  return findLocalFile() ?? APPLICATION_FILE
}

/**
 * Returns true if `findProjectFile` finds an application's `muster.yaml`, as opposed to an
 * agent's configuration of the same name.
 * @throws UsageError if the command runs as root and the file belongs to another user. A compromised
 *   application could otherwise plant a file that lists an attacker's hosts, and root's commands and
 *   their input would be forwarded to those hosts. Git has `safe.directory` for the same reason.
 */
export function hasApplicationFile(): boolean {
  const path = findProjectFile()
  if (path === undefined || listIdentifyingKeys(readYamlDocument(path)).length === 0) return false
  const trusted = [0, Number(process.env['SUDO_UID'])]
  if (process.getuid?.() !== 0 || trusted.includes(lstatSync(path).uid)) return true
  throw new UsageError(
    `./${path} belongs to another user, so nothing was done. To act on this host, run the command in another directory. To act on the hosts in that file, add ${shell`--file ${path}`}`,
  )
}

/**
 * Lists the override files that set both `name` and `hosts`. Such a file may refer to a different
 * cluster, such as a staging environment.
 */
export function listOverrideFilesWithHosts(): string[] {
  return readdirSync('.').filter(
    path => isYaml(path) && path !== findBaseFile() && isOverrideWithHosts(path),
  )
}

/**
 * Reads `muster.yaml` and the override file, if there is one, and prints the application's name.
 * @throws UsageError or ConfigError if a file is missing or invalid
 */
export function loadApplication(options: FileOptions): ApplicationSpec {
  enterProjectDirectory()
  const files = resolveApplicationFiles(options).map((path, index) => {
    if (!existsSync(path))
      throw new (index === 0 ? NoApplicationError : UsageError)(
        `there is no ${path} here. Run this command in your application's directory`,
      )
    return { path, text: readAndParse(path, text => text) }
  })
  const application = readApplication(files, readInterpolationVariables())
  const needsOption = options.file !== undefined && application.secondFile !== undefined
  printMessage(
    `application ${application.name}${needsOption ? `; commands for it need${formatFileOption(application)}` : ''}`,
  )
  return application
}

/**
 * Returns the values to substitute for `${NAME}` in `muster.yaml`. As in Compose, environment variables
 * take precedence over the values in `VARIABLES_FILE`.
 */
export function readInterpolationVariables(): Readonly<Record<string, string | undefined>> {
  return { ...readSavedVariables(), ...process.env }
}

/** Reads `VARIABLES_FILE`, if it exists. */
export function readSavedVariables(): Record<string, string> {
  const stats = lstatSync(VARIABLES_FILE, { throwIfNoEntry: false })
  if (stats === undefined) return {}
  // Refuse symlinks, because a symlink in a repository could point to any secret on the user's machine.
  if (!stats.isFile())
    throw new UsageError(`${VARIABLES_FILE} must be a regular file, not a symlink or a directory`)
  return readAndParse(VARIABLES_FILE, text =>
    parseEnvFile(text, VARIABLES_FILE, { deferred: DEFERRED_NAME }),
  )
}

/** Reads a YAML file with its comments, even if it has errors. */
export function readYamlDocument(path: string): Document {
  return readAndParse(path, parseFirstDocument)
}

export function writeYamlDocument(path: string, document: Document): void {
  writeFileSync(path, document.toString({ lineWidth: 0, flowCollectionPadding: false }))
}

/** @throws UsageError if the file can't be read, or if `parse` throws */
export function readAndParse<T>(path: string, parse: (text: string) => T): T {
  try {
    return parse(readTextFile(path))
  } catch (failure) {
    throw new UsageError(describeReadFailure(path, failure))
  }
}

function isYaml(path: string): boolean {
  return /\.ya?ml$/.test(path)
}

/** The file may belong to any program, so it is never refused. */
function isOverrideWithHosts(path: string): boolean {
  const stats = statSync(path, { throwIfNoEntry: false })
  if (!stats?.isFile() || stats.size > FILE_BYTES_MAX) return false
  return listIdentifyingKeys(parseFirstDocument(decodeForSearch(readFileSync(path)))).length === 2
}

function listIdentifyingKeys(document: Document): string[] {
  return ['name', 'hosts'].filter(key => document.has(key))
}

function parseFirstDocument(text: string): Document {
  return parseAllDocuments(text, { uniqueKeys: false })[0] ?? new Document()
}
