import { join } from 'node:path'
import { DockerClient } from '../../base/docker/index.ts'
import { messageOf, poll } from '../../base/tools/index.ts'
import { type ReportedDeploys, startDeployHandling } from '../../replicas/rollout/index.ts'
import { drainCommands, OperatorDrains } from '../../balancer/drain/index.ts'
import type { ContainerWatcher } from '../../balancer/providers/index.ts'
import type { Scheduler } from '../../replicas/scheduler/index.ts'
import {
  guardHostMemory,
  KILL_REPORTED_MS,
  StopTimeoutTracker,
  LimitWatch,
  type ServiceReason,
  type ServiceStatus,
  watchMemoryLimits,
} from '../../host/supervisor/index.ts'
import type { SharedAddresses } from '../../balancer/vip/index.ts'
import { type Applications, DiskWatch } from '../../replicas/applications/index.ts'
import type { ConfigManager } from '../apply/config-manager.ts'
import type { Agent } from '../agent.ts'
import type { BalancerWiring } from '../balancer/balancer-wiring.ts'
import { readMemoryWithSwap } from '../drivers/usage.ts'
import { HostMeter, measureMemory } from '../services/host-meter.ts'
import { handleLogsRequest } from '../services/logs.ts'
import { HostServices, allowServiceReplacementWhenSafe } from '../services/services.ts'
import type { NodeContext } from './context.ts'
import type { NewNode } from './gossip.ts'
import type { Overrides } from '../../replicas/autoscaler/index.ts'

const KILL_RECORDS_MAX = 1_000
const LIMITS_PAUSE_MS = 5_000

/** Lets operators restart this host's services, read their logs, and see their resource usage. */
export function manageServices(
  node: NewNode,
  {
    balancing,
    containers,
    scheduler,
    overrides,
    applications,
  }: {
    balancing: BalancerWiring | undefined
    containers: ContainerWatcher | undefined
    scheduler: Scheduler
    overrides: Overrides
    applications: Applications
  },
): HostServices {
  const { config, clock, supervisor, components } = node
  const services = new HostServices({ ...node, scheduler, overrides, applications })
  const killedStops = trackKilledServices(node)
  const meter = new HostMeter({ clock, stateDir: config.state_dir, supervisor, containers })
  components.add({
    api: {
      'POST /v1/restart': ({ service, user }) => {
        services.restart(service, user)
        return { restart: 'begun', ...(services.stopsOldReplicaFirst(service) && { stopsFirst: true }) }
      },
      'GET /v1/rollout': ({ service }) => services.reportRollout(service),
      'GET /internal/old-transfers': ({ application }) =>
        services.countTransfersOnOldInstances(application),
      'GET /internal/refused-members': ({ pool }) => ({
        members: node.allowed.listRefusedMembers(pool),
      }),
      'GET /v1/host': () => meter.report(),
      'GET /v1/logs': request => handleLogsRequest({ ...node, balancer: balancing?.balancer }, request),
    },
    alerts: () => [
      ...services.alerts(),
      ...killedStops.alerts(supervisor.configuredServices('configuration'), clock.wallMs()),
    ],
  })
  return services
}

/**
 * Tracks the services that had to be killed because they didn't stop in time. Earlier kills are read
 * from the event log, because services are often killed while an agent is shutting down.
 */
function trackKilledServices({ clock, supervisor, eventLog, scope }: NodeContext): StopTimeoutTracker {
  const kills = new StopTimeoutTracker()
  eventLog
    .read({ kinds: ['service'], sinceMs: clock.wallMs() - KILL_REPORTED_MS, limit: KILL_RECORDS_MAX })
    .then(({ records }) => {
      for (const record of records)
        if (record.kind === 'service')
          kills.recordIfKilled(record.service, record.why as ServiceReason | undefined, record.at)
    })
    .catch(() => undefined) // the event log reports its own problems
  scope.defer(
    supervisor.onChange(({ name, reason, since }) => kills.recordIfKilled(name, reason, since)),
  )
  return kills
}

/**
 * Adds the API that lets operators drain servers on all load balancers. Draining a load balancer also
 * moves its virtual IPs away.
 */
export function manageDrains(
  node: NodeContext,
  balancing: BalancerWiring | undefined,
  addresses: SharedAddresses | undefined,
): OperatorDrains {
  const drains = new OperatorDrains({ ...node, serf: node.allowed })
  if (addresses !== undefined) balancing?.drains.setVirtualIps(addresses)
  const connectionWaitMs = () => balancing?.settings().failover.drain
  node.components.add({
    api: {
      ...drainCommands({ ...node, drains, balancer: balancing, addresses, connectionWaitMs }),
      ...balancing?.drains.handlers(),
    },
  })
  return drains
}

/** Adds the API that lets operators deploy a new release. */
export async function startDeployApi(
  node: NodeContext,
  applications: Applications,
  configuring: ConfigManager,
): Promise<ReportedDeploys> {
  const { config, allowed, peers, scope, components } = node
  const { handlers, reported, stop } = await startDeployHandling(
    {
      ...node,
      hosts: { ...peers, members: () => allowed.members() },
      path: join(config.state_dir, 'deploys.json'),
      applications,
      offeredServices: (application, number) => {
        const releaseSet = applications.releaseSetAfter(
          application,
          applications.requireOffer(application, number),
        )
        return configuring.withReleaseSet(application, releaseSet).services
      },
    },
    scope,
  )
  components.add({ api: handlers, prepareToLeave: stop, stop })
  return reported
}

/**
 * Replaces outdated services as soon as it is safe to do so. A service is outdated if a previous agent
 * started it with different settings.
 */
export function replaceOutdatedServices(node: NodeContext, services: HostServices): void {
  allowServiceReplacementWhenSafe(node.config.cluster, services, node, node.scope)
}

/**
 * Replaces instances that approach their `mem_limit`, and kills an instance that is about to exhaust
 * the host's memory.
 */
export function enforceMemoryLimits(node: NodeContext): void {
  node.scope.run(signal => watchMemoryLimits({ ...node, measureMemory }, signal))
  node.scope.run(signal =>
    guardHostMemory({ ...node, measureMemory, readMemory: readMemoryWithSwap }, signal),
  )
}

/** Raises an alert if an application reaches a resource limit, or if the disk is nearly full. */
export function watchResourceLimits({
  config,
  clock,
  log,
  supervisor,
  scope,
  components,
}: NodeContext): void {
  const limits = new LimitWatch(clock)
  const disk = new DiskWatch(config.state_dir, new DockerClient(config.docker.socket), clock, () =>
    supervisor.services(),
  )
  const warn = (failure: unknown) =>
    log.warn({ reason: messageOf(failure) }, 'cannot read the resource usage of the services')
  const repeat = (look: (signal: AbortSignal) => Promise<void>) =>
    scope.run(signal =>
      poll(() => look(signal).catch(warn), { pauseMs: LIMITS_PAUSE_MS, clock, signal }),
    )
  repeat(async () => limits.update(supervisor.services()))
  repeat(signal => disk.update(signal))
  components.add({ alerts: () => [...limits.alerts(), ...disk.alerts()] })
}

/**
 * Stops the agent when its main service has exited for good. If the agent runs in a container, the
 * container exits too.
 */
export function stopAgentWhenMainServiceExits({ config, supervisor }: NodeContext, agent: Agent): void {
  if (config.mainService === undefined) return
  const stopIfFailed = ({ name, state, reason, difference }: ServiceStatus) => {
    if (difference !== undefined) return // this instance is outdated, and a new one will replace it
    if (name === config.mainService && (state === 'quarantined' || state === 'exited'))
      agent.stopAfterFailure(reason)
  }
  supervisor.onChange(stopIfFailed)
  for (const service of supervisor.services()) {
    // If the main service exited under the previous agent, start it again, because a restarted
    // container must rerun its command.
    const exitedBeforeStartup = service.state === 'exited' && service.adopted
    if (exitedBeforeStartup && service.name === config.mainService) supervisor.restart(service.name)
    else stopIfFailed(service) // the service may have failed before the listener was added
  }
}
