import { join } from 'node:path'
import { StateFile } from '../../base/tools/index.ts'
import type { NodeTags } from '../../host/announce/index.ts'
import {
  type ContainerWatcher,
  DockerProvider,
  followRoutes,
  LABELS_ATTACHMENT,
  OtherHosts,
  listUnsharedRouteAlerts,
  watchContainers,
} from '../../balancer/providers/index.ts'
import { RouteClaims, SavedRoutes } from '../../balancer/routes/index.ts'
import type { ConfigManager } from '../apply/config-manager.ts'
import type { BalancerWiring } from '../balancer/balancer-wiring.ts'
import type { HostContext, NodeContext } from './context.ts'
import type { NewNode } from './gossip.ts'

/**
 * Starts watching for labeled containers, if `docker.discover` is set. This runs before gossip starts,
 * so that the node's first tags already list the containers.
 */
export async function discoverLabeledContainers(
  host: HostContext,
  tags: NodeTags,
): Promise<ContainerWatcher | undefined> {
  const { config, scope } = host
  const containers = config.docker.discover ? await watchContainers(config, host, scope) : undefined
  tags.setContainers(containers?.publishedServers() ?? [])
  return containers
}

/**
 * Creates the provider that discovers servers from container labels. On a load balancer, the provider
 * starts with the routes that the previous agent saved.
 */
export async function createDockerProvider(
  node: NodeContext,
  containers: ContainerWatcher | undefined,
): Promise<DockerProvider> {
  const { config, log } = node
  const routes = new RouteClaims(new StateFile(join(config.state_dir, 'routes.json'), SavedRoutes), log)
  const others = new OtherHosts(node.serf, log)
  if (config.balancer !== undefined) await routes.load()
  if (containers === undefined) routes.setMemberRoutes(node.node)
  return new DockerProvider(node.node, containers, routes, others)
}

/** Announces this host's labeled containers to the load balancers on other hosts. */
export function announceContainers(node: NewNode, containers: ContainerWatcher | undefined): void {
  const { tags, records, serf, keyring, scope, components } = node
  components.add({
    alerts: () => [
      ...(containers?.alerts() ?? []),
      ...listUnsharedRouteAlerts(containers, serf, keyring !== undefined),
    ],
  })
  if (containers === undefined) return
  records.attach(LABELS_ATTACHMENT, () => containers.describeForOtherHosts())
  const announce = () => {
    const attachment = containers.describeForOtherHosts()
    // Without a cluster key, load balancers on other hosts can't fetch the attachment that describes
    // the containers. In that case, announce the attachment's version only if it contains routes, so
    // that the load balancers know that they are missing some routes.
    const shouldAnnounce =
      (keyring === undefined ? attachment?.document.routes : attachment?.document.containers)
        ?.length !== 0
    const attachments = new Map(shouldAnnounce ? [[LABELS_ATTACHMENT, attachment?.version ?? '?']] : [])
    tags.setContainers(containers.publishedServers(), attachments)
  }
  scope.defer(containers.onChange(announce))
  announce()
}

/**
 * Reconfigures the load balancer whenever the routes in container labels change. Does nothing if this
 * node isn't a load balancer.
 */
export function followLabelRoutes(
  node: NodeContext,
  {
    docker,
    configuring,
    balancing,
  }: { docker: DockerProvider; configuring: ConfigManager; balancing: BalancerWiring | undefined },
): void {
  if (balancing === undefined) return
  const usesLabels = () => {
    const { hosts, pools } = balancing.settings().labels
    return node.config.docker.discover || hosts !== null || pools.length > 0
  }
  const onSettings = (listener: () => void) => balancing.onSettingsChange(listener)
  const hasUnusedPool = () => balancing.unusedPools().length > 0
  followRoutes(docker, { ...node, configuring, usesLabels, onSettings, hasUnusedPool }, node.scope)
}
