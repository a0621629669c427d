/**
 * Service discovery: tells a load balancer which servers exist. A provider returns either a complete
 * list or "unknown", so a failing provider never takes a server out of rotation. `provider.ts` defines
 * the interface, and the `Providers` class runs all of a load balancer's providers. Each subdirectory
 * contains one provider.
 */
import type { ProviderStartFunctions } from './pool-providers.ts'
import type { Registrars } from './registrar.ts'

/** The providers that a pool can name in `from`. Each is loaded only if it is used. */
export const PROVIDER_STARTERS: ProviderStartFunctions = {
  file: async (...args) => (await import('./file/file-provider.ts')).startFileProvider(...args),
  consul: async (...args) => (await import('./consul/consul-provider.ts')).startConsulProvider(...args),
  nomad: async (...args) => (await import('./nomad/nomad-provider.ts')).startNomadProvider(...args),
  kubernetes: async (...args) =>
    (await import('./kubernetes/kubernetes-provider.ts')).startKubernetesProvider(...args),
  command: async (...args) =>
    (await import('./command/command-provider.ts')).startCommandProvider(...args),
  dns: async (...args) => (await import('./dns/dns-provider.ts')).startDnsProvider(...args),
  swarm: async (...args) => (await import('./swarm/swarm-provider.ts')).startSwarmProvider(...args),
  etcd: async (...args) => (await import('./etcd/etcd-provider.ts')).startEtcdProvider(...args),
  zookeeper: async (...args) =>
    (await import('./zookeeper/zookeeper-provider.ts')).startZooKeeperProvider(...args),
}

/** The registries that a service can name in `register`. Each is loaded only if it is used. */
export const REGISTRARS: Registrars = {
  consul: async () => (await import('./consul/consul-registrar.ts')).createConsulRegistrar,
  etcd: async () => (await import('./etcd/etcd-registrar.ts')).createEtcdRegistrar,
  zookeeper: async () => (await import('./zookeeper/zookeeper-registrar.ts')).createZooKeeperRegistrar,
}

export const loadRegistrations = async () => (await import('./registrations.ts')).Registrations
export const loadTraefikFeed = async () => (await import('./traefik/traefik-feed.ts')).TraefikFeed

export { type ContainerWatcher, watchContainers } from './docker/container-watcher.ts'
export { DockerProvider } from './docker/docker-provider.ts'
export { followRoutes, LABELS_ATTACHMENT, listUnsharedRouteAlerts } from './docker/follow-routes.ts'
export { OtherHosts } from './docker/other-hosts.ts'
export { GossipProvider } from './gossip/gossip-provider.ts'
export type { ServerListing, Provider, RegistryAccess } from './provider.ts'
export type { Registrations } from './registrations.ts'
export { Providers } from './providers.ts'
export type { Workload, WorkloadState } from './workload.ts'
