/** Sends requests to Swarm's manager nodes. */
import * as z from 'zod'
import { type Clock, sleep, withTimeout } from '../../../base/tools/index.ts'
import { HttpClient, type HttpRequest, StatusError } from '../../../base/outbound/index.ts'
import type { RegistryAccess } from '../provider.ts'
import { Node, SwarmService } from './responses.ts'
import { connectToSwarm, readApiVersionPrefix } from './connection.ts'

/**
 * The interval at which tasks are polled, because Swarm sends no events for the tasks of other nodes. A
 * task on an overlay network gets SIGTERM 2 seconds after Swarm decides to stop it. Polling this often
 * leaves most of that time for open requests to finish.
 */
const ROUND_MS = 500
/**
 * The longest wait for the result of a poll. It is only a safeguard, because the HTTP client times out
 * much earlier.
 */
const ROUND_MS_MAX = 120_000

/** A list whose items are validated later, one by one. */
const Items = z
  .array(z.unknown())
  .nullable()
  .transform(items => items ?? [])

/** Thrown if Swarm has no service with the requested name. */
export class NoServiceError extends Error {}

/**
 * A client for Swarm's manager nodes. Every error message can be embedded in a sentence for the
 * operator.
 */
export class SwarmManagerClient {
  readonly #clock: Clock
  readonly #env: RegistryAccess['env']
  readonly #client: HttpClient
  /**
   * The next polling round, which is a single request for the tasks of several services. More services
   * can join the round until its request is sent, at which point this field is cleared.
   */
  #round: PollingRound | undefined

  constructor(clock: Clock, access: RegistryAccess) {
    this.#clock = clock
    this.#env = access.env
    this.#client = new HttpClient(clock, () => connectToSwarm(access))
  }

  /**
   * Reads a service. The request uses the Docker daemon's own API version, because an older version
   * would omit fields of `Spec`.
   * @returns the parsed service, and the raw body of the response
   * @throws NoServiceError if the service doesn't exist
   */
  async readService(name: string, signal: AbortSignal) {
    const missing = () =>
      new NoServiceError(
        `Swarm has no service named ${name}; in a stack, service names have the form <stack>_<service>`,
      )
    const path = `/services/${encodeURIComponent(name)}`
    const { value: service, text } = await this.#requestJson({ path, signal }, SwarmService).catch(
      (failure: unknown) => {
        throw hasStatus(failure, 404) ? missing() : failure
      },
    )
    // If no service has this name, Swarm may return a service whose ID begins with it, so compare the
    // names. Swarm's names are case-insensitive.
    if (service.Spec.Name.toLowerCase() !== name.toLowerCase()) throw missing()
    return { service, text }
  }

  /**
   * Updates a service, and keeps its credentials for the image registry.
   * @param spec the whole `Spec`, as JSON
   */
  async updateService({ ID, Version }: SwarmService, spec: string, signal: AbortSignal): Promise<void> {
    const query = { version: Version.Index, registryAuthFrom: 'spec' }
    const body = Buffer.from(spec)
    await this.#requestJson(
      { method: 'POST', path: `/services/${ID}/update`, query, body, signal },
      z.unknown(),
    )
  }

  /** Reads Swarm nodes by ID. Nodes that are unknown or cannot be parsed are left out. */
  async readNodes(ids: readonly string[], signal: AbortSignal): Promise<Node[]> {
    const items = await this.#list('nodes', { id: ids }, signal)
    return items.flatMap(item => Node.safeParse(item).data ?? [])
  }

  listTasks(filters: Filters, signal: AbortSignal): Promise<unknown[]> {
    return this.#list('tasks', filters, signal)
  }

  /**
   * Waits for the next polling round, and returns the service's tasks whose desired state is `running`.
   * A round is a single request for all services. The request leaves out old tasks to keep the response
   * small, because Swarm keeps four old tasks for each replica.
   */
  async pollWantedTasks(serviceId: string, signal: AbortSignal): Promise<unknown[]> {
    this.#round ??= this.#startPollingRound(signal)
    const round = this.#round
    round.serviceIds.add(serviceId)
    const timeoutError = () => new Error('no manager answered')
    const limits = { clock: this.#clock, timeoutMs: ROUND_MS_MAX, signal, timeoutError }
    try {
      return (await withTimeout(round.tasks, limits)).get(serviceId) ?? []
    } catch (failure) {
      // A polling round is one request that several pools share. It fails for all of them if the pool
      // that started it was stopped, or if one of their services no longer exists. In those cases, send
      // a separate request for this service.
      if (!round.signal.aborted && !hasStatus(failure, 404)) throw failure
      return await this.#listWantedTasks([serviceId], signal)
    }
  }

  #startPollingRound(signal: AbortSignal): PollingRound {
    const serviceIds = new Set<string>()
    const tasks = sleep(this.#clock, ROUND_MS, signal)
      .finally(() => {
        this.#round = undefined
      })
      .then(() => this.#listWantedTasks([...serviceIds], signal))
      .then(all => Map.groupBy(all, task => (task as { ServiceID?: unknown } | null)?.ServiceID))
    return { serviceIds, signal, tasks }
  }

  #listWantedTasks(serviceIds: readonly string[], signal: AbortSignal): Promise<unknown[]> {
    return this.listTasks({ service: serviceIds, 'desired-state': ['running'] }, signal)
  }

  async #list(kind: 'nodes' | 'tasks', filters: Filters, signal: AbortSignal): Promise<unknown[]> {
    const given = Object.entries(filters)
    // Swarm would treat an empty filter as no filter.
    if (given.some(([, values]) => values.length === 0)) return []
    const sets = given.map(([key, values]) => [key, Object.fromEntries(values.map(id => [id, true]))])
    const query = { filters: JSON.stringify(Object.fromEntries(sets)) }
    const path = `${readApiVersionPrefix(this.#env)}/${kind}`
    return (await this.#requestJson({ path, query, signal }, Items)).value
  }

  async #requestJson<T>(request: HttpRequest, schema: z.ZodType<T>) {
    try {
      return await this.#client.requestJson(request, schema)
    } catch (failure) {
      const help = failure instanceof StatusError ? findAdvice(failure, request) : undefined
      if (help === undefined) throw failure
      throw new Error(`${(failure as Error).message}; ${help}`, { cause: failure })
    }
  }
}

type Filters = Readonly<Record<string, readonly string[]>>

interface PollingRound {
  readonly serviceIds: Set<string>
  /** The abort signal of the pool that started this round of polling. */
  readonly signal: AbortSignal
  /** The tasks, by the ID of their service. */
  readonly tasks: Promise<ReadonlyMap<unknown, unknown[]>>
}

export function hasStatus(failure: unknown, status: number): boolean {
  return failure instanceof StatusError && failure.status === status
}

function findAdvice(failure: StatusError, { method = 'GET', path }: HttpRequest) {
  const { status } = failure
  if (status === 401 || status === 403)
    return `Muster needs permission to ${method} /${/services|tasks|nodes/.exec(path)?.[0]}`
  if (status === 503 && failure.findInBody(/not a swarm manager/))
    return 'set providers.swarm.address to the addresses of the manager nodes'
  if (status === 400 && failure.findInBody(/client version/)) return 'unset DOCKER_API_VERSION'
  if (status === 400 && failure.findInBody(/HTTPS server/))
    return 'set DOCKER_TLS_VERIFY, or providers.swarm.ca_file'
  return undefined
}
