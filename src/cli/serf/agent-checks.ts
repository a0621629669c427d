import {
  accessSync,
  constants,
  existsSync,
  readdirSync,
  readFileSync,
  type Stats,
  statSync,
} from 'node:fs'
import { messageOf } from '../../base/tools/index.ts'
import { parseHandler } from '../../gossip/handlers/index.ts'
import { decodeBase64, encodeTags } from '../../gossip/serf/index.ts'
import { parseTarget } from './connect.ts'
import { type GivenFlag, parseDurationNs } from './go-flags.ts'
import { quote } from './go-text.ts'

interface StartupOutput {
  /** The lines that Serf's agent prints before it runs, without the `==> ` in front. */
  readonly lines: readonly string[]
  /** True if the agent does not start. The last line then says why. */
  readonly isFatal: boolean
}

/** Thrown with Serf's message if the agent cannot start. */
class StartupError extends Error {}

class Options {
  readonly #given: readonly GivenFlag[]

  constructor(given: readonly GivenFlag[]) {
    this.#given = given
  }

  all(...names: string[]): string[] {
    return this.#given.filter(({ name }) => names.includes(name)).map(({ value }) => value)
  }

  get(name: string): string {
    return this.all(name).at(-1) ?? ''
  }
}

/** Checks the options as Serf 0.10 does, in the same order and with the same messages. */
export function startupChecks(given: readonly GivenFlag[]): StartupOutput {
  const options = new Options(given)
  const lines: string[] = []
  try {
    checkFormatsAndFiles(options)
    lines.push(...warnings(options))
    checkValues(options)
    lines.push('Starting Serf agent...')
    checkStart(options)
    return { lines, isFatal: false }
  } catch (failure) {
    if (!(failure instanceof StartupError)) throw failure
    return { lines: [...lines, failure.message], isFatal: true }
  }
}

function checkFormatsAndFiles(options: Options): void {
  for (const tag of options.all('tag')) {
    if (tag.indexOf('=') <= 0) throw new StartupError(`Error: Invalid tag: '${tag}'`)
  }
  for (const name of ['retry-interval', 'broadcast-timeout']) {
    const text = options.get(name)
    if (text !== '' && parseDurationNs(text) === undefined)
      throw new StartupError(`Error: ${durationError(text)}`)
  }
  for (const path of options.all('config-file', 'config-dir')) checkReadable(path)
  for (const spec of options.all('event-handler')) runCheck(() => parseHandler(spec))
  const iface = options.get('iface')
  if (iface !== '' && (iface.includes('/') || !existsSync(`/sys/class/net/${iface}`)))
    throw new StartupError('Invalid network interface: route ip+net: no such network interface')
}

/** Returns the error message of Go's `time.ParseDuration` for an invalid duration. */
function durationError(text: string): string {
  // The text after the valid amounts, for example `5q` in `1h5q`.
  const invalidRest = text
    .replace(/^[+-]/, '')
    .replace(/^(?:(?:\d+\.?\d*|\.\d+)(?:ns|us|µs|μs|ms|s|m|h)(?![^\d.]))+/, '')
  const [, unit] = /^(?:\d+\.?\d*|\.\d+)([^\d.]*)/.exec(invalidRest) ?? []
  if (unit === undefined) return `time: invalid duration ${quote(text)}`
  if (unit === '') return `time: missing unit in duration ${quote(text)}`
  return `time: unknown unit ${quote(unit)} in duration ${quote(text)}`
}

/**
 * Checks that a file or directory can be read. Does not open files: a pipe can be read
 * only once, and the agent must read it later.
 */
function checkReadable(path: string): void {
  try {
    if (statSync(path).isDirectory()) readdirSync(path)
    else accessSync(path, constants.R_OK)
  } catch (failure) {
    throw new StartupError(`Error reading '${path}': open ${path}: ${fileErrorText(failure)}`)
  }
}

const FILE_ERRORS: Readonly<Record<string, string>> = {
  ENOENT: 'no such file or directory',
  EACCES: 'permission denied',
  ENOTDIR: 'not a directory',
}

/** Returns Go's text for an error of the file system. */
function fileErrorText(failure: unknown): string {
  const code = failure instanceof Error && 'code' in failure ? String(failure.code) : ''
  return FILE_ERRORS[code] ?? messageOf(failure)
}

function runCheck(check: () => unknown, prefix = ''): void {
  try {
    check()
  } catch (failure) {
    throw new StartupError(`${prefix}${messageOf(failure)}`)
  }
}

/** Returns Serf's warnings about options. They do not prevent the start. */
function warnings(options: Options): string[] {
  const isUnder1s = (name: string) => {
    const durationNs = parseDurationNs(options.get(name))
    return durationNs !== undefined && durationNs < 1e9
  }
  const isOn = (name: string) => /^(1|t|true)$/i.test(options.get(name))
  const lines: string[] = []
  if (options.get('role') !== '')
    lines.push("Deprecation warning: 'Role' has been replaced with 'Tags'")
  if (isUnder1s('retry-interval')) lines.push("Warning: 'RetryInterval' is too low. Setting to 1s")
  if (isUnder1s('broadcast-timeout'))
    lines.push("Warning: 'BroadcastTimeout' is too low. Setting to 1s")
  if (isOn('rejoin') && options.get('snapshot') === '')
    lines.push("Warning: 'RejoinAfterLeave' enabled without snapshot file")
  return lines
}

const LEVELS = ['TRACE', 'DEBUG', 'INFO', 'WARN', 'ERR']
const PROFILES = ['', 'lan', 'wan', 'local']

function checkValues(options: Options): void {
  const level = options.get('log-level').toUpperCase()
  if (level !== '' && !LEVELS.includes(level))
    throw new StartupError(`Invalid log level: ${level}. Valid log levels are: [${LEVELS.join(' ')}]`)
  for (const name of ['bind', 'advertise']) {
    const error = options.get(name) === '' ? undefined : addressError(options.get(name))
    if (error !== undefined) throw new StartupError(`Invalid ${name} address: ${error}`)
  }
  runCheck(() => decodeBase64(options.get('encrypt')), 'Invalid encryption key: ')
  if (!PROFILES.includes(options.get('profile')))
    throw new StartupError(`Unknown profile: ${options.get('profile')}`)
}

/** Returns Go's error for an invalid address. Like Serf, accepts an address without a port. */
function addressError(text: string): string | undefined {
  let target = parseTarget(text)
  if ('error' in target && target.error.endsWith('missing port in address'))
    target = parseTarget(`${text}:7946`)
  return 'error' in target ? target.error : undefined
}

const KEY_SIZES = [16, 24, 32]

/** Makes the checks that Serf makes after it has printed `Starting Serf agent...`. */
function checkStart(options: Options): void {
  const setupPrefix = 'Failed to setup the Serf agent:'
  const startPrefix = 'Failed to start the Serf agent: Error creating Serf:'
  if (options.get('tags-file') !== '' && options.all('tag').length > 0)
    throw new StartupError(`${setupPrefix} Tags config not allowed while using tag files`)
  const keyringPath = options.get('keyring-file')
  if (keyringPath !== '' && options.get('encrypt') !== '')
    throw new StartupError(`${setupPrefix} Encryption key not allowed while using a keyring`)
  const keyringProblem = keyringPath === '' ? undefined : keyringError(keyringPath)
  if (keyringProblem !== undefined) throw new StartupError(`${setupPrefix} ${keyringProblem}`)
  const protocol = Number(options.get('protocol')) // 0 if it is not set
  const range = 'Must be in range: [2, 5]'
  if (protocol === 1) throw new StartupError(`${startPrefix} Protocol version '1' too low. ${range}`)
  if (protocol > 5)
    throw new StartupError(`${startPrefix} Protocol version '${protocol}' too high. ${range}`)
  const tags = options.all('tag').map(tag => [tag.split('=', 1)[0], tag.slice(tag.indexOf('=') + 1)])
  runCheck(() => encodeTags(Object.fromEntries(tags)), `${startPrefix} `)
  const key = decodeBase64(options.get('encrypt'))
  if (key.length > 0 && !KEY_SIZES.includes(key.length))
    throw new StartupError(
      `${startPrefix} Failed to create memberlist: key size must be 16, 24 or 32 bytes`,
    )
}

/** The size of the largest keyring file that is checked. A larger file is assumed to contain keys. */
const READ_KEYRING_BYTES_MAX = 1024

/** Returns Serf's error for a keyring file that is missing or contains no keys. */
function keyringError(path: string): string | undefined {
  let stats: Stats
  try {
    stats = statSync(path)
  } catch (failure) {
    return `stat ${path}: ${fileErrorText(failure)}`
  }
  if (!stats.isFile() || stats.size > READ_KEYRING_BYTES_MAX) return undefined
  return /^\s*\[\s*\]\s*$/.test(readFileSync(path, 'utf8'))
    ? 'Keyring file contains no keys'
    : undefined
}
