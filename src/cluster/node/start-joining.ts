import { componentLog, type Deps, Scope } from '../../base/tools/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import type { NodeSettings } from './schema.ts'
import { type JoinOperations, keepJoined, buildClusterView } from '../../gossip/joining/index.ts'

interface JoiningDeps extends Deps {
  readonly serf: Serf
  /** Resolves when this node's tags are ready to be announced. The node joins only after that. */
  readonly whenReady: (signal: AbortSignal) => Promise<void>
  readonly onJoined: () => void
}

const JOIN_EARLY_MS_MAX = 5_000

/**
 * Tries for up to 5 s to join the cluster while the agent is still starting. Resolves even if no member
 * responds.
 */
export async function tryJoinDuringStartup(
  config: NodeSettings,
  deps: Omit<JoiningDeps, 'onJoined' | 'whenReady'>,
): Promise<void> {
  await using scope = new Scope()
  const { promise: ended, resolve: end } = Promise.withResolvers<void>()
  const timer = deps.clock.after(JOIN_EARLY_MS_MAX, end)
  scope.defer(() => timer.cancel())
  scope.run(signal => joinAndStayJoined(config, { ...deps, onJoined: end }, signal))
  await ended
}

/**
 * Joins the cluster in the background, and joins again whenever a member on the join list is missing
 * from the cluster.
 */
export function startJoining(config: NodeSettings, deps: JoiningDeps, scope: Scope): void {
  scope.run(async signal => {
    await deps.whenReady(signal)
    await joinAndStayJoined(config, deps, signal)
  })
}

async function joinAndStayJoined(
  { cluster, node }: NodeSettings,
  deps: Omit<JoiningDeps, 'whenReady'>,
  signal: AbortSignal,
): Promise<void> {
  const { serf, onJoined } = deps
  const log = componentLog(deps.log, 'agent')
  const target: JoinOperations = {
    join: addresses => serf.join([...addresses], { ignoreOldEvents: !cluster.replay }),
    canJoin: () => serf.state() === 'alive',
    view: () => buildClusterView(serf.members(), { ...cluster.bind, name: node.name }),
  }
  const joinList = { addresses: cluster.join, retryIntervalMs: cluster.retry_interval }
  await keepJoined(joinList, { ...deps, log }, target, onJoined, signal)
}
