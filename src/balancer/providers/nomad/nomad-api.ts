import type * as z from 'zod'
import { HttpClient, type HttpRequest, StatusError } from '../../../base/outbound/index.ts'
import { blockingQuery, type ListResponse } from '../drivers/blocking-query.ts'
import type { PoolContext } from '../provider.ts'
import { connectToNomad } from './connection.ts'

type AclCapability = 'read-job' | 'list-jobs' | 'scale-job'

/**
 * A client for one Nomad namespace. It never uses Nomad's `stale` mode, because a new Nomad server
 * responds to a stale request with an empty list.
 */
export class NomadApi {
  readonly namespace: string
  readonly #region: string | undefined
  readonly #client: HttpClient

  constructor(context: PoolContext, namespace: string | undefined) {
    this.namespace = namespace ?? context.env['NOMAD_NAMESPACE'] ?? 'default'
    this.#region = context.env['NOMAD_REGION']
    this.#client = new HttpClient(context.clock, () => connectToNomad(context))
  }

  /**
   * Sends a request to Nomad.
   * @param capability the ACL capability to mention in the error message if Nomad refuses the request
   * @throws an error with a message for the operator
   */
  async requestJson<T>(
    request: HttpRequest,
    schema: z.ZodType<T>,
    capability: AclCapability = 'read-job',
  ): Promise<T> {
    try {
      return (await this.#client.requestJson(this.#withNamespaceAndRegion(request), schema)).value
    } catch (failure) {
      throw this.#addTokenAdvice(failure, capability)
    }
  }

  /**
   * Yields a list immediately and after each change, using blocking queries.
   * @throws an error with a message for the operator
   */
  async *watchList(request: HttpRequest): AsyncGenerator<ListResponse> {
    try {
      yield* blockingQuery(this.#client, this.#withNamespaceAndRegion(request), 'x-nomad-index')
    } catch (failure) {
      throw this.#addTokenAdvice(failure, 'read-job')
    }
  }

  #withNamespaceAndRegion(request: HttpRequest): HttpRequest {
    if (this.namespace === '*')
      throw new Error(
        'NOMAD_NAMESPACE is *, but a pool needs a specific namespace; set namespace in the pool\'s "from" setting',
      )
    return { ...request, query: { ...request.query, namespace: this.namespace, region: this.#region } }
  }

  #addTokenAdvice(failure: unknown, capability: AclCapability): unknown {
    if (!(failure instanceof StatusError) || ![401, 403].includes(failure.status)) return failure
    const advice = `providers.nomad.token_file or NOMAD_TOKEN needs a valid token with ${capability} in namespace ${this.namespace}`
    return new Error(`${failure.message}; ${advice}`, { cause: failure })
  }
}

export function jobPath(job: string, suffix = ''): string {
  return `/v1/job/${encodeURIComponent(job)}${suffix}`
}
