import {
  apiRequest,
  NotFoundError,
  type RolloutOutcome,
  WATCH_MS_MAX,
} from '../../cluster/api/index.ts'
import { parseDuration, shell, systemClock } from '../../base/tools/index.ts'
import { askThrough, waitForRollout } from '../../replicas/deploy/client.ts'
import { findReplica } from '../client/find-replica.ts'
import { type ApiOptions, socketOf } from '../options/api-options.ts'
import { toInteger } from '../options/to-integer.ts'
import { userName } from '../options/user-name.ts'
import { outcomeText, stopsFirstText } from '../output/deploy-text.ts'
import { EXIT } from '../output/exit.ts'
import { formatOf, interruptSignal, printJson, printMessage, report } from '../output/output.ts'
import { printable } from '../output/table.ts'
import { UsageError } from '../output/usage-error.ts'
import { warnIfPoolIsEmpty } from './empty-pool.ts'
import { printReleaseLeftOut, releaseAndReport } from './release.ts'
import { restartEverywhere, stopDeploy } from './restart-everywhere.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [
    option('--on <HOST>', 'on another host of the ring'),
    option('--everywhere', 'on all hosts that run the service, one after the other'),
    option('--at-once <COUNT>', 'with --everywhere: this many hosts at a time, after the first'),
    option('--watch-for <TIME>', 'with --everywhere: watch the first replica for this long (10s)'),
    option('--release', "first run the service's command release, as --everywhere does"),
    option('--no-release', 'with --everywhere: do not run it, for example to go back'),
    option('--stop', 'stop a running --everywhere: the current host finishes, and no other begins'),
    option('--no-wait', 'do not wait'),
  ],
  notes:
    'Open requests finish first. The last server of a pool waits until another one is back; to restart it ' +
    'anyway, run the command again.\n\n' +
    'With --everywhere, the first host that does not get ready ends the restart, and the others keep ' +
    'the old version. The agent does the work, so a lost terminal stops nothing. A second command ' +
    'follows the running deploy, and then makes its own. Ctrl-C stops only the deploy of its own command.\n\nExit status 0: all are ready. 1: one is not.',
  examples: [
    'muster restart web',
    'muster restart web --on web-2',
    'muster restart web --everywhere',
    'muster restart web-2:20417',
  ],
  connection: 'api',
  remote: {
    takesService: true,
    allHosts: true,
    changes: (_, [name]) => (name?.includes(':') ? 'cluster' : 'service'),
  },
  run: (options, [service = '']) => runRestart(options as RestartOptions, service),
}

export interface RestartOptions extends ApiOptions {
  readonly on?: string
  readonly everywhere?: boolean
  readonly stop?: boolean
  readonly atOnce?: string
  readonly watchFor?: string
  /** Whether to run the service's `release` command first. By default, only `--everywhere` runs it. */
  readonly release?: boolean
  readonly wait: boolean
}

const OTHER_HOSTS_HINT = 'If other hosts run it, add --on HOST or --everywhere'

/** Replaces the running instances of a service, here, on another host, or on all hosts that run it. */
export async function runRestart(options: RestartOptions, service: string): Promise<void> {
  if ([options.on, options.everywhere, options.stop].filter(given => given !== undefined).length > 1)
    throw new UsageError('give only one of --on, --everywhere and --stop')
  // An unset shell variable must not restart this host's instance.
  if (options.on === '') throw new UsageError('--on: the name of the host is empty')
  if (options.atOnce !== undefined && options.everywhere !== true)
    throw new UsageError('--at-once is for --everywhere')
  if (options.watchFor !== undefined && options.everywhere !== true)
    throw new UsageError('--watch-for is for --everywhere')
  const replica = await findReplica(socketOf(options), service)
  if (replica !== undefined) {
    if ((options.on ?? options.everywhere ?? options.stop) !== undefined)
      throw new UsageError('HOST:PORT is one replica; leave out --on, --everywhere and --stop')
    const command = shell`muster restart ${replica.service} --on ${replica.node}`
    if (replica.hasOthers)
      throw new UsageError(`the first replica of a host restarts only with the others: ${command}`)
    return await runRestart({ ...options, on: replica.node }, replica.service)
  }
  if (options.everywhere === true) {
    if (!options.wait) throw new UsageError('--everywhere waits for each host; leave out --no-wait')
    const atOnce = toInteger('at-once', options.atOnce ?? '1', 1, 100)
    return await restartEverywhere(options, service, { atOnce, watchFor: watchMsOf(options) })
  }
  const socket = socketOf(options)
  if (options.stop === true) {
    await stopDeploy(socket, service)
    const sentence = `the deploy of ${printable(service)} stops: the current host finishes, and no other begins`
    return report(options, sentence, { service })
  }
  const host = options.on === undefined ? {} : { node: options.on }
  if (
    options.release === true &&
    !(await releaseAndReport({ ...host, socket, service }, interruptSignal()))
  )
    return
  const status = await apiRequest(socket, 'GET /v1/status', host).catch(() => undefined)
  const { services = [], templates = [] } = status ?? {}
  const instances = [...services, ...templates].filter(({ name }) => name === service)
  const begun = await apiRequest(socket, 'POST /v1/restart', {
    ...host,
    service,
    user: userName(),
  }).catch((failure: unknown) => {
    if (!(failure instanceof NotFoundError) || options.on !== undefined) throw failure
    throw new NotFoundError(`${failure.message}. ${OTHER_HOSTS_HINT}`)
  })
  if (begun.stopsFirst === true) printMessage(stopsFirstText(options.on ?? service))
  if (options.release === undefined && instances.some(({ hasRelease }) => hasRelease))
    printReleaseLeftOut(service)
  if (!options.wait) return report(options, `${printable(service)} is restarting`, { service })
  const outcomes = await waitAndReport(options, [service], host)
  if (outcomes.some(({ why }) => why.code === 'rollout-no-replica'))
    printMessage(`nothing was restarted. ${OTHER_HOSTS_HINT}`)
  if (areReady(outcomes)) return
  await warnIfPoolIsEmpty(
    socket,
    instances.flatMap(({ pool }) => pool ?? []),
    { node: options.on, service },
  )
}

function watchMsOf({ watchFor }: RestartOptions): number | undefined {
  if (watchFor === undefined) return undefined
  const ms = parseDuration(watchFor)
  if (ms !== undefined && ms <= WATCH_MS_MAX) return Math.round(ms)
  throw new UsageError(
    `--watch-for takes a time from 0 to 1h, such as 2s, not "${printable(watchFor)}"`,
  )
}

/**
 * Waits until each service is ready, and prints the outcome. If a service fails, the exit status is 1.
 * @param host the host that runs the services. Default: this host
 */
export async function waitAndReport(
  options: ApiOptions,
  services: readonly string[],
  host: { readonly node?: string } = {},
): Promise<readonly RolloutOutcome[]> {
  const signal = interruptSignal()
  const outcomes: RolloutOutcome[] = []
  for (const service of services) {
    const name = printable(host.node ?? service)
    const target = { ask: askThrough(socketOf(options), host.node), clock: systemClock, service }
    const outcome = await waitForRollout(target, signal, sentence =>
      printMessage(`${name}: ${printable(sentence)}`),
    )
    outcomes.push(outcome)
    if (signal.aborted) break
    if (formatOf(options) === 'text') printMessage(outcomeText(name, outcome))
  }
  if (formatOf(options) === 'json') printJson({ services: outcomes })
  if (signal.aborted) printMessage('interrupted; the restart goes on: muster status shows it')
  if (!areReady(outcomes)) process.exitCode = EXIT.failed
  return outcomes
}

export function areReady(outcomes: readonly RolloutOutcome[]): boolean {
  return outcomes.every(({ state }) => state === 'done')
}
