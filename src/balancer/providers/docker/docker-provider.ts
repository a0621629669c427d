import type { MemberContainers, RouteClaims } from '../../routes/index.ts'
import type { ServerListing, Provider } from '../provider.ts'
import type { ProviderAlert } from '../sentences.ts'
import type { ContainerWatcher } from './container-watcher.ts'
import type { OtherHosts } from './other-hosts.ts'

/**
 * Provides the servers of labeled containers that only this host can reach. Containers with a published
 * port are announced in their host's record instead.
 *
 * The `routes` field isn't limited to these servers. It holds the routes of all labeled containers on
 * all hosts.
 */
export class DockerProvider implements Provider {
  readonly source = { provider: 'docker' }
  readonly routes: RouteClaims
  /** Undefined unless the `docker.discover` setting is enabled. */
  readonly watcher: ContainerWatcher | undefined
  readonly others: OtherHosts
  readonly #node: string

  constructor(
    node: string,
    watcher: ContainerWatcher | undefined,
    routes: RouteClaims,
    others: OtherHosts,
  ) {
    this.#node = node
    this.watcher = watcher
    this.routes = routes
    this.others = others
  }

  /**
   * Lists the servers. While Docker isn't responding, the list is based on the containers that Docker
   * reported last.
   */
  list(): ServerListing {
    const servers = this.watcher === undefined ? [] : this.watcher.localServers(this.#node)
    return servers === undefined ? { unknown: 'Docker has not answered yet' } : { servers }
  }

  containers(): MemberContainers[] {
    const containers = this.watcher?.containers() ?? []
    return [{ member: this.#node, isAlive: true, containers }, ...this.others.containers()]
  }

  alerts(): ProviderAlert[] {
    return this.others.alerts()
  }

  onChange(listener: (causes: []) => void): () => void {
    const stops = [this.watcher, this.others].map(part => part?.onChange(() => listener([])))
    return () => {
      for (const stop of stops) stop?.()
    }
  }
}
