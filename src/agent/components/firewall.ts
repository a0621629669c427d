import { componentLog, Scope } from '../../base/tools/index.ts'
import { recordOf } from '../../cluster/tags/index.ts'
import type { AgentConfig } from '../../config/index.ts'
import type { NodeTags } from '../../host/announce/index.ts'
import { Firewall } from '../../host/firewall/index.ts'
import type { HostPort } from '../../host/supervisor/index.ts'
import { listApplications } from '../../replicas/applications/index.ts'
import { builderUserName, applicationUserName } from '../../replicas/applications/schema.ts'
import type { ConfigManager } from '../apply/config-manager.ts'
import { resolveDashboardAddress } from '../dashboard.ts'
import type { HostContext, NodeContext } from './context.ts'

/**
 * Sets up the firewall before the first service starts. The firewall initially allows the members that
 * the previous agent knew.
 */
export async function prepareFirewall(host: HostContext): Promise<Firewall> {
  const { state_dir, run_dir, cluster, api, docker, firewall: settings } = host.config
  const config = {
    stateDir: state_dir,
    runDir: run_dir,
    forgetAfterMs: cluster.reconnect_timeout,
    feedsTraefik: api.traefik !== undefined,
    dockerSocket: docker.socket,
    toPeerPort: (gossipPort: number) => api.peer_port || gossipPort + 1,
  }
  const firewall = await Firewall.open(config, settings, {
    ...host,
    log: componentLog(host.log, 'agent'),
  })
  followConfig(firewall, () => host.config)
  firewall.sources.clusterIp = () => (cluster.advertise ?? cluster.bind).ip
  return firewall
}

/** Tells the other hosts which applications may use this host's ports, beginning with the first gossip. */
export function announcePorts(firewall: Firewall, tags: NodeTags): void {
  firewall.onPorts = ports => tags.setEntries('ports', new Map(Object.entries(ports)))
  firewall.onPorts(firewall.listAnnouncedPorts())
}

/**
 * Keeps the firewall up to date with the cluster's members and the configuration. Stopping the agent
 * deletes the nftables table, whereas a handover leaves it in place.
 */
export function startFirewallUpdates(
  node: NodeContext,
  firewall: Firewall,
  configuring: ConfigManager,
): void {
  const { serf, supervisor, components } = node
  const { sources } = firewall
  followConfig(firewall, () => configuring.active)
  sources.clusterIp = () => serf.local().ip
  sources.members = () => serf.members().filter(({ name }) => name !== node.node)
  sources.readyPorts = () =>
    supervisor.services().flatMap(({ state, spec }) => (state === 'ready' ? (spec.port ?? []) : []))
  const update = () => void firewall.update()
  // Use a separate scope, so that updates stop before the supervisor does. A stopped supervisor would
  // report that there are no services.
  const updates = node.scope.use(new Scope())
  updates.run(signal => firewall.watch(signal))
  let membersJson = ''
  // Only update the firewall if a member's name, IP address, status or announced ports changed. The
  // ports of its pools change far more often, and can wait for the next periodic check.
  const followMembers = () => {
    const before = membersJson
    membersJson = JSON.stringify(
      serf.members().map(each => [each.name, each.ip, each.status, [...recordOf(each).ports]]),
    )
    if (membersJson !== before) update()
  }
  updates.defer(serf.onChange(followMembers))
  updates.defer(supervisor.onChange(update))
  updates.defer(supervisor.onConfigured(update))
  components.add({
    alerts: () => firewall.alerts(),
    stop: async how => {
      if (how === 'stop') {
        sources.services = () => []
        sources.applications = () => []
      }
      await firewall.update()
      await updates[Symbol.asyncDispose]()
    },
  })
}

function followConfig({ sources }: Firewall, config: () => AgentConfig): void {
  sources.settings = () => config().firewall
  sources.musterPorts = () => listMusterPorts(config())
  sources.applications = () =>
    listApplications(config().state_dir).map(name => ({
      name,
      user: applicationUserName(name),
      builder: builderUserName(name),
      isIsolated: true,
      addresses: [],
      ...config().tenants[name],
    }))
}

function listMusterPorts(config: AgentConfig): HostPort[] {
  const { cluster, api, balancer } = config
  const { port } = cluster.bind
  const addresses = [cluster.rpc, api.listen, resolveDashboardAddress(config), balancer?.stats]
  const tcp = [port, api.peer_port ?? port + 1, ...addresses.map(address => address && address.port)]
  return [
    { port, protocol: 'udp' },
    ...tcp.flatMap(each => (each ? ({ port: each, protocol: 'tcp' } as const) : [])),
  ]
}
