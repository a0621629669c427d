/**
 * Registers services with a Consul agent. An entry belongs to the Consul agent at which it was
 * registered, so the registrar keeps using the same Consul address for as long as it works. After
 * switching to another address, the registrar deletes its entries at the other addresses.
 */
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import { type RemoteAddress, HttpClient, StatusError } from '../../../base/outbound/index.ts'
import {
  type CreateRegistrar,
  isInstanceIdOfNode,
  type RegisteredInstance,
  type Registrar,
  type RegistrarContext,
  RENEW_MS,
  TTL_MS,
} from '../registrar.ts'
import { readConsulConnection } from './connection.ts'

/**
 * The time limit for a response. It can be short because the Consul agent responds from memory, even if
 * Consul has no leader.
 */
const RESPONSE_TIMEOUT_MS = 3_000
/**
 * Consul deletes an entry that has been critical for this long, such as the entry of a dead host. One
 * minute is Consul's minimum.
 */
const DELETE_AFTER = '1m'
/**
 * The reason that Muster passes to Consul when it enables maintenance mode. It lets Muster tell its own
 * drains apart from maintenance that an operator started.
 */
const DRAIN_REASON = 'Muster drains it'
/**
 * The key in an entry's `Meta` that records the Consul address through which the entry was registered.
 * Two addresses may reach the same Consul agent, so without this value, cleaning up an old address
 * could delete the current entries.
 */
const VIA = 'muster-via'

const Service = z.object({
  Service: z.string(),
  Address: z.string(),
  Port: z.number(),
  Tags: z.array(z.string()).nullish(),
  Meta: z.record(z.string(), z.string()).nullish(),
  Weights: z.object({ Passing: z.number() }).optional(),
})
const Services = z.record(z.string(), Service.optional().catch(undefined))
const Checks = z.record(z.string(), z.object({ Status: z.string(), Notes: z.string().optional() }))

/**
 * Sends a request to one Consul agent.
 * @param path the part of the path after `/v1/agent/`
 */
type ConsulRequester = <T>(
  method: string,
  path: string,
  schema: z.ZodType<T>,
  more?: object,
) => Promise<T>

export const createConsulRegistrar: CreateRegistrar = (place, context) =>
  new ConsulRegistrar(place ?? context.service, context)

class ConsulRegistrar implements Registrar {
  readonly list: string
  readonly #service: string
  readonly #context: RegistrarContext
  /** The name of the Consul address at which the entries are registered now. */
  #current: string | undefined
  /** The Consul addresses at which this host's old entries have been deleted. */
  readonly #clean = new Set<string>()
  /** The Consul addresses at which this host's old entries are currently being deleted. */
  readonly #cleaning = new Map<string, AbortController>()
  #renewedAtMs = Number.NEGATIVE_INFINITY

  constructor(service: string, context: RegistrarContext) {
    this.list = `Consul's service ${service}`
    this.#service = service
    this.#context = context
  }

  async set(instances: readonly RegisteredInstance[], signal: AbortSignal): Promise<void> {
    const { endpoints } = await readConsulConnection(this.#context)
    const isCurrent = ({ name }: RemoteAddress) => Number(name === this.#current)
    const failures: unknown[] = []
    for (const endpoint of endpoints.toSorted((a, b) => isCurrent(b) - isCurrent(a))) {
      try {
        await this.#syncEntriesAt(endpoint, instances, signal)
        for (const other of endpoints) if (!isCurrent(other)) void this.#deleteOldEntriesAt(other)
        return
      } catch (failure) {
        signal.throwIfAborted()
        failures.push(this.#addTokenAdvice(failure))
      }
    }
    throw failures[0]
  }

  close(): void {
    for (const cleaning of this.#cleaning.values()) cleaning.abort()
  }

  /**
   * Makes the entries at one Consul address match `instances`, and then renews their TTL checks. The
   * changes come first, because a stopping service waits for them.
   */
  async #syncEntriesAt(
    endpoint: RemoteAddress,
    instances: readonly RegisteredInstance[],
    signal: AbortSignal,
  ) {
    this.#cleaning.get(endpoint.name)?.abort()
    this.#clean.delete(endpoint.name)
    const ask = this.#createRequester(endpoint, signal)
    const put = (path: string, id: string, more?: object) =>
      ask('PUT', `${path}/${encodeURIComponent(id)}`, z.unknown(), more)
    const found = await this.#readOwnEntries(ask)
    const checks = await ask('GET', 'checks', Checks)
    for (const instance of instances) {
      const { id, isDraining } = instance
      const body = this.#toConsulEntry(instance, endpoint)
      if (!isEntryUpToDate(found.get(id), body) || checks[`service:${id}`] === undefined)
        await ask('PUT', 'service/register', z.unknown(), { body })
      const maintenance = checks[`_service_maintenance:${id}`]
      if (isDraining ? maintenance === undefined : maintenance?.Notes === DRAIN_REASON)
        await put('service/maintenance', id, {
          query: { enable: `${isDraining}`, reason: DRAIN_REASON },
        })
      found.delete(id)
    }
    for (const id of found.keys()) await put('service/deregister', id)
    const nowMs = this.#context.clock.nowMs()
    const isDue = nowMs - this.#renewedAtMs >= RENEW_MS / 2 || this.#current !== endpoint.name
    for (const { id } of instances)
      if (isDue || checks[`service:${id}`]?.Status === 'critical')
        await put('check/pass', `service:${id}`)
    if (isDue) this.#renewedAtMs = nowMs
    this.#current = endpoint.name
  }

  /**
   * Deletes this host's entries at a Consul address that is no longer used. Runs in the background,
   * because the address may be dead. After a failure, the next `set` tries again.
   */
  async #deleteOldEntriesAt(endpoint: RemoteAddress): Promise<void> {
    const { name } = endpoint
    if (this.#clean.has(name) || this.#cleaning.has(name)) return
    const cleaning = new AbortController()
    this.#cleaning.set(name, cleaning)
    const ask = this.#createRequester(endpoint, cleaning.signal)
    try {
      for (const [id, { Meta }] of await this.#readOwnEntries(ask))
        if (Meta?.[VIA] !== this.#current)
          await ask('PUT', `service/deregister/${encodeURIComponent(id)}`, z.unknown())
      if (!cleaning.signal.aborted) this.#clean.add(name)
    } catch {
      // Ignore the failure, because Consul eventually deletes entries that aren't renewed.
    }
    this.#cleaning.delete(name)
  }

  async #readOwnEntries(ask: ConsulRequester): Promise<Map<string, z.output<typeof Service>>> {
    const own = Object.entries(await ask('GET', 'services', Services)).flatMap(([id, entry]) =>
      entry?.Service === this.#service && isInstanceIdOfNode(this.#context.node, id)
        ? [[id, entry] as const]
        : [],
    )
    return new Map(own)
  }

  #toConsulEntry(
    { id, ip, port, weight, tags, isDraining }: RegisteredInstance,
    { name }: RemoteAddress,
  ) {
    return {
      ID: id,
      Name: this.#service,
      Address: ip,
      Port: port,
      Tags: tags,
      Meta: { [VIA]: name },
      Weights: { Passing: weight, Warning: 1 },
      Check: {
        Name: "Muster's agent says that it is ready",
        Status: isDraining ? 'critical' : 'passing',
        TTL: `${TTL_MS}ms`,
        DeregisterCriticalServiceAfter: DELETE_AFTER,
      },
    }
  }

  #createRequester(endpoint: RemoteAddress, signal: AbortSignal): ConsulRequester {
    const connect = async () => ({
      ...(await readConsulConnection(this.#context)),
      endpoints: [endpoint],
    })
    const client = new HttpClient(this.#context.clock, connect)
    return async (method, path, schema, more) => {
      const request = {
        method,
        path: `/v1/agent/${path}`,
        timeoutMs: RESPONSE_TIMEOUT_MS,
        signal,
        ...more,
      }
      return (await client.requestJson(request, schema)).value
    }
  }

  #addTokenAdvice(failure: unknown): unknown {
    if (!(failure instanceof StatusError) || failure.status !== 403) return failure
    const right = `service "${this.#service}" { policy = "write" }`
    const advice = `it needs a token with ${right} (see providers.consul.token_file)`
    return new Error(`${failure.message}; ${advice}`, { cause: failure })
  }
}

function isEntryUpToDate(
  found: z.output<typeof Service> | undefined,
  wanted: Omit<z.output<typeof Service>, 'Service' | 'Tags'> & { readonly Tags: readonly string[] },
): boolean {
  const partsOf = ({ Address, Port, Meta, Weights }: typeof wanted | z.output<typeof Service>) => [
    Address,
    Port,
    Meta?.[VIA],
    Weights?.Passing,
  ]
  return (
    found !== undefined &&
    isDeepStrictEqual([partsOf(found), found.Tags ?? []], [partsOf(wanted), wanted.Tags])
  )
}
