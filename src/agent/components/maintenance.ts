import { Maintenance } from '../../balancer/drain/index.ts'
import type { NodeContext } from './context.ts'

/**
 * Adds the API that lets operators put pools into maintenance mode. This must run before HAProxy
 * starts, because the load balancer needs to know which pools are in maintenance.
 */
export function setUpMaintenanceMode(node: NodeContext): Maintenance {
  const maintenance = new Maintenance(node)
  node.components.add({ api: maintenance.handlers(), alerts: () => maintenance.alerts() })
  return maintenance
}
