import { SIGNALS } from '../host/supervisor/schema.ts'
import type { FileStart, Folder } from './drivers/world.ts'

const OWN_FILES: readonly string[] = [
  'run',
  'finish',
  'down',
  'down-signal',
  'timeout-kill',
  'timeout-finish',
  'notification-fd',
]
/** The files of a service directory that Muster reads. `log` is a service directory, too. */
export const FILES: readonly string[] = [...OWN_FILES, ...OWN_FILES.map(file => `log/${file}`)]

type Warn = (sentence: string) => void

interface Settings {
  readonly command: readonly string[]
  readonly cwd?: string
  readonly env?: object
  readonly stop: object
}

interface NamedSettings {
  readonly name: string
  /** True if the service directory has a file `down`, or lacks the file `run`. */
  readonly isDown: boolean
  readonly settings: Settings
}

/**
 * Translates an S6 service directory into settings of `services`. Returns one service, and a second
 * service for the logger if there is a `log/run`.
 * @param runDir the directory for the named pipe from the service to its logger
 * @param warn is called with a message for each invalid file
 */
export function servicesIn(folder: Folder, path: string, runDir: string, warn: Warn): NamedSettings[] {
  const { files, errors } = folder
  const name = folder.name.replaceAll('.', '-') // such as php8.3-fpm; services have no dots
  for (const error of errors) warn(error)
  if (files['run'] === undefined && errors.length === 0)
    warn('the run script is missing, so nothing is started')
  const settings = settingsOf(folder.name, path, files, warn)
  const isDown = files['down'] !== undefined || files['run'] === undefined
  if (files['log/run'] === undefined) return [{ name, isDown, settings }]
  const pipe = `${runDir}/${name}.stdout`
  const logFiles = Object.fromEntries(OWN_FILES.map(file => [file, files[`log/${file}`]]))
  const logger = settingsOf(`${folder.name}/log`, `${path}/log`, logFiles, text => warn(`log/${text}`))
  const isLoggerDown = logFiles['down'] !== undefined
  return [
    { name, isDown, settings: withLogger(settings, pipe, isLoggerDown) },
    { name: `${name}-log`, isDown: isLoggerDown, settings: asLogger(logger, pipe) },
  ]
}

type Files = Readonly<Record<string, FileStart | undefined>>

/**
 * This variable makes s6-overlay's program `with-contenv` keep the environment when a script calls it.
 * `commandOf` handles `with-contenv` in the `#!` line.
 */
const CONTENV = { S6_KEEP_ENV: '1' }

/** @param name what S6 calls the service, such as `web` or `web/log` */
function settingsOf(name: string, path: string, files: Files, warn: Warn): Settings {
  if (files['run']?.isExecutable === false)
    warn('the run script is not executable; fix this with: chmod +x run')
  const timeout = numberIn(files, 'timeout-kill', warn)
  const signal = signalIn(files, warn)
  return {
    command: [...commandOf('./run', files['run']), name],
    cwd: path,
    env: CONTENV,
    ...readyOf(files, warn),
    ...finishOf(files, warn),
    // 0 means no limit in S6, and the default here.
    stop: { ...(timeout && { timeout: `${timeout}ms` }), ...(signal && { signal }) },
  }
}

/**
 * A shell command that creates the named pipe unless it exists. The service and its logger both run it,
 * because either may start first.
 */
const MAKE_PIPE = '[ -p "$0" ] || mkfifo -m 600 "$0" 2>/dev/null'

/**
 * A shell command that waits up to 10 s for the logger to open the pipe. A pipe that nobody holds loses its
 * content, such as the last words of a service that ends at once.
 */
const AWAIT_LOGGER = `timeout 10 sh -c ': >"$0"' "$0"`

/** Sends the standard output into a named pipe. No line is lost while the logger restarts. */
function withLogger(service: Settings, pipe: string, isLoggerDown: boolean): Settings {
  const script = [MAKE_PIPE, ...(isLoggerDown ? [] : [AWAIT_LOGGER]), 'exec "$@" 1<>"$0"'].join('; ')
  return { ...service, command: ['sh', '-c', script, pipe, ...service.command] }
}

/**
 * A shell script that runs the logger. The script holds the pipe open, so that the logger does not end
 * when the service restarts. On SIGTERM, the script closes the pipe. The logger then reads the
 * remaining lines, and ends.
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
 * The timeout that Muster uses where S6 waits for ever. S6 does so for readiness, and for `finish` if
 * `timeout-finish` is 0.
 */
const NO_TIMEOUT = '24h'

function readyOf(files: Files, warn: Warn): object {
  const fd = numberIn(files, 'notification-fd', warn)
  if (fd === undefined) return {}
  if (fd >= 3 && fd <= 63) return { ready: { fd, timeout: NO_TIMEOUT } }
  warn('notification-fd has no effect, because it must be between 3 and 63')
  return {}
}

function finishOf(files: Files, warn: Warn): object {
  const { finish } = files
  if (finish?.isExecutable === false)
    warn('the finish script will not run, because it is not executable')
  if (finish?.isExecutable !== true) return {}
  const timeoutMs = numberIn(files, 'timeout-finish', warn)
  const timeout = timeoutMs === 0 ? NO_TIMEOUT : `${timeoutMs}ms`
  return {
    finish: { command: commandOf('./finish', finish), ...(timeoutMs !== undefined && { timeout }) },
  }
}

/**
 * Returns the command for a script, and skips `with-contenv` in its `#!` line. That program reads the
 * container's variables from files that only the init of s6-overlay writes. Under Muster, services
 * inherit the variables instead.
 */
function commandOf(program: string, file: FileStart | undefined): string[] {
  const interpreter = /^#!\s*\S*\/with-contenv\s+(.+)$/.exec(file?.firstLine ?? '')?.[1]
  if (interpreter === undefined || file?.isExecutable !== true) return [program]
  return [...interpreter.trim().split(/\s+/), program]
}

/** @returns undefined for a missing or wrong number */
function numberIn(files: Files, name: string, warn: Warn): number | undefined {
  const text = files[name]?.firstLine
  if (text === undefined) return undefined
  if (/^\d{1,9}$/.test(text)) return Number(text)
  warn(`${name} has no effect, because it is not a number`)
  return undefined
}

/** Linux's numbers of the signals that `stop.signal` takes. */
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

/** Reads the signal in the file `down-signal`: a name, such as TERM or SIGTERM, or a number. */
function signalIn(files: Files, warn: Warn): string | undefined {
  const text = files['down-signal']?.firstLine.toUpperCase()
  if (text === undefined) return undefined
  const name = `SIG${SIGNAL_NUMBERS[text] ?? text.replace(/^SIG/, '')}`
  const signal = SIGNALS.find(known => known === name)
  if (signal === undefined)
    warn(`down-signal has no effect, because it must be one of ${SIGNALS.join(', ')}`)
  return signal
}
