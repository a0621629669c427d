import type { ApiBackend, Handlers } from '../cluster/api/index.ts'
import { assert, Scope } from '../base/tools/index.ts'
import type { RaisedAlert } from '../operator/diagnostics/index.ts'
import type { Peers } from '../cluster/peers/index.ts'

/**
 * How an agent ends. With `stop`, the host stops serving. With `handover`, all processes keep running,
 * and the next agent adopts them.
 */
export type Ending = 'stop' | 'handover'

/**
 * One part of the agent: its API handlers, alerts and shutdown hooks. The part's timers and sockets
 * belong to the agent's scope.
 */
export interface Component {
  /** The handlers of some routes of the HTTP API. `routes.ts` joins their tables. */
  readonly api?: Partial<Handlers>
  /** Returns the problems for `status`, `doctor` and the dashboard. */
  alerts?(): readonly RaisedAlert[]
  /**
   * Runs before the services are drained and before this node leaves the cluster. Can be called twice.
   * @param graceOver aborted when the grace period ends. Then the part must stop waiting. The signal
   *   may already be aborted at the call
   */
  prepareToLeave?(graceOver: AbortSignal): void | Promise<void>
  /**
   * Waits for open work after the services have ended, while this node is still in the cluster. Can be
   * called twice.
   */
  finishWork?(graceOver: AbortSignal): Promise<void>
  /**
   * Stops the part's processes, or leaves them running for a `handover`. If `how` is `stop`, the
   * services have already ended, and this node has left the cluster.
   */
  stop?(how: Ending): void | Promise<void>
}

/** All components of one agent. They end in the reverse order of their start. */
export class Components {
  readonly #all: Component[] = []
  #backend: ApiBackend | undefined

  add(component: Component): void {
    assert(component.api === undefined || this.#backend === undefined, 'add handlers before openApi')
    this.#all.push(component)
  }

  /** Lets the API answer. Call it when the last component with `api` has been added. */
  openApi({ node, peers: { ask } }: { readonly node: string; readonly peers: Peers }): void {
    const handlers: Partial<Handlers> = Object.assign({}, ...this.#all.map(({ api }) => api))
    const endpoints = this.#all.flatMap(({ api = {} }) => Object.keys(api))
    assert(endpoints.length === Object.keys(handlers).length, 'two components handle the same request')
    this.#backend = { node, ask, handlers }
  }

  /** Returns the handlers of all components. Undefined while the agent starts. */
  backend(): ApiBackend | undefined {
    return this.#backend
  }

  alerts(): RaisedAlert[] {
    return this.#all.flatMap(component => component.alerts?.() ?? [])
  }

  prepareToLeave(graceOver: AbortSignal): Promise<void> {
    return this.#newestFirst(component => component.prepareToLeave?.(graceOver))
  }

  finishWork(graceOver: AbortSignal): Promise<void> {
    return this.#newestFirst(component => component.finishWork?.(graceOver))
  }

  stop(how: Ending): Promise<void> {
    return this.#newestFirst(component => component.stop?.(how))
  }

  /** Calls all components, also if some of them fail. Then throws the first error. */
  async #newestFirst(call: (component: Component) => void | Promise<void>): Promise<void> {
    await using scope = new Scope()
    for (const component of this.#all) scope.defer(() => call(component))
  }
}
