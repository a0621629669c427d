import type { ApiBackend, Handlers } from '../cluster/api/index.ts'
import { assert, Scope } from '../base/tools/index.ts'
import type { RaisedAlert } from '../operator/diagnostics/index.ts'
import type { Peers } from '../cluster/peers/index.ts'

/**
 * How an agent shuts down. With `stop`, the host stops serving. With `handover`, all processes keep
 * running and the next agent adopts them.
 */
export type ShutdownMode = 'stop' | 'handover'

/**
 * One component of the agent, with its API handlers, alerts and shutdown hooks. A component's timers
 * and sockets belong to the agent's scope.
 */
export interface Component {
  /** The handlers for this component's HTTP API routes, which are defined in `routes.ts`. */
  readonly api?: Partial<Handlers>
  /** Returns the component's current alerts, for `muster status`, `muster doctor` and the dashboard. */
  alerts?(): readonly RaisedAlert[]
  /**
   * Called before the services are drained and this node leaves the cluster. May be called twice.
   * @param graceOver Aborts when the grace period is over, at which point the component must stop
   *   waiting. The signal may already be aborted when the method is called.
   */
  prepareToLeave?(graceOver: AbortSignal): void | Promise<void>
  /**
   * Waits for the component's remaining work to finish. Called after the services have stopped, while
   * this node is still in the cluster. May be called twice.
   */
  finishWork?(graceOver: AbortSignal): Promise<void>
  /**
   * Stops the component's processes, or leaves them running for a `handover`. If `how` is `stop`, the
   * services have already stopped and this node has left the cluster.
   */
  stop?(how: ShutdownMode): void | Promise<void>
}

/**
 * All components of one agent. They are shut down in the reverse of the order in which they started.
 */
export class Components {
  readonly #all: Component[] = []
  #backend: ApiBackend | undefined

  add(component: Component): void {
    assert(component.api === undefined || this.#backend === undefined, 'add handlers before openApi')
    this.#all.push(component)
  }

  /**
   * Makes the API start handling requests. Call this after adding the last component that has API
   * handlers.
   */
  openApi({ node, peers: { ask } }: { readonly node: string; readonly peers: Peers }): void {
    const handlers: Partial<Handlers> = Object.assign({}, ...this.#all.map(({ api }) => api))
    const endpoints = this.#all.flatMap(({ api = {} }) => Object.keys(api))
    assert(endpoints.length === Object.keys(handlers).length, 'two components handle the same request')
    this.#backend = { node, ask, handlers }
  }

  /** Returns the API handlers of all components, or undefined while the agent is still starting. */
  backend(): ApiBackend | undefined {
    return this.#backend
  }

  alerts(): RaisedAlert[] {
    return this.#all.flatMap(component => component.alerts?.() ?? [])
  }

  prepareToLeave(graceOver: AbortSignal): Promise<void> {
    return this.#forEachInReverse(component => component.prepareToLeave?.(graceOver))
  }

  finishWork(graceOver: AbortSignal): Promise<void> {
    return this.#forEachInReverse(component => component.finishWork?.(graceOver))
  }

  stop(how: ShutdownMode): Promise<void> {
    return this.#forEachInReverse(component => component.stop?.(how))
  }

  /**
   * Runs `call` for every component in reverse order, even if some of the calls fail. Afterwards,
   * throws the first error.
   */
  async #forEachInReverse(call: (component: Component) => void | Promise<void>): Promise<void> {
    await using scope = new Scope()
    for (const component of this.#all) scope.defer(() => call(component))
  }
}
