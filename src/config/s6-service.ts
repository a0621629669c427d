import { SIGNALS } from '../host/supervisor/schema.ts'
import type { FileStart, ScannedDirectory } from './drivers/host-access.ts'

const OWN_FILES: readonly string[] = [
  'run',
  'finish',
  'down',
  'down-signal',
  'timeout-kill',
  'timeout-finish',
  'notification-fd',
]
/**
 * The files that Muster reads in an S6 service directory, including those in `log`, which is a service
 * directory itself.
 */
export const S6_FILES: readonly string[] = [...OWN_FILES, ...OWN_FILES.map(file => `log/${file}`)]

type Warn = (sentence: string) => void

interface Settings {
  readonly command: readonly string[]
  readonly cwd?: string
  readonly env?: object
  readonly stop: object
}

interface NamedSettings {
  readonly name: string
  /** True if the service directory contains a `down` file or has no `run` script. */
  readonly isDown: boolean
  readonly settings: Settings
}

/**
 * Converts an S6 service directory to entries for the `services` section. Returns one service, plus a
 * second one for its logger if there is a `log/run` script.
 * @param runDir The directory in which to create the named pipe from the service to its logger.
 * @param warn Called with a message for each invalid file.
 */
export function convertS6Directory(
  directory: ScannedDirectory,
  path: string,
  runDir: string,
  warn: Warn,
): NamedSettings[] {
  const { files, errors } = directory
  const name = directory.name.replaceAll('.', '-') // service names can't contain dots, as in php8.3-fpm
  for (const error of errors) warn(error)
  if (files['run'] === undefined && errors.length === 0)
    warn('the run script is missing, so nothing is started')
  const settings = buildServiceSettings(directory.name, path, files, warn)
  const isDown = files['down'] !== undefined || files['run'] === undefined
  if (files['log/run'] === undefined) return [{ name, isDown, settings }]
  const pipe = `${runDir}/${name}.stdout`
  const logFiles = Object.fromEntries(OWN_FILES.map(file => [file, files[`log/${file}`]]))
  const logger = buildServiceSettings(`${directory.name}/log`, `${path}/log`, logFiles, text =>
    warn(`log/${text}`),
  )
  const isLoggerDown = logFiles['down'] !== undefined
  return [
    { name, isDown, settings: withLogger(settings, pipe, isLoggerDown) },
    { name: `${name}-log`, isDown: isLoggerDown, settings: asLogger(logger, pipe) },
  ]
}

type Files = Readonly<Record<string, FileStart | undefined>>

/**
 * This environment variable makes s6-overlay's `with-contenv` program keep the existing environment
 * when a script calls it. A `with-contenv` in the `#!` line is handled by `buildScriptCommand` instead.
 */
const CONTENV = { S6_KEEP_ENV: '1' }

/**
 * Converts the files of one S6 service directory to a service's settings.
 * @param name The service's name in S6, such as `web` or `web/log`.
 */
function buildServiceSettings(name: string, path: string, files: Files, warn: Warn): Settings {
  if (files['run']?.isExecutable === false)
    warn('the run script is not executable; fix this with: chmod +x run')
  const timeout = parseNumberFile(files, 'timeout-kill', warn)
  const signal = parseDownSignal(files, warn)
  return {
    command: [...buildScriptCommand('./run', files['run']), name],
    cwd: path,
    env: CONTENV,
    ...buildReadySettings(files, warn),
    ...buildFinishSettings(files, warn),
    // In S6, a `timeout-kill` of 0 means no limit. Muster uses its default timeout instead.
    stop: { ...(timeout && { timeout: `${timeout}ms` }), ...(signal && { signal }) },
  }
}

/**
 * A shell command that creates the named pipe unless it exists. The service and its logger both run it,
 * because either may start first.
 */
const MAKE_PIPE = '[ -p "$0" ] || mkfifo -m 600 "$0" 2>/dev/null'

/**
 * A shell command that waits up to 10 seconds for the logger to open the pipe. A pipe's contents are
 * lost when no process has it open, so the output of a service that exits immediately would otherwise
 * never be logged.
 */
const AWAIT_LOGGER = `timeout 10 sh -c ': >"$0"' "$0"`

/**
 * Wraps the service's command so that its standard output goes to a named pipe. No lines are lost while
 * the logger restarts.
 */
function withLogger(service: Settings, pipe: string, isLoggerDown: boolean): Settings {
  const script = [MAKE_PIPE, ...(isLoggerDown ? [] : [AWAIT_LOGGER]), 'exec "$@" 1<>"$0"'].join('; ')
  return { ...service, command: ['sh', '-c', script, pipe, ...service.command] }
}

/**
 * A shell script that runs the logger. The script holds the pipe open, so that the logger doesn't exit
 * when the service restarts. On SIGTERM, the script closes the pipe, and the logger reads the remaining
 * lines and exits.
 */
const LOGGER = `${MAKE_PIPE}; exec 9<>"$0"
trap 'exec 9>&-' TERM
"$@" <"$0" 9>&- &
while wait $!; status=$?; kill -0 $! 2>/dev/null; do :; done
exit $status`

/** The logger's stop timeout. It is long enough for the logged service to drain and stop first. */
const LOGGER_STOP_TIMEOUT = '60s'

function asLogger(service: Settings, pipe: string): Settings {
  const stop = { timeout: LOGGER_STOP_TIMEOUT }
  return { ...service, command: ['sh', '-c', LOGGER, pipe, ...service.command], stop }
}

/**
 * The timeout that Muster uses where S6 would wait forever: for readiness, and for the `finish` script
 * if `timeout-finish` is 0.
 */
const NO_TIMEOUT = '24h'

function buildReadySettings(files: Files, warn: Warn): object {
  const fd = parseNumberFile(files, 'notification-fd', warn)
  if (fd === undefined) return {}
  if (fd >= 3 && fd <= 63) return { ready: { fd, timeout: NO_TIMEOUT } }
  warn('notification-fd has no effect, because it must be between 3 and 63')
  return {}
}

function buildFinishSettings(files: Files, warn: Warn): object {
  const { finish } = files
  if (finish?.isExecutable === false)
    warn('the finish script will not run, because it is not executable')
  if (finish?.isExecutable !== true) return {}
  const timeoutMs = parseNumberFile(files, 'timeout-finish', warn)
  const timeout = timeoutMs === 0 ? NO_TIMEOUT : `${timeoutMs}ms`
  return {
    finish: {
      command: buildScriptCommand('./finish', finish),
      ...(timeoutMs !== undefined && { timeout }),
    },
  }
}

/**
 * Returns the command that runs a script, bypassing `with-contenv` if it is in the `#!` line. That
 * program reads the container's environment variables from files that only s6-overlay's init writes.
 * Under Muster, services inherit the environment instead.
 */
function buildScriptCommand(program: string, file: FileStart | undefined): string[] {
  const interpreter = /^#!\s*\S*\/with-contenv\s+(.+)$/.exec(file?.firstLine ?? '')?.[1]
  if (interpreter === undefined || file?.isExecutable !== true) return [program]
  return [...interpreter.trim().split(/\s+/), program]
}

/**
 * Parses the number in the file `name`. Returns undefined if the file is missing, or after warning that
 * it doesn't contain a number.
 */
function parseNumberFile(files: Files, name: string, warn: Warn): number | undefined {
  const text = files[name]?.firstLine
  if (text === undefined) return undefined
  if (/^\d{1,9}$/.test(text)) return Number(text)
  warn(`${name} has no effect, because it is not a number`)
  return undefined
}

/** Maps Linux signal numbers to names, for the signals that `stop.signal` accepts. */
const SIGNAL_NUMBERS: Readonly<Record<string, string>> = {
  1: 'HUP',
  2: 'INT',
  3: 'QUIT',
  9: 'KILL',
  10: 'USR1',
  12: 'USR2',
  15: 'TERM',
  28: 'WINCH',
}

/**
 * Parses the signal in the `down-signal` file, which is either a number or a name such as TERM or
 * SIGTERM.
 */
function parseDownSignal(files: Files, warn: Warn): string | undefined {
  const text = files['down-signal']?.firstLine.toUpperCase()
  if (text === undefined) return undefined
  const name = `SIG${SIGNAL_NUMBERS[text] ?? text.replace(/^SIG/, '')}`
  const signal = SIGNALS.find(known => known === name)
  if (signal === undefined)
    warn(`down-signal has no effect, because it must be one of ${SIGNALS.join(', ')}`)
  return signal
}
