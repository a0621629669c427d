/** Converts values of a supervisord.conf into the settings of a service. */
import { basename, dirname } from 'node:path'
import { shellQuote } from '../../../base/tools/index.ts'
import { SIGNALS } from '../../../host/supervisor/schema.ts'
import { type LineTracker, type FileLine, Refusal } from './line-tracker.ts'
import type { ImportHost } from '../imported.ts'

export type Variables = Readonly<Record<string, string>>

export const VARIABLE_NAME = /^[A-Za-z_]\w*$/

/** Converts any name to a valid service name. */
export function toServiceName(name: string): string {
  const valid = name.replace(/[^\w-]+/g, '-').replace(/^[-_]+/, '')
  return valid.slice(0, 48) || 'app'
}

/**
 * Returns a `command` setting that runs exactly these words. The result is normally a shell-quoted
 * string, but it is a list if a word contains a line break or the program's name contains special
 * characters.
 */
export function toCommandSetting(words: readonly string[]): string | readonly string[] {
  const isPlainProgram = /^[\w./-]+$/.test(words[0] ?? '')
  return isPlainProgram && !/[\r\n]/.test(words.join('')) ? words.map(shellQuote).join(' ') : words
}

/** The Linux signal names on amd64 and arm64, in numerical order starting at 1. */
const SIGNAL_NAMES =
  `HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP
  TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS`.split(/\s+/)

/**
 * Converts a signal such as `TERM`, `SIGTERM` or `15` to the form `SIGTERM`. Returns undefined for an
 * unknown signal.
 */
function parseSignal(name: string): string | undefined {
  const found = SIGNAL_NAMES.find((known, index) =>
    [known, `SIG${known}`, String(index + 1)].includes(name),
  )
  return found && `SIG${found}`
}

/**
 * Converts a signal's name or number to a service's stop signal.
 * @throws Refusal if Muster can't stop a service with that signal
 */
export function parseStopSignal(name: string): string {
  const signal = SIGNALS.find(known => known === parseSignal(name))
  if (signal === undefined)
    throw new Refusal(`Muster can only stop a service with ${SIGNALS.join(', ')}`)
  return signal
}

/**
 * Resolves a user name or numeric ID to a user name, and tells the operator if the host has no such
 * user.
 * @throws Refusal if the result isn't a valid user name
 */
export function resolveUserName(
  tracker: LineTracker,
  line: FileLine,
  nameOrId: string,
  host: ImportHost,
): string {
  const known = host.findAccount(nameOrId)?.name
  const name = known ?? nameOrId
  if (!/^[A-Za-z_][\w.-]*$/.test(name)) throw new Refusal('Muster needs a user name here')
  if (known === undefined)
    tracker.report(
      line,
      'none',
      'This host has no such user. Create the user before the service starts',
    )
  return name
}

/**
 * Chooses the user to run a program as, if the imported file doesn't specify one. If a user other than
 * root can change the file, the program runs as that user (or as `nobody`), because the user could
 * otherwise run commands as root.
 * @returns undefined if only root can change the file
 */
export function chooseUserFromFileWriters(
  tracker: LineTracker,
  path: string,
  host: ImportHost,
): string | undefined {
  const writers = host.listWriters(path)
  if (writers.length === 0) return undefined
  const user = writers.find(writer => writer !== undefined) ?? 'nobody'
  const isOnlyWriter = writers.every(writer => writer === user)
  const why = isOnlyWriter ? 'that user can' : 'users other than root can'
  tracker.report(
    path,
    'behaviour',
    `Services without a user run as ${user}, not as root, because ${why} change this file. To use a different user, change \`user\``,
  )
  return user
}

/**
 * Reports each file that another user can modify, because that user could then run commands with the
 * privileges of `user`.
 * @param user the user as whom Muster runs or reads the files. Defaults to root.
 */
export function reportUnsafeFiles(
  tracker: LineTracker,
  paths: readonly string[],
  host: ImportHost,
  user = 'root',
): void {
  for (const path of new Set(paths)) {
    const writers = host.listWriters(path).filter(writer => writer !== user)
    if (writers.length === 0) continue
    const who = writers.find(writer => writer !== undefined) ?? 'users other than root'
    tracker.report(
      path,
      'behaviour',
      `Muster would run a command or read a file as ${user}, but ${who} can change this file. Review the file, and import a copy that only root can change`,
    )
  }
}

/**
 * Rejects an environment variable that wouldn't work as intended.
 * @throws Refusal if the value of `PATH` refers to `$PATH`, which isn't expanded
 */
export function assertSupportedVariable(name: string, value: string): void {
  if (name === 'PATH' && /\$\{?PATH\b/.test(value))
    throw new Refusal(
      '$PATH is not expanded here, either by supervisord or by Muster. List all directories explicitly',
    )
}

/**
 * Expands the wildcards `*` and `?` in the last component of a path, and returns the matching paths in
 * sorted order.
 * @throws Refusal if the pattern has a wildcard in a directory name, or contains `[`
 */
export function expandWildcards(pattern: string, host: ImportHost): string[] {
  if (/[*?]/.test(dirname(pattern)) || pattern.includes('['))
    throw new Refusal(
      'Muster only supports * and ? in the last part of a path. List the files individually',
    )
  if (!/[*?]/.test(pattern)) return [pattern]
  const source = basename(pattern)
    .replace(/[^\w*?]/g, '\\$&')
    .replaceAll('*', '.*')
    .replaceAll('?', '.')
  const names = (host.listDirectory(dirname(pattern)) ?? []).filter(name =>
    new RegExp(`^(?!\\.)${source}$`).test(name),
  )
  return names.sort().map(name => `${dirname(pattern)}/${name}`)
}

/**
 * Matches the options that say where a server listens. Does not match options such as `--db host:5432`,
 * which say where it connects.
 */
const LISTEN_OPTION =
  /(?:^| )(?:-b|--?(?:[\w.-]+[.-])?(?:bind|listen)(?:-addr(?:ess)?)?|--?(?:http-|server\.)?(?:port|addr))[ =](?:tcp:\/\/)?(?:([\d.]*|\*|localhost):)?(\d{2,5})(?= |$)/
const ANY_ADDRESS = /(?:^|[ =])(0\.0\.0\.0):(\d{2,5})(?= |$)/
/**
 * Matches `-p PORT`, but only for well-known servers. For other programs, such as ssh, `-p` is the port
 * to connect to on another host.
 */
const SHORT_OPTION =
  /\b(?:puma|rails|rackup|unicorn|thin|next|flask|daphne|http-server|serve|memcached)\b.* -p ()(\d{2,5})(?= |$)/

/**
 * Finds the port that a program listens on in the program's command line. `ip` is set if the program
 * listens on only one address.
 */
function findListenAddress(
  command: string,
): { readonly port: number; readonly ip?: string } | undefined {
  const [, host = '', digits] =
    LISTEN_OPTION.exec(command) ?? ANY_ADDRESS.exec(command) ?? SHORT_OPTION.exec(command) ?? []
  const port = parsePortNumber(digits)
  const ip = host === 'localhost' ? '127.0.0.1' : host
  return port === undefined ? undefined : { port, ...(/^(?!0\.)\d+(\.\d+){3}$/.test(ip) && { ip }) }
}

function parsePortNumber(text: string | undefined): number | undefined {
  const port = /^[1-9]\d*$/.test(text ?? '') ? Number(text) : 0
  return port > 0 && port < 65_536 ? port : undefined
}

/**
 * Guesses the port from the command or the `PORT` environment variable, and reports the guess to the
 * operator.
 */
export function guessPort(
  tracker: LineTracker,
  line: FileLine,
  words: readonly string[],
  variables: Variables,
) {
  const port = parsePortNumber(variables['PORT'])
  const found = findListenAddress(words.join(' ')) ?? (port === undefined ? undefined : { port })
  if (found !== undefined)
    tracker.report(
      line,
      'none',
      `Muster assumes that the program listens on port ${found.port}. It sets PORT, and stops the service if that port does not open. If the guess is wrong, change \`port\``,
    )
  return found
}

/**
 * Removes the `PORT` environment variable if it equals `port`, because the agent sets `PORT` to that
 * value anyway.
 */
export function withoutRedundantPortVariable(
  variables: Variables,
  port: number | undefined,
): Variables {
  const { PORT, ...others } = variables
  return PORT === String(port) ? others : variables
}
