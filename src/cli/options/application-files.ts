/** Finds and reads `muster.yaml` and its override files in the current directory. */
import { existsSync, lstatSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { dirname, resolve } from 'node:path'
import { parseDocument } from 'yaml'
import { parseEnvFile, shell, UsageError } from '../../base/tools/index.ts'
import {
  APPLICATION_FILE,
  type ApplicationSpec,
  formatFileOption,
  readApplication,
  VARIABLES_FILE,
} from '../../application/index.ts'
import { printMessage } from '../output/output.ts'

/**
 * A file larger than this is assumed to be something other than a Muster configuration, such as a lock
 * file.
 */
const FILE_BYTES_MAX = 256 * 1024

export interface FileOptions {
  readonly file?: string | undefined
}

/**
 * Returns the override file, such as `staging.yaml`, that the user chose with `--file` or
 * `MUSTER_FILE`.
 */
export function findOverrideFile({ file }: FileOptions): string | undefined {
  return file ?? process.env['MUSTER_FILE']
}

/**
 * Returns the path of `muster.yaml`, followed by the path of the override file if the user chose one.
 * @throws UsageError if the override file isn't a YAML file in the current directory
 */
export function resolveApplicationFiles(options: FileOptions): string[] {
  const file = findOverrideFile(options)
  if (file === undefined || resolve(file) === resolve(APPLICATION_FILE)) return [APPLICATION_FILE]
  // The override file must be a YAML file in the current directory, because
  // `listOverrideFilesWithHosts` only looks for those.
  if (dirname(resolve(file)) !== resolve('.') || !isYaml(file))
    throw new UsageError(
      `${options.file === undefined ? 'MUSTER_FILE' : 'the option --file'} must name a .yaml file in the same directory as ${APPLICATION_FILE}, not "${file}"`,
    )
  return [APPLICATION_FILE, file]
}

/**
 * Returns true if the current directory contains an application's `muster.yaml`, as opposed to an
 * agent's configuration of the same name.
 * @throws UsageError if the command runs as root and the file belongs to another user. A compromised
 *   application could otherwise plant a file that lists an attacker's hosts, and root's commands and
 *   their input would be forwarded to those hosts. Git has `safe.directory` for the same reason.
 */
export function hasApplicationFile(): boolean {
  if (readIdentifyingKeys(APPLICATION_FILE).length === 0) return false
  const trusted = [0, Number(process.env['SUDO_UID'])]
  if (process.getuid?.() !== 0 || trusted.includes(lstatSync(APPLICATION_FILE).uid)) return true
  throw new UsageError(
    `./${APPLICATION_FILE} belongs to another user, so nothing was done. To act on this host, run the command in another directory. To act on the hosts in that file, add ${shell`--file ${APPLICATION_FILE}`}`,
  )
}

/**
 * Lists the override files that set both `name` and `hosts`. Such a file may refer to a different
 * cluster, such as a staging environment.
 */
export function listOverrideFilesWithHosts(): string[] {
  return readdirSync('.').filter(
    path => isYaml(path) && path !== APPLICATION_FILE && readIdentifyingKeys(path).length === 2,
  )
}

/**
 * Reads `muster.yaml` and the override file, if there is one, and prints the application's name.
 * @throws UsageError or ConfigError if a file is missing or invalid
 */
export function loadApplication(options: FileOptions): ApplicationSpec {
  const files = resolveApplicationFiles(options).map(path => {
    if (!existsSync(path))
      throw new UsageError(`there is no ${path} here. Run this command in your application's directory`)
    return { path, text: readFileSync(path, 'utf8') }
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
  const stats = lstatSync(VARIABLES_FILE, { throwIfNoEntry: false })
  // Refuse symlinks, because a symlink in a repository could point to any secret on the user's machine.
  if (stats?.isFile() === false)
    throw new UsageError(`${VARIABLES_FILE} must be a regular file, not a symlink or a directory`)
  return { ...(stats && parseEnvFile(readFileSync(VARIABLES_FILE, 'utf8'))), ...process.env }
}

function isYaml(path: string): boolean {
  return /\.ya?ml$/.test(path)
}

/**
 * Returns which of the top-level keys `name` and `hosts` a YAML file contains, even if the file has
 * errors.
 */
function readIdentifyingKeys(path: string): string[] {
  const stats = statSync(path, { throwIfNoEntry: false })
  if (!stats?.isFile() || stats.size > FILE_BYTES_MAX) return []
  const document = parseDocument(readFileSync(path, 'utf8'))
  return ['name', 'hosts'].filter(key => document.has(key))
}
