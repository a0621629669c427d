/** Implements the `swarm` provider, which lists the tasks of one Docker Swarm service. */
import { isDeepStrictEqual } from 'node:util'
import { listAllInterfaceIps, quoteLine } from '../../../base/tools/index.ts'
import type { ProviderSelection } from '../../pool/schema.ts'
import type { PoolContext, StartProvider } from '../provider.ts'
import { followRegistry } from '../registry-provider.ts'
import type { Entries, Entry, Registry } from '../registry.ts'
import { type Node, type SwarmService, Task } from './responses.ts'
import { hasStatus, SwarmManagerClient, NoServiceError } from './manager.ts'
import { shouldBeRunning, toEntries } from './tasks.ts'
import { createSwarmWorkload } from './workload.ts'

/**
 * The interval at which the IP addresses of the Swarm nodes and of the load balancer are read again.
 * They rarely change.
 */
const REFRESH_MS = 30_000

type FromSwarm = NonNullable<ProviderSelection['swarm']>

/**
 * One `SwarmManagerClient` for each settings object. All pools of a load balancer have the same
 * settings, so they share a client, which polls the tasks of all their services in a single request.
 */
const managers = new WeakMap<PoolContext['settings'], SwarmManagerClient>()

export const startSwarmProvider: StartProvider<FromSwarm> = (from, context, scope) =>
  followRegistry(createSwarmRegistry(from, context), context, scope)

export function createSwarmRegistry(from: FromSwarm, context: PoolContext): Required<Registry> {
  const manager = managers.get(context.settings) ?? new SwarmManagerClient(context.clock, context)
  managers.set(context.settings, manager)
  return {
    provider: 'swarm',
    list: `Swarm's service ${from.service}`,
    watch: signal => new ServiceWatch(manager, from, context, signal).watchEntries(),
    workload: createSwarmWorkload(manager, from.service),
  }
}

/** Polls the tasks of a service until a request to Swarm fails. */
class ServiceWatch {
  readonly #manager: SwarmManagerClient
  readonly #from: FromSwarm
  readonly #context: PoolContext
  readonly #signal: AbortSignal
  readonly #nodes = new Map<string, Node>()
  #ownIps: readonly string[] = []
  #refreshedAtMs = Number.NEGATIVE_INFINITY
  /** The entries from the last poll, by task ID. */
  #entries: ReadonlyMap<string, Entry> = new Map()

  constructor(manager: SwarmManagerClient, from: FromSwarm, context: PoolContext, signal: AbortSignal) {
    this.#manager = manager
    this.#from = from
    this.#context = context
    this.#signal = signal
  }

  async *watchEntries(): AsyncGenerator<Entries> {
    let service = await this.#readService()
    const { ID } = service
    // The first request fetches all of the service's tasks, whereas later polls leave out those that
    // Swarm no longer wants to run. Some of those tasks matter, because they are still stopping or are
    // on an unreachable node.
    let items = await this.#manager.listTasks({ service: [ID] }, this.#signal)
    let last: Entries | undefined
    try {
      for (;;) {
        const isDue = this.#context.clock.nowMs() - this.#refreshedAtMs >= REFRESH_MS
        if (isDue) this.#resetAddressCaches()
        const list = await this.#buildEntries(items)
        if (isDue || !isDeepStrictEqual(list, last)) {
          const isIdle = list.entries.every(({ state }) => state === 'draining')
          if (isIdle && last !== undefined) service = await this.#readService()
          last = list
          yield { ...list, isScaledToZero: isIdle && service.Spec.Mode.Replicated?.Replicas === 0 }
        }
        items = await this.#pollTasks(ID)
      }
    } catch (failure) {
      if (!(await this.#isServiceRemoved(failure))) throw failure
      // The service was removed. Drain and remove its servers right away, because Swarm will give their
      // addresses to other services.
      yield { entries: [...this.#entries.values()].map(markDraining), isScaledToZero: true }
      yield { entries: [], isScaledToZero: true }
    }
  }

  /**
   * Returns true if the failure means that the service was really removed. A manager that has lost its
   * data also reports the service as unknown, but it wouldn't know the nodes either, so this checks
   * that the nodes still exist.
   */
  async #isServiceRemoved(failure: unknown): Promise<boolean> {
    if (!hasStatus(failure, 404) && !(failure instanceof NoServiceError)) return false
    return (await this.#manager.readNodes([...this.#nodes.keys()], this.#signal)).length > 0
  }

  async #readService(): Promise<SwarmService> {
    return (await this.#manager.readService(this.#from.service, this.#signal)).service
  }

  #resetAddressCaches(): void {
    this.#refreshedAtMs = this.#context.clock.nowMs()
    this.#nodes.clear()
    this.#ownIps = listAllInterfaceIps()
  }

  /**
   * Polls the tasks whose desired state is `running`, plus any other tasks that had an entry in the
   * previous poll.
   */
  async #pollTasks(serviceId: string): Promise<unknown[]> {
    const wanted = await this.#manager.pollWantedTasks(serviceId, this.#signal)
    const wantedIds = new Set(wanted.map(getTaskId))
    const otherIds = [...this.#entries.keys()].filter(id => !wantedIds.has(id))
    return [...wanted, ...(await this.#manager.listTasks({ id: otherIds }, this.#signal))]
  }

  async #buildEntries(items: readonly unknown[]): Promise<Entries> {
    const tasks: Task[] = []
    const refused: string[] = []
    for (const item of items) {
      const { data, error } = Task.safeParse(item)
      if (data !== undefined) tasks.push(data)
      else
        refused.push(
          `task ${quoteLine(getTaskId(item))} has an invalid ${error.issues[0]?.path.join('.')}`,
        )
    }
    tasks.sort((a, b) => (a.ID < b.ID ? -1 : 1))
    await this.#refreshNodes(tasks.filter(({ Status }) => Status.State === 'running'))
    const { service, network } = this.#from
    const { port } = this.#context
    const found = toEntries(tasks, { service, network, port, nodes: this.#nodes, ownIps: this.#ownIps })
    const entries = new Map<string, Entry>()
    for (const [id, entry] of found)
      if (typeof entry === 'string') refused.push(entry)
      else entries.set(id, entry)
    // A task can exit between two polls without ever being seen as draining. List it once more, as
    // draining. Otherwise, `LostServers` might assume that Swarm lost its data, and keep the server.
    const exited = [...this.#entries].flatMap(([id, entry]) =>
      entries.has(id) ? [] : markDraining(entry),
    )
    this.#entries = entries
    const problem = quoteLine(tasks.find(task => shouldBeRunning(task) && task.Status.Err)?.Status.Err)
    const whyEmpty = problem && `Swarm cannot start a task: ${problem}`
    return { entries: [...entries.values(), ...exited], refused, ...(whyEmpty && { whyEmpty }) }
  }

  /**
   * Reads the Swarm nodes on which these tasks run. A node that was ready is skipped as long as Swarm
   * wants all its tasks to keep running. If the node had gone down, Swarm would have changed the
   * desired state of those tasks.
   */
  async #refreshNodes(tasks: readonly Task[]): Promise<void> {
    const isNodeKnownReady = (task: Task) =>
      shouldBeRunning(task) && this.#nodes.get(task.NodeID)?.Status.State === 'ready'
    const ids = [...new Set(tasks.filter(task => !isNodeKnownReady(task)).map(({ NodeID }) => NodeID))]
    const nodes = await this.#manager.readNodes(ids, this.#signal)
    for (const id of ids) this.#nodes.delete(id)
    for (const node of nodes) this.#nodes.set(node.ID, node)
  }
}

function markDraining(entry: Entry): Entry {
  return { ...entry, state: 'draining' }
}

function getTaskId(item: unknown): string {
  const id = (item as { ID?: unknown } | null)?.ID
  return typeof id === 'string' ? id : 'without an ID'
}
