import { join } from 'node:path'
import { type ReportedDeploys, startDeploys } from '../../deploy/index.ts'
import { drainCommands, OperatorDrains } from '../../drain/index.ts'
import type { ContainerWatcher } from '../../providers/index.ts'
import type { Scheduler } from '../../scheduler/index.ts'
import type { ServiceStatus } from '../../supervisor/index.ts'
import type { SharedAddresses } from '../../vip/index.ts'
import type { Agent } from '../agent.ts'
import type { Balancing } from '../balancer/balancing.ts'
import { HostMeter } from '../services/host-meter.ts'
import { KilledStops } from '../services/killed-stops.ts'
import { logsOf } from '../services/logs.ts'
import { HostServices, replaceOutdated } from '../services/services.ts'
import type { NodeContext } from './context.ts'
import type { NewNode } from './gossip.ts'
import type { Overrides } from '../../scaling/index.ts'

/** Lets operators restart this host's services, and read their logs and their use of the host. */
export function manageServices(
  node: NewNode,
  {
    balancing,
    containers,
    scheduler,
    overrides,
  }: {
    balancing: Balancing | undefined
    containers: ContainerWatcher | undefined
    scheduler: Scheduler
    overrides: Overrides
  },
): HostServices {
  const { config, clock, supervisor, components } = node
  const services = new HostServices({ ...node, scheduler, overrides })
  const killedStops = new KilledStops(node)
  node.scope.defer(killedStops.follow())
  const meter = new HostMeter({ clock, stateDir: config.state_dir, supervisor, containers })
  components.add({
    api: {
      'POST /v1/restart': ({ service, ...request }) => {
        services.restart(service, request)
        return {
          restart: 'begun',
          ...(services.stopsFirst(service) && { stopsFirst: true }),
          ...(request.part === 'canary' && services.hasReplicas(service) && { hasRest: true }),
        }
      },
      'POST /v1/deploy-step': ({ service, deploy, step }) => {
        if (step === 'begun') scheduler.setDeploying(service, true)
        else scheduler.finishedDeploy(service, deploy)
        return { step: 'noted' }
      },
      'GET /v1/rollout': ({ service }) => services.rollout(service),
      'GET /v1/host': () => meter.report(),
      'GET /v1/logs': request => logsOf({ ...node, balancer: balancing?.balancer }, request),
    },
    warnings: () => [...services.warnings(), ...killedStops.warnings()],
  })
  return services
}

/** Lets operators take servers out of traffic on all balancers, and the shared addresses from a balancer. */
export function manageDrains(
  node: NodeContext,
  balancing: Balancing | undefined,
  addresses: SharedAddresses | undefined,
): OperatorDrains {
  const drains = new OperatorDrains(node)
  if (addresses !== undefined) balancing?.drains.setAddresses(addresses)
  const connectionWaitMs = () => balancing?.settings().failover.drain
  node.components.add({
    api: drainCommands({ ...node, drains, balancer: balancing, addresses, connectionWaitMs }),
  })
  return drains
}

/** Lets operators deploy a new version. */
export async function manageDeploys(node: NodeContext): Promise<ReportedDeploys> {
  const { config, scope, components, readConfig } = node
  const { handlers, reported, stop } = await startDeploys(
    {
      ...node,
      socket: config.api.socket,
      path: join(config.state_dir, 'deploys.json'),
      servicesInFiles: () => readConfig().services,
    },
    scope,
  )
  components.add({ api: handlers, prepareToLeave: stop, stop })
  return reported
}

/** Replaces the services that an earlier agent has started with other settings, as soon as that is safe. */
export function replaceOutdatedServices(node: NodeContext, services: HostServices): void {
  replaceOutdated(node.config.cluster, services, node, node.scope)
}

/** Ends the agent when its main service has ended for good. Then a container ends, too. */
export function endWithMainService({ config, supervisor }: NodeContext, agent: Agent): void {
  if (config.mainService === undefined) return
  const endIfFailed = ({ name, state, reason, difference }: ServiceStatus) => {
    if (difference !== undefined) return // its successor follows
    if (name === config.mainService && (state === 'quarantined' || state === 'ended'))
      agent.endAfter(reason)
  }
  supervisor.onChange(endIfFailed)
  for (const service of supervisor.services()) {
    // A container that starts again must run its command again.
    const hasEndedBefore = service.state === 'ended' && service.adopted
    if (hasEndedBefore && service.name === config.mainService) supervisor.restart(service.name)
    else endIfFailed(service) // it may have failed meanwhile
  }
}
