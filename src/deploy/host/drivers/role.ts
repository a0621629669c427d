/**
 * Edits the agent's configuration on this host, to add or remove the load balancer role or to update
 * the join list. This code runs as root, and the host's services keep running during the change.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { type Document, parseDocument } from 'yaml'
import { parseHostPort, poll, readTextFile, writeFileAtomic } from '../../../base/tools/index.ts'
import { apiRequest } from '../../../cluster/api/index.ts'
import {
  listBalancerProblems,
  CONFIG_FILE,
  DEFAULTS,
  observeHost,
  stopIdleHaproxy,
} from '../../../init/index.ts'
import { formatInitMessage } from '../../../init/sentences.ts'
import type { RequestFor } from '../../protocol/operations.ts'
import { removeRecursively } from './disk.ts'

interface Context {
  readonly application: string
  readonly socket: string
  readonly signal: AbortSignal
  readonly onLine: (line: string) => void
}

const HANDOVER_MS = 60_000
/**
 * How long to wait for clients to move to another load balancer. They normally move within the DNS TTL
 * (configured as `failover.drain`), so this limit only matters if the failover hook fails.
 */
const MOVE_MS_MAX = 600_000

/**
 * Makes this host a load balancer. If the host already is one, only its balancer key is replaced.
 * @throws if the host can't be a load balancer, in which case its configuration stays unchanged
 */
export async function promoteToBalancer(
  { balancerKey, listen }: RequestFor<'promote'>,
  context: Context,
): Promise<void> {
  const file = readConfig()
  if (!file.has('balancer')) {
    await stopIdleHaproxy()
    const problems = listBalancerProblems({ ...DEFAULTS, listen }, await observeHost(DEFAULTS))
    if (problems.length > 0) throw new Error(problems.map(formatInitMessage).join('\n'))
    file.set('balancer', file.createNode({ frontends: { http: { bind: listen } }, pools: {} }))
  }
  file.setIn(['cluster', 'balancer_key'], balancerKey)
  await applyConfig(file, context)
}

/**
 * Moves the traffic to another load balancer, and then removes this host's load balancer role.
 * @throws if clients may still be connecting to this host, or if the operator configured the load
 *   balancer manually
 */
export async function removeBalancerRole(context: Context): Promise<void> {
  const file = readConfig()
  const { frontends: _, pools = {}, ...more } = file.toJS().balancer ?? {}
  if (Object.keys({ ...pools, ...more }).length > 0)
    throw new Error(`${CONFIG_FILE} has a "balancer" section that was written manually`)
  const { node, stateDir } = await fetchHostInfo(context)
  await moveTrafficAway(node, context)
  file.delete('balancer')
  file.deleteIn(['cluster', 'balancer_key'])
  await applyConfig(file, context)
  await removeRecursively(join(stateDir, 'certificates'))
}

/** Returns the addresses in `cluster.join`, without their ports. */
export function readJoinList(): string[] {
  const file = existsSync(CONFIG_FILE) ? readConfig() : undefined
  const list = file?.errors.length === 0 ? [file.toJS()?.cluster?.join ?? []].flat() : []
  return list.map(address => parseHostPort(String(address), 0)?.host ?? '')
}

export async function setJoinList(request: RequestFor<'setJoinList'>, context: Context): Promise<void> {
  const file = readConfig()
  file.setIn(['cluster', 'join'], request.join)
  await applyConfig(file, context)
}

export async function moveTrafficAway(
  node: string,
  { socket, signal, onLine }: Context,
): Promise<void> {
  const list = async () => (await apiRequest(socket, 'GET /v1/addresses', { node })).addresses
  for (const { ip: address, active } of await list())
    if (active.includes(node)) {
      onLine('moving the traffic to another load balancer')
      await apiRequest(socket, 'POST /v1/move-address', { address, yes: true })
    }
  const isDrained = async () =>
    (await list()).every(({ balancers }) => !balancers.some(own => own.name === node && own.isDraining))
  if (!(await poll(isDrained, { pauseMs: 500, timeoutMs: MOVE_MS_MAX, signal })))
    throw new Error('clients may still be connecting to this host')
}

function readConfig(): Document {
  if (!existsSync(CONFIG_FILE))
    throw new Error(
      `the agent does not use ${CONFIG_FILE}. Change the "balancer" section and cluster.balancer_key in the configuration file that the agent was started with, then run: muster handover`,
    )
  return parseDocument(readTextFile(CONFIG_FILE))
}

/**
 * Writes the agent's configuration, and hands over to a new agent.
 * @throws if the new agent doesn't apply the configuration in time. The previous file is restored
 *   first.
 */
async function applyConfig(file: Document, { socket }: Context): Promise<void> {
  const former = readTextFile(CONFIG_FILE)
  await writeFileAtomic(CONFIG_FILE, file.toString({ lineWidth: 0 }), 0o600)
  await apiRequest(socket, 'POST /v1/handover')
  const isApplied = async () =>
    (await apiRequest(socket, 'GET /v1/plan').catch(() => undefined))?.restart.length === 0
  if (await poll(isApplied, { pauseMs: 200, timeoutMs: HANDOVER_MS })) return
  await writeFileAtomic(CONFIG_FILE, former, 0o600)
  throw new Error(
    'the agent did not apply the change. To see why, run this on the host: journalctl -u muster -n 30',
  )
}

function fetchHostInfo({ socket, application }: Context) {
  return apiRequest(socket, 'GET /internal/application', { application })
}
