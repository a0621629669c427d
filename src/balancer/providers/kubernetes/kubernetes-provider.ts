/** Implements the `kubernetes` provider, which reads a service's endpoints from its EndpointSlices. */
import * as z from 'zod'
import { type Clock, quoteLine, type Random } from '../../../base/tools/index.ts'
import type { ProviderSelection } from '../../pool/schema.ts'
import type { PoolContext, StartProvider } from '../provider.ts'
import type { Entries, Registry } from '../registry.ts'
import { followRegistry } from '../registry-provider.ts'
import { KubernetesApi } from './api.ts'
import { DeploymentWorkload } from './deployment.ts'
import { KubernetesService, Slice, toEntries, explainNoEndpoints } from './slices.ts'

type FromKubernetes = NonNullable<ProviderSelection['kubernetes']>

const SLICES_MAX = 10_000
/**
 * The range from which each watch's duration is picked at random, as in client-go. With a fixed
 * duration, all pools would renew their watches at once, which can delay a change by seconds.
 */
const WATCH_SECONDS = { min: 20, max: 30 }

const Event = z.discriminatedUnion('type', [
  z.object({ type: z.enum(['ADDED', 'MODIFIED', 'DELETED']), object: Slice }),
  z.object({
    type: z.literal('BOOKMARK'),
    object: z.object({ metadata: z.object({ resourceVersion: z.string() }) }),
  }),
  z.object({
    type: z.literal('ERROR'),
    object: z.object({ code: z.number(), message: z.string().optional() }),
  }),
])

export const startKubernetesProvider: StartProvider<FromKubernetes> = (from, context, scope) =>
  followRegistry(new KubernetesRegistry(from, context), context, scope)

class KubernetesRegistry implements Registry {
  readonly provider = 'kubernetes'
  readonly list: string
  readonly workload: DeploymentWorkload
  readonly #api: KubernetesApi
  readonly #clock: Clock
  readonly #random: Random
  readonly #name: string
  readonly #port: string | number | undefined

  constructor({ service, port, deployment }: FromKubernetes, context: PoolContext) {
    const [name = '', namespace] = service.split('/').reverse()
    this.list = `Kubernetes's service ${service}`
    this.#api = new KubernetesApi(context.clock, context, namespace)
    this.#clock = context.clock
    this.#random = context.random
    this.#name = name
    this.#port = port
    this.workload = new DeploymentWorkload(this.#api, { service: name, deployment }, context.clock)
  }

  /**
   * Yields the service's endpoints after each change to its EndpointSlices.
   *
   * The Service object is not watched. It is read at the start of each watch, and whenever the slices
   * change their ports or are empty. This read also detects an API server that can no longer reach its
   * etcd database, which a watch wouldn't show because it would just stay silent.
   */
  async *watch(signal: AbortSignal): AsyncGenerator<Entries> {
    let service: KubernetesService | undefined
    let lastShape = ''
    for await (const { slices, isNewWatch } of this.#followSlices(signal)) {
      const shape = fingerprintSlices(slices)
      if (isNewWatch || shape !== lastShape || service === undefined)
        service = (await this.#api.get('services', this.#name, KubernetesService, signal))?.spec
      lastShape = shape
      yield await this.#buildEntries(service, slices, signal)
    }
  }

  /**
   * Lists the EndpointSlices, watches them, and yields the full set after each change. The generator
   * finishes when the last `resourceVersion` may no longer be valid, so that the next call lists all
   * slices again.
   */
  async *#followSlices(signal: AbortSignal) {
    const labelSelector = `kubernetes.io/service-name=${this.#name}`
    const listed = await this.#api.list('endpointslices', { labelSelector }, Slice, signal)
    const slices = new Map(listed.items.splice(0).map(slice => [slice.metadata.name, slice]))
    for (let resourceVersion = listed.version; ;) {
      yield { slices: [...slices.values()], isNewWatch: true }
      const timeoutSeconds =
        WATCH_SECONDS.min + this.#random.below(WATCH_SECONDS.max - WATCH_SECONDS.min + 1)
      const beganMs = this.#clock.nowMs()
      const query = { labelSelector, resourceVersion, timeoutSeconds }
      let hasAnswered = false
      for await (const events of this.#api.watch('endpointslices', query, Event, signal)) {
        for (const event of events) {
          if (event.type === 'ERROR') return this.#handleErrorEvent(event.object)
          hasAnswered = true
          resourceVersion = event.object.metadata.resourceVersion
          if (event.type === 'DELETED') slices.delete(event.object.metadata.name)
          else if (event.type !== 'BOOKMARK') slices.set(event.object.metadata.name, event.object)
        }
        if (slices.size > SLICES_MAX) throw new Error(`it has more than ${SLICES_MAX} slices`)
        if (events.some(({ type }) => type !== 'BOOKMARK'))
          yield { slices: [...slices.values()], isNewWatch: false }
      }
      // List all slices again if the watch closed early or sent nothing, because both can mean that the
      // API server lost its data. After such a loss, the API server closes the open watches. A new
      // watch then gets no events, not even a bookmark, because its `resourceVersion` is higher than
      // any that the API server knows.
      if (!hasAnswered || this.#clock.nowMs() - beganMs < 0.9 * timeoutSeconds * 1_000) return
    }
  }

  /**
   * Throws for a watch's error event, unless its code is 410. A 410 only means that the
   * `resourceVersion` is too old, which is not a failure.
   */
  #handleErrorEvent({ code, message }: { code: number; message?: string | undefined }): void {
    if (code === 410) return
    this.#api.useNextAddress()
    throw new Error(`the API server ended the watch with ${code}: ${quoteLine(message) ?? 'no reason'}`)
  }

  async #buildEntries(
    service: KubernetesService | undefined,
    slices: readonly Slice[],
    signal: AbortSignal,
  ): Promise<Entries> {
    if (service === undefined)
      return { entries: [], whyEmpty: `namespace ${await this.#api.namespace()} has no such service` }
    if (service.type === 'ExternalName')
      return {
        entries: [],
        whyEmpty: 'it is an ExternalName service, which has no endpoints; use from.dns',
      }
    const found = toEntries(service, slices, this.#port)
    if (found.entries.length > 0) return found
    // Read the deployment to find out whether the service was scaled to zero on purpose. Ignore errors,
    // because the agent only needs permission to read deployments if the pool has a `scale` setting.
    // Without that permission, a service that was scaled to zero gets the same warning as any other
    // empty service.
    const deployment = await this.workload.read(signal).catch(() => undefined)
    return {
      ...found,
      whyEmpty: explainNoEndpoints(service),
      isScaledToZero: deployment?.spec.replicas === 0,
    }
  }
}

/**
 * Returns a fingerprint of the slices. It changes when the service may have changed its ports, its IP
 * families or its selector.
 */
function fingerprintSlices(slices: readonly Slice[]): string {
  const used = slices.filter(({ endpoints }) => endpoints.length > 0)
  const shapes = new Set(used.map(({ addressType, ports }) => JSON.stringify([addressType, ports])))
  return used.length === 0
    ? slices.map(({ metadata }) => metadata.resourceVersion).join()
    : [...shapes].sort().join()
}
