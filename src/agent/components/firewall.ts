import { componentLog, Scope } from '../../base/tools/index.ts'
import { Firewall } from '../../host/firewall/index.ts'
import { listApplications } from '../../replicas/applications/index.ts'
import { builderUserName, applicationUserName } from '../../replicas/applications/schema.ts'
import type { ConfigManager } from '../apply/config-manager.ts'
import type { HostContext, NodeContext } from './context.ts'

/**
 * Sets up the firewall before the first service starts. The firewall initially allows the members that
 * the previous agent knew.
 */
export function prepareFirewall(host: HostContext): Promise<Firewall> {
  const { state_dir, run_dir, cluster, api, firewall } = host.config
  const config = {
    stateDir: state_dir,
    runDir: run_dir,
    forgetAfterMs: cluster.reconnect_timeout,
    feedsTraefik: api.traefik !== undefined,
  }
  return Firewall.open(config, firewall, { ...host, log: componentLog(host.log, 'agent') })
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
  sources.settings = () => configuring.active.firewall
  sources.members = () => serf.members().filter(({ name }) => name !== node.node)
  sources.users = () =>
    new Map(
      listApplications(node.config.state_dir).flatMap(name =>
        [applicationUserName(name), builderUserName(name)].map(user => [user, name]),
      ),
    )
  sources.readyPorts = () =>
    supervisor.services().flatMap(({ state, spec }) => (state === 'ready' ? (spec.port ?? []) : []))
  const update = () => void firewall.update()
  // Use a separate scope, so that updates stop before the supervisor does. A stopped supervisor would
  // report that there are no services.
  const updates = node.scope.use(new Scope())
  updates.run(signal => firewall.watch(signal))
  let membersJson = ''
  // Only update the firewall if a member's name, IP address or status changed. Most gossip changes only
  // affect tags, which the firewall doesn't use.
  const followMembers = () => {
    const before = membersJson
    membersJson = JSON.stringify(serf.members().map(({ name, ip, status }) => [name, ip, status]))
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
        sources.users = () => new Map()
      }
      await firewall.update()
      await updates[Symbol.asyncDispose]()
    },
  })
}
