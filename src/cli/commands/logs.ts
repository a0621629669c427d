import { printable, printableLines, UsageError } from '../../base/tools/index.ts'
import {
  AgentUnreachableError,
  apiRequest,
  NotFoundError,
  RefusedError,
} from '../../cluster/api/index.ts'
import { type ApiOptions, resolveSocketPath } from '../options/api-options.ts'
import { joinNames } from '../output/drain-text.ts'
import { EXIT } from '../output/exit.ts'
import { TIME_EXAMPLES, parseTime } from '../options/history-time.ts'
import { findReplica } from '../client/find-replica.ts'
import { listAliveNodes, LogFollower } from '../client/log-follower.ts'
import { LogPrinter, createLineFormatter } from '../client/log-printer.ts'
import { type HostLine, mergeLinesByTime, HostLogSource } from '../client/log-source.ts'
import { resolveOutputFormat, createInterruptSignal, printMessage } from '../output/output.ts'
import { toInteger } from '../options/to-integer.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [
    option('-f, --follow', 'keep printing new lines until you press Ctrl-C'),
    option('--since <TIME>', `only lines since this time: ${TIME_EXAMPLES}`),
    option(
      '-n, --number <COUNT>',
      'only the last COUNT lines (default: 100 in a terminal or with -f, unless you use --since; otherwise all)',
    ),
    option(
      '--all-hosts',
      'merge the logs of all hosts in time order, and label each line with its host',
    ),
    option(
      '--grep <TEXT>',
      'only lines that contain this text (not a regular expression); also searches the access log',
    ),
  ],
  notes:
    'Without a service, the command shows the logs of all services on this host. ' +
    'On a load balancer, the name `access` selects the access log, which has one line per HTTP request.',
  examples: [
    'muster logs web -f',
    'muster logs web --all-hosts --since 10m',
    'muster logs web-2:20417',
    'muster logs access',
    'muster logs --all-hosts --grep REQUEST_ID',
  ],
  connection: 'api',
  remote: { takesService: true, allHosts: true },
  run: (options, [service]) => runLogs(service, options),
}

export interface LogsOptions extends ApiOptions {
  readonly follow?: boolean
  readonly since?: string
  readonly number?: string
  readonly allHosts?: boolean
  readonly grep?: string
}

/**
 * The default for `-n` in a terminal or with `--follow`. In other cases, and whenever `--since` is
 * given, all lines are printed by default.
 */
const LINES_DEFAULT = 100
const LINES_MAX = 10_000
const SEARCH_LENGTH_MAX = 500
/**
 * Lines are printed in batches of this size, because writing each line separately takes twice as long.
 */
const LINES_PER_WRITE = 1_000
/**
 * With `--follow --all-hosts`, each line is held this long, so that earlier lines of other hosts can be
 * printed first.
 */
const HOLD_MS = 200
const NO_ACCESS_LOG =
  'HAProxy is not writing an access log. Either `balancer.access_log` is false, or your custom template does not enable logging. To enable it in a template, add `log stdout len 4096 format raw local0` to `global`, and `log global` to every frontend. See docs/reference/logs.md'

/**
 * Prints the services' log lines, oldest first. With `--follow`, it keeps printing until Ctrl-C.
 * @param name a service, a replica such as `web.2`, or a server as `HOST:PORT`. Undefined selects all
 *   services
 */
export async function runLogs(name: string | undefined, options: LogsOptions): Promise<void> {
  const nowMs = Date.now()
  const { since, allHosts = false, follow = false } = options
  const grep = checkSearchText(options.grep)
  const sinceMs = since === undefined ? undefined : parseTime('--since', since, nowMs)
  const count = chooseLineCount(options)
  const signal = createInterruptSignal()
  const socket = resolveSocketPath(options)
  const replica = await findReplica(socket, name)
  if (replica !== undefined && allHosts)
    throw new UsageError('HOST:PORT names a single replica, so it cannot be combined with --all-hosts')
  const service = replica?.service ?? name
  const createSource = (node?: string) => new HostLogSource(socket, node, { service, grep })
  const sources = allHosts
    ? (await listAliveNodes(socket)).map(createSource)
    : [createSource(replica?.node)]
  const printer = new LogPrinter(chooseLineFormatter(service, options), allHosts ? HOLD_MS : 0)

  const newest = grep === undefined || count === 0 ? { count } : { matches: count }
  const lines = mergeLinesByTime(sources, { sinceMs, ...newest }, signal)
  const hasPrinted = await printExistingLines(lines, count, printer)
  if (signal.aborted) return
  await throwIfAllFailed(sources, createSource, socket, signal)
  if (!hasPrinted && count !== 0) printMessage(await explainEmptyResult(socket, service, options))
  if (allHosts) await reportAbsentHosts(socket)
  if (!follow) return reportFailedSources(sources)
  const follower = new LogFollower(printer, sinceMs ?? nowMs, signal)
  for (const source of sources) follower.add(source)
  if (allHosts) await follower.addNewHosts(socket, createSource)
  await follower.end()
}

/**
 * Validates the value of `--grep`. An empty string is rejected, because it would match every line and
 * may come from an unset shell variable.
 */
function checkSearchText(text: string | undefined): string | undefined {
  if (text === undefined || (text !== '' && text.length <= SEARCH_LENGTH_MAX)) return text
  throw new UsageError(`the text for --grep must contain 1 to ${SEARCH_LENGTH_MAX} characters`)
}

/** Returns how many of the existing lines to print, or undefined to print all of them. */
function chooseLineCount({ number, since, follow = false }: LogsOptions): number | undefined {
  // Don't limit piped output by default, so that `muster logs | grep` searches all lines.
  const limitsByDefault = since === undefined && (follow || process.stdout.isTTY)
  const defaultCount = limitsByDefault ? LINES_DEFAULT : undefined
  return toInteger('number', number, 0, LINES_MAX) ?? defaultCount
}

async function explainEmptyResult(
  socket: string,
  service: string | undefined,
  { grep, since }: LogsOptions,
): Promise<string> {
  if (grep !== undefined) return 'no lines contain this text'
  const when = since === undefined ? 'yet' : 'in that period'
  if (service !== 'access') return `no lines ${when}`
  const { balancer } = await apiRequest(socket, 'GET /v1/status')
  return balancer?.lacksAccessLog === true ? NO_ACCESS_LOG : `no requests ${when}`
}

function chooseLineFormatter(
  service: string | undefined,
  options: LogsOptions,
): (line: HostLine) => string {
  if (resolveOutputFormat(options) === 'json') return line => JSON.stringify(line)
  const node = options.allHosts === true ? (['node'] as const) : []
  return createLineFormatter(service === undefined ? [...node, 'service'] : node)
}

/**
 * Prints the lines that are already in the logs.
 * @param count how many of the newest lines to print, or undefined to print all
 * @returns false if there are no lines
 */
async function printExistingLines(
  lines: AsyncIterable<HostLine>,
  count: number | undefined,
  printer: LogPrinter,
): Promise<boolean> {
  const pending: HostLine[] = []
  let hasLines = false
  for await (const line of lines) {
    hasLines = true
    pending.push(line)
    if (count === undefined && pending.length === LINES_PER_WRITE) printer.print(pending.splice(0))
    // Bound the memory use, because a search can match any number of lines.
    if (pending.length === 2 * LINES_MAX) pending.splice(0, LINES_MAX)
  }
  printer.print(count === undefined ? pending : pending.slice(Math.max(0, pending.length - count)))
  return hasLines
}

/**
 * Throws if no host returned its log, or if an agent refused the request. If the local host doesn't
 * have the service, the error names the hosts that run it.
 */
async function throwIfAllFailed(
  sources: readonly HostLogSource[],
  createSource: (node: string) => HostLogSource,
  socket: string,
  signal: AbortSignal,
): Promise<void> {
  const failures = sources.flatMap(({ failure }) => failure ?? [])
  const fatal = failures.find(
    failure => failure instanceof AgentUnreachableError || failure instanceof RefusedError,
  )
  if (fatal !== undefined) throw fatal
  // Prefer any other error to a NotFoundError, because the host that returned the other error may have
  // the service.
  const failure = failures.find(other => !(other instanceof NotFoundError)) ?? failures[0]
  if (failure === undefined || failures.length < sources.length) return
  if (!(failure instanceof NotFoundError) || sources.length > 1) throw failure
  const others = (await listAliveNodes(socket)).map(createSource)
  await Promise.all(others.map(source => source.read({ count: 0 }, signal)))
  const names = others.filter(source => source.failure === undefined).map(({ node = '' }) => node)
  if (names.length === 0) throw failure
  throw new NotFoundError(
    `${failure.message}. It runs on ${joinNames(names)}; to see those logs, add --all-hosts`,
  )
}

/** Prints the names of the members whose logs are missing, because they have failed or left. */
async function reportAbsentHosts(socket: string): Promise<void> {
  const { members } = await apiRequest(socket, 'GET /v1/members')
  const absent = members.filter(({ status }) => status !== 'alive')
  const names = absent.map(({ name, status }) => `${printable(name)} (${status})`)
  if (names.length > 0) printMessage(`no lines from ${joinNames(names)}`)
}

function reportFailedSources(sources: readonly HostLogSource[]): void {
  for (const { failure } of sources) {
    if (failure === undefined || failure instanceof NotFoundError) continue
    printMessage(printableLines(`${failure.message}; that host's log lines are not shown`))
    process.exitCode = EXIT.failed
  }
}
