import { apiRequest, NotFoundError } from '../../cluster/api/index.ts'
import type { RolloutOutcome } from '../../replicas/rollout/responses.ts'
import {
  joinNames,
  messageOf,
  printable,
  shell,
  systemClock,
  UsageError,
} from '../../base/tools/index.ts'
import { createAskViaSocket, waitForRollout } from '../../replicas/rollout/client.ts'
import { findReplica } from '../client/find-replica.ts'
import { findServiceHosts, listServiceInstances } from '../client/service-hosts.ts'
import { resolveHostName } from '../client/member-name.ts'
import { type ApiOptions, resolveSocketPath } from '../options/api-options.ts'
import { getInvokingUserName } from '../options/user-name.ts'
import { describeRestartOutcome, formatStopFirstWarning } from '../output/deploy-text.ts'
import { EXIT } from '../output/exit.ts'
import {
  resolveOutputFormat,
  createInterruptSignal,
  printJson,
  printMessage,
  printMessageOrJson,
} from '../output/output.ts'
import { warnIfPoolIsEmpty } from './empty-pool.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [
    option('--on <HOST>', 'restart the service on the specified host'),
    option('--all-hosts', 'restart the service on all hosts that run it, one at a time'),
    option('--no-wait', 'do not wait until the new instance is ready'),
  ],
  notes:
    'Open requests finish first. If the instance is the last server in its pool, the restart waits until another server is in rotation. To restart the instance ' +
    'anyway, run the command again.\n\n' +
    'With --all-hosts, the restart stops at the first replica that fails to become ready, and the other replicas keep ' +
    'running. If you press Ctrl-C, the current host finishes its restart, and the remaining hosts are not restarted.\n\n' +
    'Exit status 0: all replicas are ready. 1: a replica is not ready, or a host that is known to run the service was skipped.',
  examples: [
    'muster restart web',
    'muster restart web --on web-2',
    'muster restart web --all-hosts',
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
  readonly allHosts?: boolean
  readonly wait: boolean
}

const OTHER_HOSTS_HINT = 'If other hosts run it, add --on HOST or --all-hosts'

/**
 * Replaces the running instances of a service on this host, on another host, or on all hosts that run
 * it.
 */
export async function runRestart(options: RestartOptions, service: string): Promise<void> {
  if (options.on !== undefined && options.allHosts === true)
    throw new UsageError('give only one of --on and --all-hosts')
  // An empty `--on` may come from an unset shell variable, and must not fall back to restarting this
  // host's instance.
  if (options.on === '') throw new UsageError('--on: the host name is empty')
  const socket = resolveSocketPath(options)
  const replica = await findReplica(socket, service)
  if (replica !== undefined) {
    if ((options.on ?? options.allHosts) !== undefined)
      throw new UsageError(
        'HOST:PORT names a single replica, so it cannot be combined with --on or --all-hosts',
      )
    const command = shell`muster restart ${replica.service} --on ${replica.node}`
    if (replica.hasOthers)
      throw new UsageError(
        `the first replica on a host can only be restarted together with the other replicas on that host. To do that: ${command}`,
      )
    return await runRestart({ ...options, on: replica.node }, replica.service)
  }
  if (options.allHosts === true) return await restartOnAllHosts(options, service)
  const node = await resolveHostName(options, options.on)
  const status = await apiRequest(socket, 'GET /v1/status', { node }).catch(() => undefined)
  await beginRestart(socket, service, node).catch((failure: unknown) => {
    if (!(failure instanceof NotFoundError) || node !== undefined) throw failure
    throw new NotFoundError(`${failure.message}. ${OTHER_HOSTS_HINT}`)
  })
  if (!options.wait)
    return printMessageOrJson(options, `${printable(service)} is restarting`, { service })
  const outcomes = await waitForServicesAndReport(options, [service], node)
  if (outcomes.some(hasNoReplica)) printMessage(`nothing was restarted. ${OTHER_HOSTS_HINT}`)
  if (areAllRestartsDone(outcomes)) return
  const pools = (status === undefined ? [] : listServiceInstances(status, service)).flatMap(
    ({ pool }) => pool ?? [],
  )
  await warnIfPoolIsEmpty(socket, pools, { node, service })
}

/**
 * Waits until each service is ready, and prints the outcome. If a service fails, the exit status is 1.
 * @param node the host that runs the services. Default: this host
 */
export async function waitForServicesAndReport(
  options: ApiOptions,
  services: readonly string[],
  node?: string,
): Promise<readonly RolloutOutcome[]> {
  const signal = createInterruptSignal()
  const outcomes: RolloutOutcome[] = []
  for (const service of services)
    if (!signal.aborted) outcomes.push(await waitForService(options, service, node, signal))
  if (resolveOutputFormat(options) === 'json') printJson({ services: outcomes })
  if (signal.aborted)
    printMessage('interrupted, but the restart continues. To check its progress: muster status')
  if (!areAllRestartsDone(outcomes)) process.exitCode = EXIT.failed
  return outcomes
}

/**
 * Restarts the service on one host after another, and stops at the first host where it doesn't become
 * ready.
 */
async function restartOnAllHosts(options: RestartOptions, service: string): Promise<void> {
  if (!options.wait)
    throw new UsageError(
      '--all-hosts waits for each host in turn, so omit --no-wait, or name one host with --on',
    )
  const socket = resolveSocketPath(options)
  const { nodes, pools, leftOut } = await findServiceHosts(socket, service)
  for (const { node, problem } of leftOut) printMessage(printable(`${node} was skipped: ${problem}`))
  if (nodes.length === 0)
    throw new NotFoundError(printable(`could not find a host with a service named ${service}`))
  printMessage(printable(`restarting ${service} on ${joinNames(nodes)}`))
  const signal = createInterruptSignal()
  const hosts: (RolloutOutcome & { readonly node: string })[] = []
  for (const node of nodes)
    if (areAllRestartsDone(hosts) && !signal.aborted)
      hosts.push({ node, ...(await restartServiceOnHost(options, service, node, signal)) })
  const missed = leftOut.flatMap(({ node, isMissed }) => (isMissed ? node : []))
  const notRestarted = [...nodes.slice(hosts.length), ...missed]
  const unready = hosts.find(({ state }) => state !== 'done')
  if (resolveOutputFormat(options) === 'json') printJson({ hosts, notRestarted })
  if (unready?.state === 'running')
    printMessage(printable(`interrupted, but the restart on ${unready.node} continues`))
  else if (unready !== undefined)
    await warnIfPoolIsEmpty(socket, pools, { node: unready.node, service })
  if (notRestarted.length > 0) printMessage(printable(`not restarted: ${notRestarted.join(', ')}`))
  else if (hosts.every(hasNoReplica)) printMessage('no replica is running, so nothing was restarted')
  if (unready !== undefined || notRestarted.length > 0) process.exitCode = EXIT.failed
}

/**
 * Restarts the service on one host, and waits for the result. An error is returned as a failed outcome
 * instead of being thrown.
 */
async function restartServiceOnHost(
  options: ApiOptions,
  service: string,
  node: string,
  signal: AbortSignal,
): Promise<RolloutOutcome> {
  try {
    await beginRestart(resolveSocketPath(options), service, node)
    return await waitForService(options, service, node, signal)
  } catch (failure) {
    const sentence = messageOf(failure)
    printMessage(printable(`${node} failed: ${sentence}`))
    return { service, state: 'failed', sentence, why: { code: 'refused' }, output: [] }
  }
}

async function beginRestart(socket: string, service: string, node: string | undefined): Promise<void> {
  const begun = await apiRequest(socket, 'POST /v1/restart', {
    node,
    service,
    user: getInvokingUserName(),
  })
  if (begun.stopsFirst === true) printMessage(formatStopFirstWarning(node ?? service))
}

async function waitForService(
  options: ApiOptions,
  service: string,
  node: string | undefined,
  signal: AbortSignal,
): Promise<RolloutOutcome> {
  const name = printable(node ?? service)
  const target = {
    ask: createAskViaSocket(resolveSocketPath(options), node),
    clock: systemClock,
    service,
  }
  const outcome = await waitForRollout(target, signal, sentence =>
    printMessage(`${name}: ${printable(sentence)}`),
  )
  if (outcome.state !== 'running' && resolveOutputFormat(options) === 'text')
    printMessage(describeRestartOutcome(name, outcome))
  return outcome
}

function hasNoReplica({ why }: RolloutOutcome): boolean {
  return why.code === 'rollout-no-replica'
}

function areAllRestartsDone(outcomes: readonly RolloutOutcome[]): boolean {
  return outcomes.every(({ state }) => state === 'done')
}
