import { join } from 'node:path'
import { messageOf, sleep } from '../../base/tools/index.ts'
import type { Applications } from '../../replicas/applications/index.ts'
import type { Overrides } from '../../replicas/autoscaler/index.ts'
import {
  announceDownServers,
  createHostQueryHandlers,
  replaceOutliers,
  Scheduler,
} from '../../replicas/scheduler/index.ts'
import type { BalancerWiring } from '../balancer/balancer-wiring.ts'
import { readMemory } from '../drivers/usage.ts'
import { measureMemory } from '../services/host-meter.ts'
import type { NewNode } from './gossip.ts'

/**
 * How often a load balancer announces its `allow_servers` settings in the shared state. If another
 * member overwrites the announcement, it is restored within this time.
 */
const ANNOUNCE_INTERVAL_MS = 1_000

/** Runs the local replicas of the services with `scale`, and replaces instances that hang or fail. */
export async function scheduleReplicas(
  node: NewNode,
  overrides: Overrides,
  applications: Applications,
): Promise<Scheduler> {
  const { config, supervisor, scope, components } = node
  const { state_dir: stateDir, cluster } = config
  const scheduler = await Scheduler.start(
    {
      ...node,
      serf: node.allowed,
      overrides,
      applications,
      memory: {
        now: readMemory,
        byInstance: () => measureMemory(supervisor.services().filter(({ spec }) => spec.scale)),
      },
      path: join(stateDir, 'replicas.json'),
      joinsOthers: cluster.join.length > 0,
    },
    scope,
  )
  replaceOutliers(node, scope)
  components.add({
    prepareToLeave: graceOver => scheduler.moveReplicasToOtherHosts(graceOver),
    stop: () => scheduler.stop(),
  })
  return scheduler
}

/**
 * Publishes each pool's `allow_servers` setting in the shared state, so that all hosts know it. Any
 * member can overwrite the shared state, so the values are checked and corrected every second.
 */
export function announceAllowedServers(node: NewNode, balancing: BalancerWiring | undefined): void {
  if (balancing === undefined) return
  const { clock, log, allowed, scope } = node
  scope.run(async signal => {
    let hasWarned = false
    while (!signal.aborted) {
      await allowed.announce(balancing.settings().pools).catch((failure: unknown) => {
        if (!hasWarned)
          log.warn(
            { reason: messageOf(failure) },
            'cannot send allow_servers to the other hosts; excluded members receive no requests, but their replicas still count toward the total',
          )
        hasWarned = true
      })
      await sleep(clock, ANNOUNCE_INTERVAL_MS, signal).catch(() => undefined) // rejects if the agent is stopping
    }
  })
}

/**
 * Tells the hosts that run replicas which replicas this load balancer can't reach or considers broken,
 * so that they find out sooner than through gossip's failure detection.
 */
export function reportDownReplicas(node: NewNode, balancing: BalancerWiring | undefined): void {
  if (balancing === undefined) return
  const { balancer } = balancing
  const onChange = (listener: () => void) => {
    const stops = [
      balancer.onHealthChange(listener),
      balancer.onDetectionChange(listener),
      balancer.onReceipt(listener),
    ]
    return () => stops.forEach(stop => stop())
  }
  const opinionOf = (pool: string, endpoint: string) => {
    const { verdict, isAnswering } = balancer.outlierStatus(pool, endpoint)
    const cause = verdict?.isConfirmed === true ? verdict.cause : undefined
    const timeoutMs = balancing.settings().pools[pool]?.timeouts?.server ?? 0
    return { cause, isEjected: verdict?.isEjected === true, isAnswering, timeoutMs }
  }
  const pools = () => balancer.status().pools
  node.components.add({ api: createHostQueryHandlers({ pools, opinionOf }) })
  announceDownServers(
    {
      ...node,
      opinionOf,
      hasOutliers: () => balancer.hasOutliers(),
      pools,
      onChange,
    },
    node.scope,
  )
}
