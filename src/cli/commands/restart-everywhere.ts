import { randomUUID } from 'node:crypto'
import { shell } from '../../base/tools/index.ts'
import {
  AgentUnreachableError,
  apiRequest,
  type DeployBegun,
  type DeployReport,
  NotFoundError,
  RefusedError,
  type RequestOf,
} from '../../cluster/api/index.ts'
import { balancersAmong } from '../client/balancers.ts'
import { followDeploy } from '../client/deploy-wait.ts'
import { type ApiOptions, socketOf } from '../options/api-options.ts'
import { userName } from '../options/user-name.ts'
import { interruptedText, missedText, unfinishedLines } from '../output/deploy-text.ts'
import { joinNames } from '../output/drain-text.ts'
import { EXIT } from '../output/exit.ts'
import { formatOf, interruptSignal, printJson, printMessage } from '../output/output.ts'
import { printable } from '../output/table.ts'
import { warnIfPoolIsEmpty } from './empty-pool.ts'

/**
 * Asks the agent to restart a service on all hosts, and prints the progress of that deploy. If another
 * deploy of the service is running, waits for it and then starts a new deploy, because the running
 * deploy may have begun before the files were changed. A deploy goes on if this command is killed or
 * loses its terminal.
 */
export async function restartEverywhere(
  options: ApiOptions & { readonly release?: boolean },
  service: string,
  pace: Pick<RequestOf<'POST /v1/deploy'>, 'atOnce' | 'watchFor'>,
): Promise<void> {
  const [socket, id, signal] = [socketOf(options), randomUUID(), interruptSignal()]
  const release = options.release === undefined ? undefined : options.release ? 'always' : 'never'
  const request = { id, service, user: userName(), ...pace, release } as const
  const { begun, deploy } = await deployInTurn(socket, request, signal)
  const isOwn = begun.id === id
  if (!isOwn) printMessage('this command has started no deploy of its own')
  if (deploy?.end !== 'done' || !isOwn) process.exitCode = EXIT.failed
  if (deploy?.error !== undefined)
    throw deploy.error.isRefused
      ? new RefusedError(deploy.error.message)
      : new Error(deploy.error.message)
  if (deploy !== undefined && formatOf(options) === 'json') printJson(jsonOf(deploy))
  const name = printable(service)
  if (deploy?.end === undefined && signal.aborted && !isOwn)
    printMessage(
      `no longer following; the deploy goes on. To stop it: ${shell`muster restart ${name} --stop`}`,
    )
  else if (deploy === undefined)
    printMessage(
      'the deploy has begun, but it is not known how far it has come. To see it: muster history',
    )
  else if (hasLostItsAgent(deploy))
    for (const line of unfinishedLines(deploy, begun.node)) printMessage(line)
  else if (hasEndedAtRelease(deploy)) printMessage('nothing was replaced')
  else await printEnd(socket, deploy, signal.aborted)
  if (deploy?.isScaled === true && deploy.end !== undefined && deploy.end !== 'done')
    printMessage(`until a deploy of ${name} is complete, no replica moves to even out the hosts`)
}

/**
 * Stops the deploys of a service. It is enough to reach one balancer, because the deploy passes the stop
 * on to the other balancers.
 * @throws NotFoundError if no deploy runs, or the error of a balancer that cannot be asked
 */
export async function stopDeploy(socket: string, service: string): Promise<void> {
  const balancers = balancersAmong((await apiRequest(socket, 'GET /v1/members')).members)
  const request = { service, user: userName() }
  const asked = [undefined, ...balancers].map(node =>
    apiRequest(socket, 'DELETE /v1/deploy', { ...request, node }),
  )
  await Promise.any(asked).catch(({ errors }: AggregateError) => {
    if (balancers.length === 0)
      throw new NotFoundError(
        'no balancer is alive. To stop a deploy, run this command on the host where it was started',
      )
    throw errors.find(failure => !(failure instanceof NotFoundError)) ?? errors[0]
  })
}

/**
 * Starts a deploy and follows it. First waits for deploys of the service that are already running. If
 * such a deploy fails or is stopped, returns it and starts no new deploy.
 */
async function deployInTurn(
  socket: string,
  request: RequestOf<'POST /v1/deploy'>,
  signal: AbortSignal,
) {
  for (;;) {
    const begun = await beginDeploy(socket, request, signal)
    const isOwn = begun.id === request.id
    const deploy = await followDeploy({ ...begun, socket, service: request.service, isOwn }, signal)
    const hasEndedWell = deploy?.end === 'done' && deploy.stoppedBy === undefined
    if (isOwn || !hasEndedWell || signal.aborted) return { begun, deploy }
    printMessage('that deploy is done; now the deploy of this command begins')
  }
}

async function beginDeploy(
  socket: string,
  request: RequestOf<'POST /v1/deploy'>,
  signal: AbortSignal,
): Promise<DeployBegun> {
  // The plan can take some seconds. After a Ctrl-C in that time, no host must begin.
  const interrupt = () =>
    void apiRequest(socket, 'POST /v1/deploy-interrupt', { id: request.id }).catch(() => undefined)
  signal.addEventListener('abort', interrupt)
  try {
    return await apiRequest(socket, 'POST /v1/deploy', request)
  } catch (failure) {
    // An agent that is only slow may still begin.
    if (!(failure instanceof AgentUnreachableError))
      printMessage(
        `nothing was restarted. To do it host by host: ${shell`muster restart ${request.service}`}`,
      )
    throw failure
  } finally {
    signal.removeEventListener('abort', interrupt)
  }
}

/** True if the agent that runs the deploy has ended, or no longer answers. */
function hasLostItsAgent({ end }: DeployReport): boolean {
  return end === undefined || end === 'agent-stopped' || end === 'agent-killed'
}

function hasEndedAtRelease({ release, hosts, end }: DeployReport): boolean {
  return release !== undefined && hosts.length === 0 && end !== 'stopped'
}

function jsonOf(deploy: DeployReport): object {
  const { hosts, unchanged, stoppedBy, end = 'unknown' } = deploy
  if (hasLostItsAgent(deploy)) return { hosts, unchanged, end }
  return hasEndedAtRelease(deploy)
    ? { hosts, unchanged, release: 'failed' }
    : { hosts, unchanged, stoppedBy }
}

async function printEnd(socket: string, deploy: DeployReport, isInterrupted: boolean): Promise<void> {
  const { end, service, stoppedBy, unchanged } = deploy
  if (isInterrupted || end === 'interrupted') printMessage(interruptedText(deploy))
  if (stoppedBy !== undefined)
    printMessage(
      `stopped by ${printable(stoppedBy)}${end === 'done' ? ', but the last host had begun' : ''}`,
    )
  if (unchanged.length > 0)
    printMessage(`not restarted, so the old version still runs there: ${joinNames(unchanged)}`)
  if (end === 'done' && deploy.hosts.every(({ why }) => why.code === 'rollout-no-replica'))
    printMessage(
      `no replica of ${printable(service)} runs, so the new version was not tried. The next replica starts with it`,
    )
  if (end === 'failed') {
    const node = deploy.hosts.find(({ state }) => state !== 'done')?.node
    await warnIfPoolIsEmpty(socket, deploy.pools, { node, service })
    printMessage(
      'warning: if the service crashes on a host, or gets another replica, it starts from the files there, which may be the new version',
    )
    printMessage(
      `to go back: put the old version in place on all hosts, then ${shell`muster restart ${service} --everywhere`}${deploy.hasRelease ? ' --no-release' : ''}`,
    )
  }
  for (const host of deploy.missed) printMessage(missedText(host, service))
}
