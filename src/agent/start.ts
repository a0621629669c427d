import { Scope } from '../base/tools/index.ts'
import type { AgentConfig } from '../config/index.ts'
import type { Agent } from './agent.ts'
import { Components } from './component.ts'
import { startVirtualIps } from './components/address.ts'
import { addVirtualIpCommands } from './components/address-commands.ts'
import { startReleaseActivation, openApplications } from './components/applications.ts'
import { startBackups } from './components/backups.ts'
import {
  runBalancerPreflight,
  startRenewingCertificates,
  shareStickTables,
  fitTimeoutsToDistance,
  startBalancer,
} from './components/balancer.ts'
import { manageConfiguration, watchConfiguration } from './components/configuration.ts'
import type { AgentDeps } from './components/context.ts'
import { startDiagnostics } from './components/diagnostics.ts'
import { announcePorts, prepareFirewall, startFirewallUpdates } from './components/firewall.ts'
import { compactHeapInLargeCluster } from './drivers/compact-heap.ts'
import {
  announceHostConditions,
  announceServices,
  createTags,
  startEventHandlers,
  joinCluster,
  listenForRpc,
  startGossip,
} from './components/gossip.ts'
import {
  claimAgentDirectories,
  listenForApiAndDashboard,
  startEventLog,
  superviseServices,
} from './components/host.ts'
import {
  announceContainers,
  createDockerProvider,
  followLabelRoutes,
  discoverLabeledContainers,
} from './components/labels.ts'
import { createAgent } from './components/lifecycle.ts'
import { setUpMaintenanceMode } from './components/maintenance.ts'
import { removeAbsentMembers } from './components/new-key.ts'
import { startOrchestration } from './components/orchestrators.ts'
import { createOverrides, addScaleCommands } from './components/overrides.ts'
import { startProviders } from './components/providers.ts'
import { registerServices } from './components/register.ts'
import { announceAllowedServers, reportDownReplicas, scheduleReplicas } from './components/scheduler.ts'
import { startCron } from './components/cron.ts'
import { startAutoscaling } from './components/scaling.ts'
import {
  stopAgentWhenMainServiceExits,
  enforceMemoryLimits,
  startDeployApi,
  manageDrains,
  manageServices,
  replaceOutdatedServices,
  watchResourceLimits,
} from './components/services.ts'
import { prepareLogShipping } from './components/log-shipping.ts'
import { startTraefikProvider } from './components/traefik.ts'

/**
 * Starts the agent's components. The order matters, because each component may use the earlier ones and
 * is stopped before them.
 *
 * Resolves once gossip is running, the services' processes have started and, on a load balancer,
 * HAProxy accepts traffic. Joining the cluster continues in the background.
 * @throws the first error that occurs. Everything that was started is then stopped again, but services
 *   adopted from a previous agent keep running.
 */
export async function startAgent(config: AgentConfig, deps: AgentDeps): Promise<Agent> {
  const { signal } = deps.startupAbort
  signal.throwIfAborted()
  await using scope = new Scope()
  const components = new Components()
  const host = { ...deps, config, scope, signal, components }

  // Components that only involve this host and start before gossip.
  await claimAgentDirectories(host)
  const shipping = await prepareLogShipping(host)
  const eventLogWriter = await startEventLog(host)
  const dashboard = await listenForApiAndDashboard(host, eventLogWriter)
  await runBalancerPreflight(host)
  const firewall = await prepareFirewall(host)
  const supervisor = await superviseServices(host, eventLogWriter, shipping, firewall)
  const tags = createTags(host, supervisor)
  announcePorts(firewall, tags)
  const conditions = announceHostConditions(host, supervisor, tags)
  const containers = await discoverLabeledContainers(host, tags)

  // Gossip, and the components that make this host a member of the cluster.
  const node = await startGossip(host, eventLogWriter, supervisor, tags)
  const overrides = createOverrides(node)
  const docker = await createDockerProvider(node, containers)
  const providers = await startProviders(node, [docker])
  const maintenance = setUpMaintenanceMode(node)
  const balancer = await startBalancer(node, { dashboard, docker, providers, maintenance, tags })
  const { balancing } = balancer
  const stickTables = await shareStickTables(node, balancing)
  const applications = openApplications(node)
  const addresses = await startVirtualIps(node, balancing, stickTables, applications)
  await startTraefikProvider(node, balancing)
  announceServices(node)
  announceContainers(node, containers)
  reportDownReplicas(node, balancing)
  announceAllowedServers(node, balancing)
  const scheduler = await scheduleReplicas(node, overrides, applications)
  const handlers = startEventHandlers(node)

  // Components that let operators change and inspect the running node.
  const services = manageServices(node, { balancing, containers, scheduler, overrides, applications })
  const configuring = await manageConfiguration(node, config, {
    ...balancer,
    services,
    handlers,
    overrides,
    shipping,
  })
  startFirewallUpdates(node, firewall, configuring)
  registerServices(node, { services, configuring })
  watchResourceLimits(node)
  const drains = manageDrains(node, balancing, addresses)
  addVirtualIpCommands(node, addresses)
  const backups = startBackups(node, applications)
  startReleaseActivation(node, applications, { configuring, balancing, firewall, backups })
  const deploys = await startDeployApi(node, applications, configuring)
  const schedules = await startCron(node, applications)
  const scaling = startAutoscaling(node, { balancing, configuring, overrides, deploys })
  await startOrchestration(node, { balancing, scaling, overrides, providers })
  const agent = createAgent(node, { services, configuring, conditions })
  followLabelRoutes(node, { docker, configuring, balancing })
  fitTimeoutsToDistance(node, balancing, configuring)
  const overview = addScaleCommands(node, { overrides, scaling, scheduler })
  await startDiagnostics(node, {
    ...balancer,
    containers,
    addresses,
    applications,
    backups,
    configuring,
    drains,
    deploys,
    overview,
    schedules,
    shipping,
  })
  await listenForRpc(node, agent)
  components.openApi(node)

  // Background tasks.
  await shipping.start(node, agent, balancing)
  joinCluster(node, agent, balancing)
  removeAbsentMembers(node, { balancing, docker, firewall })
  replaceOutdatedServices(node, services)
  enforceMemoryLimits(node)
  compactHeapInLargeCluster(node.serf, node.scope)
  startRenewingCertificates(node, balancer)
  watchConfiguration(node, configuring)

  // Startup succeeded, so the final record must no longer report a failed startup.
  eventLogWriter.setFinalEvent('stopped')
  agent.takeOwnership(scope.move())
  stopAgentWhenMainServiceExits(node, agent)
  return agent
}
