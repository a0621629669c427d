import { type AgentConfig, saveLastGoodConfig } from '../../config/index.ts'
import type { EventHandlers } from '../../gossip/handlers/index.ts'
import type { Overrides } from '../../replicas/autoscaler/index.ts'
import { ConfigManager } from '../apply/config-manager.ts'
import type { HostServices } from '../services/services.ts'
import type { BalancerParts } from './balancer.ts'
import type { NewNode } from './gossip.ts'
import type { LogShipping } from './log-shipping.ts'
import { startWatchingConfig } from '../apply/watching.ts'

/**
 * Adds the API that lets operators plan and apply configuration changes.
 * @param loaded The configuration as it was read from the files. A copy is saved, which a later agent
 *   falls back to if the files are invalid.
 */
export async function manageConfiguration(
  node: NewNode,
  loaded: AgentConfig,
  parts: BalancerParts & {
    services: HostServices
    handlers: EventHandlers
    overrides: Overrides
    shipping: LogShipping
  },
): Promise<ConfigManager> {
  const saveFiles = (applied: AgentConfig) => saveLastGoodConfig(applied, node.log)
  await saveFiles(loaded)
  const configuring = new ConfigManager(node.config, { ...node, ...parts, saveFiles })
  node.components.add({
    api: {
      'GET /v1/plan': () => configuring.plan(),
      'POST /v1/apply': ({ 'dry-run': dryRun = false, ...query }) =>
        configuring.apply({ ...query, dryRun }),
    },
    alerts: () => configuring.alerts(),
  })
  return configuring
}

/** Applies changed configuration files automatically, if `balancer.watch` is set. */
export function watchConfiguration(node: NewNode, configuring: ConfigManager): void {
  startWatchingConfig(configuring, node, node.scope)
}
