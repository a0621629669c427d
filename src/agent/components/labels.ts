import { join } from 'node:path'
import type { NodeTags } from '../../cluster/index.ts'
import {
  type ContainerWatcher,
  DockerProvider,
  followRoutes,
  RouteClaims,
  JsonFile,
  routesTag,
  routeWarnings,
  watchContainers,
} from '../../providers/index.ts'
import type { Configuring } from '../apply/configuring.ts'
import type { HostContext, NodeContext } from './context.ts'
import type { NewNode } from './gossip.ts'

/** Finds the containers with labels. This comes before gossip, so the first message lists them. */
export async function findContainers(
  host: HostContext,
  tags: NodeTags,
): Promise<ContainerWatcher | undefined> {
  const { config, scope } = host
  const containers = config.docker.discover ? await watchContainers(config, host, scope) : undefined
  tags.setContainers(containers?.publishedServers() ?? [])
  return containers
}

/** Makes the provider for containers with labels. It begins with the routes of the previous agent. */
export async function createDockerProvider(
  node: NodeContext,
  containers: ContainerWatcher | undefined,
): Promise<DockerProvider> {
  const { config, log } = node
  const routes = new RouteClaims(new JsonFile(join(config.state_dir, 'routes.json')), log)
  if (config.balancer !== undefined) await routes.load()
  if (containers === undefined) routes.set(node.node)
  return new DockerProvider(node.node, containers, routes)
}

/** Tells the balancers of other hosts about this host's containers. */
export function announceContainers(node: NewNode, containers: ContainerWatcher | undefined): void {
  const { tags, serf, keyring, scope, components } = node
  components.add({
    api: { 'GET /v1/routes': () => ({ routes: containers?.publishedRoutes() }) },
    warnings: () => [
      ...(containers?.warnings() ?? []),
      ...routeWarnings(containers, serf, keyring !== undefined),
    ],
  })
  if (containers === undefined) return
  // Without a ring key, other hosts cannot ask for the routes.
  const announce = () =>
    tags.setContainers(
      containers.publishedServers(),
      keyring && routesTag(containers.publishedRoutes()),
    )
  scope.defer(containers.onChange(announce))
  announce()
}

/** Changes this node's balancer, if it has one, when labels ask for other routes. */
export function followLabelRoutes(
  node: NodeContext,
  { docker, configuring }: { docker: DockerProvider; configuring: Configuring },
): void {
  if (node.config.balancer === undefined) return
  const requestFrom = node.keyring && node.peers.requestFrom
  const { routes, containers } = docker
  followRoutes(routes, { ...node, containers, configuring, requestFrom }, node.scope)
}
