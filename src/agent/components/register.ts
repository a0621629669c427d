import { componentLog } from '../../base/tools/index.ts'
import { Drains } from '../../balancer/drain/index.ts'
import { loadRegistrations, REGISTRARS, type Registrations } from '../../balancer/providers/index.ts'
import type { ServiceStatus } from '../../host/supervisor/index.ts'
import type { ConfigManager } from '../apply/config-manager.ts'
import type { HostServices } from '../services/services.ts'
import type { NewNode } from './gossip.ts'
import { buildRegistryAccess } from './providers.ts'

/**
 * Registers the services that have a `register` setting with their service registries. The registry
 * code isn't loaded until the first such service appears.
 */
export function registerServices(
  node: NewNode,
  { services, configuring }: { readonly services: HostServices; readonly configuring: ConfigManager },
): void {
  const { supervisor, scope, components } = node
  let loading: Promise<Registrations | undefined> | undefined
  let registrations: Registrations | undefined
  let isClosed = false
  const update = () => {
    if (registrations !== undefined) return registrations.update()
    if (!supervisor.configuredServices('configuration').some(({ register }) => register !== undefined))
      return
    loading ??= createRegistrations(node, configuring).then(created => {
      if (isClosed) return undefined
      created.update()
      return (registrations = created)
    })
  }
  const close = async () => {
    isClosed = true
    await registrations?.close()
  }
  scope.defer(close)
  scope.defer(supervisor.onChange(update))
  scope.defer(supervisor.onConfigured(update))
  scope.defer(new Drains(node).onChange(update))
  services.addDrainHook(async (service, signal) => (await loading)?.drain(service, signal))
  components.add({
    alerts: () => registrations?.alerts() ?? [],
    stop: async how => {
      if (how === 'stop' || registrations?.hasMoved === true) await registrations?.deregisterAll()
      await close()
    },
  })
  update()
}

async function createRegistrations(node: NewNode, configuring: ConfigManager) {
  const { serf, tags } = node
  const drains = new Drains(node)
  const isDrained = (service: ServiceStatus) => {
    const hostDrain = drains.findForHost(node.node, service.spec.pool)
    // The replicas on a drained host stay registered for now, because the scheduler only stops each one
    // after its replacement runs on another host. A forced drain deregisters them immediately.
    const isHostOut = hostDrain !== undefined && (hostDrain.forced || service.spec.scale === undefined)
    return isHostOut || drains.isInstanceDrained(service) || tags.isDraining(service)
  }
  const Registrations = await loadRegistrations()
  return new Registrations({
    ...node,
    log: componentLog(node.log, 'agent'),
    ip: serf.local().ip,
    registrars: REGISTRARS,
    access: () => buildRegistryAccess(configuring.active),
    isDrained,
  })
}
