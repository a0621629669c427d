/**
 * Sends requests to the Kubernetes API server, within one namespace. If a request is forbidden, the
 * error names the missing permission.
 */
import * as z from 'zod'
import { type Clock, messageOf } from '../../../base/tools/index.ts'
import { HttpClient, type HttpRequest, StatusError } from '../../../base/outbound/index.ts'
import type { RegistryAccess } from '../provider.ts'
import { connectToKubernetes } from './connection.ts'

const GROUPS = {
  services: '/api/v1',
  endpointslices: '/apis/discovery.k8s.io/v1',
  deployments: '/apis/apps/v1',
  horizontalpodautoscalers: '/apis/autoscaling/v1',
}

type Resource = keyof typeof GROUPS
type Query = NonNullable<HttpRequest['query']>

export class KubernetesApi {
  readonly #client: HttpClient
  readonly #access: RegistryAccess
  readonly #namespace: string | undefined

  /** @param namespace defaults to the namespace of the kubeconfig's context, or of the agent's pod */
  constructor(clock: Clock, access: RegistryAccess, namespace: string | undefined) {
    this.#client = new HttpClient(clock, () => connectToKubernetes(access))
    this.#access = access
    this.#namespace = namespace
  }

  async namespace(): Promise<string> {
    return this.#namespace ?? (await connectToKubernetes(this.#access)).namespace
  }

  /**
   * Fetches one object by name.
   * @returns undefined if the object does not exist
   */
  async get<T>(resource: Resource, name: string, schema: z.ZodType<T>, signal: AbortSignal) {
    const path = await this.#buildPath(resource, name)
    try {
      return (await this.#client.requestJson({ path, signal }, schema)).value
    } catch (failure) {
      // Look for Kubernetes' own `NotFound` reason, so that a 404 from some other web server isn't
      // mistaken for a missing object.
      if (failure instanceof StatusError && failure.findInBody(/"reason": ?"NotFound"/))
        return undefined
      throw await this.#addAdviceToError(failure, `get ${resource}`)
    }
  }

  async list<T>(resource: Resource, query: Query, item: z.ZodType<T>, signal: AbortSignal) {
    const path = await this.#buildPath(resource)
    const List = z.object({
      metadata: z.object({ resourceVersion: z.string() }),
      items: z.array(item).nullable(),
    })
    try {
      const { value } = await this.#client.requestJson({ path, query, signal }, List)
      return { items: value.items ?? [], version: value.metadata.resourceVersion }
    } catch (failure) {
      throw await this.#addAdviceToError(failure, `list ${resource}`)
    }
  }

  /**
   * Watches a resource, and yields its events in batches as they arrive. The API server closes the
   * watch after `timeoutSeconds`.
   */
  async *watch<T>(
    resource: Resource,
    given: Query & { readonly timeoutSeconds: number },
    event: z.ZodType<T>,
    signal: AbortSignal,
  ) {
    const path = await this.#buildPath(resource)
    const query = { ...given, watch: 1, allowWatchBookmarks: 'true' }
    try {
      yield* this.#client.watch({ path, query, timeoutMs: given.timeoutSeconds * 1_500, signal }, event)
    } catch (failure) {
      throw await this.#addAdviceToError(failure, `watch ${resource}`)
    }
  }

  async scale(deployment: string, replicas: number, signal: AbortSignal): Promise<void> {
    const path = `${await this.#buildPath('deployments', deployment)}/scale`
    const headers = { 'content-type': 'application/merge-patch+json' }
    const request = { method: 'PATCH', path, headers, body: { spec: { replicas } }, signal }
    try {
      await this.#client.requestJson(request, z.object({ kind: z.literal('Scale') }))
    } catch (failure) {
      throw await this.#addAdviceToError(failure, 'patch deployments/scale')
    }
  }

  useNextAddress(): void {
    this.#client.useNextAddress()
  }

  async #buildPath(resource: Resource, ...name: string[]): Promise<string> {
    const parts = ['namespaces', await this.namespace(), resource, ...name]
    return `${GROUPS[resource]}/${parts.map(encodeURIComponent).join('/')}`
  }

  async #addAdviceToError(cause: unknown, permission: string): Promise<unknown> {
    const { env } = this.#access
    if (!(cause instanceof StatusError)) {
      const hasProxy = (env['HTTPS_PROXY'] ?? env['https_proxy']) !== undefined
      return hasProxy ? new Error(`${messageOf(cause)} (HTTPS_PROXY is not used)`, { cause }) : cause
    }
    if (cause.status === 401)
      return new Error(`${cause.message}; the token or certificate is missing, wrong or expired`, {
        cause,
      })
    // A 403 can also come from an admission rule or a quota. In that case, keep the original error,
    // because its message is more useful.
    const user = cause.findInBody(/User \\"([\w:@.-]{1,253})\\" cannot /)
    if (cause.status !== 403 || user === undefined) return cause
    return new Error(
      `${user} needs permission to ${permission} in namespace ${await this.namespace()}`,
      {
        cause,
      },
    )
  }
}
