import type { Listing, Provider } from '../provider.ts'
import type { ContainerWatcher } from './container-watcher.ts'
import type { RouteClaims } from './route-claims.ts'

/**
 * Lists the containers with labels that only this host reaches. Those with a published port come through
 * the ring, from the tags of their host. `routes` has the routes of both, from all hosts.
 */
export class DockerProvider implements Provider {
  readonly source = { provider: 'docker' }
  readonly routes: RouteClaims
  /** Undefined without the setting `docker.discover`. */
  readonly containers: ContainerWatcher | undefined
  readonly #node: string

  constructor(node: string, containers: ContainerWatcher | undefined, routes: RouteClaims) {
    this.#node = node
    this.containers = containers
    this.routes = routes
  }

  /** While the engine does not answer, the list has the containers that it has last told. */
  list(): Listing {
    if (this.containers === undefined) return { servers: [] }
    const servers = this.containers.unpublishedServers(this.#node)
    return servers === undefined ? { unknown: 'the engine has not answered yet' } : { servers }
  }

  onChange(listener: (causes: []) => void): () => void {
    return this.containers?.onChange(() => listener([])) ?? (() => undefined)
  }
}
