import { Deploys, Releases } from '../../deploy/index.ts'
import { drainCommands, OperatorDrains } from '../../drain/index.ts'
import type { ContainerWatcher } from '../../providers/index.ts'
import type { ServiceStatus } from '../../supervisor/index.ts'
import type { Agent } from '../agent.ts'
import type { Balancing } from '../balancer/balancing.ts'
import { HostMeter } from '../services/host-meter.ts'
import { logsOf } from '../services/logs.ts'
import { HostServices } from '../services/services.ts'
import type { NodeContext } from './context.ts'
import type { NewNode } from './gossip.ts'

/** Lets operators restart this host's services, and read their logs and their use of the host. */
export function manageServices(
  node: NewNode,
  {
    balancing,
    containers,
  }: { balancing: Balancing | undefined; containers: ContainerWatcher | undefined },
): HostServices {
  const { config, clock, supervisor, components } = node
  const services = new HostServices(node)
  const meter = new HostMeter({ clock, stateDir: config.state_dir, supervisor, containers })
  components.add({
    api: {
      'POST /v1/restart': ({ service, user }) => {
        services.restart(service, user)
        return { restart: 'begun' }
      },
      'POST /v1/reject': async ({ service, user }) => {
        await services.reject(service, user)
        return { drain: 'begun' }
      },
      'GET /v1/rollout': ({ service }) => services.rollout(service),
      'GET /v1/host': () => meter.report(),
      'GET /v1/logs': request => logsOf({ ...node, balancer: balancing?.balancer }, request),
    },
    warnings: () => services.warnings(),
  })
  return services
}

/** Lets operators take servers out of traffic on all balancers. */
export function manageDrains(node: NodeContext, balancing: Balancing | undefined): OperatorDrains {
  const drains = new OperatorDrains(node)
  node.components.add({ api: drainCommands({ ...node, drains, balancer: balancing }) })
  return drains
}

/** Lets operators deploy a new version. */
export function manageDeploys(node: NodeContext): Deploys {
  const { scope, components, readConfig } = node
  const deploys = scope.use(new Deploys(node))
  const releases = new Releases({ ...node, servicesInFiles: () => readConfig().services })
  components.add({
    api: {
      'POST /v1/release': request => releases.begin(request, 'in-force'),
      'POST /v1/planned-release': request => releases.begin(request, 'files'),
      'GET /v1/release': ({ id, after = 0 }) => releases.report(id, after),
      'DELETE /v1/release': ({ id }) => {
        releases.stop(id)
        return { stop: 'begun' }
      },
      'POST /v1/deploy': progress => deploys.report(progress),
      'DELETE /v1/deploy': ({ service, user }) => {
        deploys.stop(service, user)
        return { stop: 'begun' }
      },
    },
  })
  return deploys
}

/** Ends the agent when its main service has failed for good. Then a container ends, too. */
export function endWithMainService({ config, supervisor }: NodeContext, agent: Agent): void {
  if (config.mainService === undefined) return
  const endIfFailed = ({ name, state, reason }: ServiceStatus) => {
    if (name === config.mainService && state === 'quarantined') agent.endAfter(reason)
  }
  supervisor.onChange(endIfFailed)
  for (const service of supervisor.services()) endIfFailed(service) // it may have failed meanwhile
}
