import { componentLog, deferred, type Deps, Scope } from '../../base/index.ts'
import type { Engine } from '../../serf/index.ts'
import type { Supervisor } from '../../supervisor/index.ts'
import type { AgentConfig } from '../../config/index.ts'
import { type Joinable, keepDiscovering, keepJoined, clusterView } from '../../joining/index.ts'

interface JoiningDeps extends Deps {
  readonly serf: Engine
  readonly supervisor: Supervisor
  readonly onJoined: () => void
}

/**
 * Before the node joins, it waits at most this long until its services are ready and in its
 * tags. Some scripts on balancers read a member's tags only when it joins.
 */
const SERVICES_WAIT_MS = 3_000

/** Waits until no service is starting, but at most `SERVICES_WAIT_MS`. */
export async function untilStarted(supervisor: Supervisor, signal: AbortSignal): Promise<void> {
  const haveAllStarted = () => supervisor.services().every(({ state }) => state !== 'starting')
  await supervisor.waitUntil(haveAllStarted, SERVICES_WAIT_MS, signal)
}

const JOIN_EARLY_MS_MAX = 5_000

/** Tries to join for a moment, while the agent still starts. Resolves even if nobody answers. */
export async function joinEarly(
  config: AgentConfig,
  deps: Omit<JoiningDeps, 'onJoined' | 'supervisor'>,
): Promise<void> {
  await using scope = new Scope()
  const { promise: ended, resolve: end } = deferred()
  const timer = deps.clock.after(JOIN_EARLY_MS_MAX, end)
  scope.defer(() => timer.cancel())
  scope.run(signal => keepInCluster(config, { ...deps, onJoined: end }, signal))
  await ended
}

/** Joins the cluster in the background, and again if a member of the join list is missing. */
export function startJoining(config: AgentConfig, deps: JoiningDeps, scope: Scope): void {
  scope.run(async signal => {
    await untilStarted(deps.supervisor, signal)
    await keepInCluster(config, deps, signal)
  })
}

async function keepInCluster(
  { cluster, node }: AgentConfig,
  deps: Omit<JoiningDeps, 'supervisor'>,
  signal: AbortSignal,
): Promise<void> {
  const { serf, onJoined } = deps
  const log = componentLog(deps.log, 'agent')
  const target: Joinable = {
    join: addresses => serf.join([...addresses], { ignoreOldEvents: !cluster.replay }),
    canJoin: () => serf.state() === 'alive',
    view: () => clusterView(serf.members(), { ...cluster.bind, name: node.name }),
  }
  const joinList = { addresses: cluster.join, retryIntervalMs: cluster.retry_interval }
  const { discover, mdns, engine } = cluster
  const joining = keepJoined(joinList, { ...deps, log }, target, onJoined, signal)
  // With the engine `serf`, the real Serf agent does its own discovery.
  if (discover !== undefined && engine === 'muster') {
    const discovery = {
      cluster: discover,
      interface: mdns.interface || cluster.interface,
      ipv4: !mdns.disable_ipv4,
      ipv6: !mdns.disable_ipv6,
    }
    await keepDiscovering(discovery, { ...deps, log }, target, onJoined, signal)
  }
  await joining
}
