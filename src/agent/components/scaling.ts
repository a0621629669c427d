import { componentLog } from '../../base/tools/index.ts'
import type { ReportedDeploys } from '../../replicas/rollout/index.ts'
import { HostUsage, type Overrides, Scaling } from '../../replicas/autoscaler/index.ts'
import type { ConfigManager } from '../apply/config-manager.ts'
import type { BalancerWiring } from '../balancer/balancer-wiring.ts'
import { findProcesses } from '../services/host-meter.ts'
import type { NewNode } from './gossip.ts'

interface ScalingParts {
  readonly balancing: BalancerWiring | undefined
  readonly configuring: ConfigManager
  readonly overrides: Overrides
  readonly deploys: ReportedDeploys
}

/**
 * Starts autoscaling. Every host reports how busy its replicas are, and a load balancer also calculates
 * how many replicas the traffic needs.
 * @returns undefined if this node isn't a load balancer.
 */
export function startAutoscaling(node: NewNode, parts: ScalingParts): Scaling | undefined {
  const { scope, components } = node
  const { balancing, configuring, overrides, deploys } = parts
  const usage = new HostUsage({ ...node, specs: () => configuring.active.services, findProcesses })
  components.add({ api: { 'GET /internal/usage': request => usage.reportUsage(request) } })
  if (balancing === undefined) return undefined
  const { balancer, metrics, counts } = balancing
  const deps = {
    ...node,
    serf: node.allowed,
    log: componentLog(node.log, 'balancer'),
    overrides,
    balancer,
    metrics,
    counts,
    pools: () => balancing.settings().pools,
    onSettings: (listener: () => void) => balancing.onSettingsChange(listener),
    isDeploying: (service: string) => deploys.isRunning(service),
  }
  const scaling = Scaling.start(deps, scope)
  components.add({ alerts: () => scaling.alerts() })
  return scaling
}
