import { join } from 'node:path'
import { componentLog } from '../../base/tools/index.ts'
import type { Providers } from '../../balancer/providers/index.ts'
import {
  createCommandOrchestrator,
  Orchestration,
  type Overrides,
  type Scaling,
} from '../../replicas/autoscaler/index.ts'
import type { BalancerWiring } from '../balancer/balancer-wiring.ts'
import type { NewNode } from './gossip.ts'

/**
 * Lets an orchestrator or `scale.command` run the replicas of each pool that has `scale`. Does nothing
 * unless this node is a load balancer.
 */
export async function startOrchestration(
  node: NewNode,
  parts: {
    balancing: BalancerWiring | undefined
    scaling: Scaling | undefined
    overrides: Overrides
    providers: Providers | undefined
  },
): Promise<void> {
  const { config, scope, components } = node
  const { balancing, scaling, overrides, providers } = parts
  if (balancing === undefined || scaling === undefined) return
  const orchestration = await Orchestration.start(
    {
      ...node,
      log: componentLog(node.log, 'balancer'),
      scaling,
      overrides,
      pools: () => balancing.settings().pools,
      onSettings: listener => balancing.onSettingsChange(listener),
      status: () => balancing.status(),
      orchestratorOf: (pool, command) =>
        createCommandOrchestrator(
          command,
          pool,
          join(config.run_dir, `scale-${pool}.lock`),
          node.clock,
        ),
      workloadOf: pool => providers?.findWorkload(pool),
      path: join(config.state_dir, 'scale-numbers.json'),
    },
    scope,
  )
  const stop = () => orchestration.stop()
  components.add({ alerts: () => orchestration.alerts(), prepareToLeave: stop, stop })
}
