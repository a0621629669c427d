/** Finds and scales the Kubernetes deployment that runs the pods of a service. */
import * as z from 'zod'
import { type Clock, joinNames } from '../../../base/tools/index.ts'
import type { Workload, WorkloadState } from '../workload.ts'
import type { KubernetesApi } from './api.ts'
import { KubernetesService } from './slices.ts'

/**
 * How often the search for a service's deployment is repeated. The result is cached in between, because
 * the list of all deployments can be several megabytes.
 */
const SEARCH_EVERY_MS = 30_000
const SETTING = 'from.kubernetes.deployment'

/** An object's metadata. The name is restricted to safe characters, because it appears in messages. */
const metadata = z.object({ name: z.string().regex(/^[\w.-]{1,253}$/) })

const Deployment = z.object({
  metadata,
  spec: z.object({
    replicas: z.int().min(0),
    paused: z.boolean().optional(),
    template: z.object({
      metadata: z.object({ labels: z.record(z.string(), z.string()).default({}) }),
    }),
  }),
  status: z.object({
    replicas: z.number().default(0),
    updatedReplicas: z.number().default(0),
    conditions: z.array(z.object({ reason: z.string().optional() })).default([]),
  }),
})
type Deployment = z.output<typeof Deployment>

const Autoscaler = z.object({
  metadata,
  spec: z.object({ scaleTargetRef: z.object({ kind: z.string(), name: z.string() }) }),
})

interface Names {
  readonly service: string
  /** The name of the deployment. Default: the deployment whose pods the service selects. */
  readonly deployment?: string | undefined
}

export class DeploymentWorkload implements Workload {
  readonly #api: KubernetesApi
  readonly #names: Names
  readonly #clock: Clock
  #lastSearch: { readonly name: string; readonly selector: string; readonly atMs: number } | undefined

  constructor(api: KubernetesApi, names: Names, clock: Clock) {
    this.#api = api
    this.#names = names
    this.#clock = clock
  }

  /**
   * Reads the deployment's replicas, rollout and autoscaler. This fails if the agent isn't allowed to
   * list HorizontalPodAutoscalers, because Muster and an autoscaler that it can't see could otherwise
   * both scale the deployment.
   */
  async observe(signal: AbortSignal): Promise<WorkloadState> {
    const deployment = await this.read(signal)
    const { name } = deployment.metadata
    const { items } = await this.#api.list('horizontalpodautoscalers', {}, Autoscaler, signal)
    const other = items.find(
      ({ spec: { scaleTargetRef: target } }) => target.kind === 'Deployment' && target.name === name,
    )
    return {
      name: `deployment ${await this.#api.namespace()}/${name}`,
      replicas: deployment.spec.replicas,
      autoscaler: other && `HorizontalPodAutoscaler ${other.metadata.name}`,
      deployment: describeRollout(deployment),
    }
  }

  async scaleTo(replicas: number, signal: AbortSignal): Promise<void> {
    const name =
      this.#names.deployment ?? this.#lastSearch?.name ?? (await this.#findDeploymentName(signal))
    await this.#api.scale(name, replicas, signal)
  }

  async read(signal: AbortSignal): Promise<Deployment> {
    const name = this.#names.deployment ?? (await this.#findDeploymentName(signal))
    const deployment = await this.#api.get('deployments', name, Deployment, signal)
    if (deployment !== undefined) return deployment
    this.#lastSearch = undefined
    throw new Error(`namespace ${await this.#api.namespace()} has no deployment ${name}`)
  }

  /**
   * Finds the name of the deployment whose pods the service selects. Reads the service's selector each
   * time, because a blue-green switch changes it.
   */
  async #findDeploymentName(signal: AbortSignal): Promise<string> {
    const { service: serviceName } = this.#names
    const service = await this.#api.get('services', serviceName, KubernetesService, signal)
    if (service === undefined)
      throw new Error(`namespace ${await this.#api.namespace()} has no service ${serviceName}`)
    const wanted = Object.entries(service.spec.selector ?? {})
    if (wanted.length === 0) throw new Error(`service ${serviceName} has no selector; set ${SETTING}`)
    const selector = JSON.stringify(wanted)
    const nowMs = this.#clock.nowMs()
    if (this.#lastSearch?.selector === selector && nowMs - this.#lastSearch.atMs < SEARCH_EVERY_MS)
      return this.#lastSearch.name
    this.#lastSearch = undefined
    const { items } = await this.#api.list('deployments', {}, Deployment, signal)
    const names = items
      .filter(({ spec }) =>
        wanted.every(([key, value]) => spec.template.metadata.labels[key] === value),
      )
      .map(deployment => deployment.metadata.name)
    const [name] = names
    if (name === undefined)
      throw new Error(
        `service ${serviceName} does not select the pods of any deployment; other kinds of workload need scale.command`,
      )
    if (names.length > 1)
      throw new Error(
        `service ${serviceName} selects the deployments ${joinNames(names)}; choose one with ${SETTING}`,
      )
    this.#lastSearch = { name, selector, atMs: nowMs }
    return name
  }
}

/**
 * Describes the rollout in progress, if there is one. A rollout is in progress while pods of an older
 * version exist. A failed rollout is ignored, because it never ends.
 */
function describeRollout({ spec, status }: Deployment): string | undefined {
  const hasFailed = status.conditions.some(({ reason }) => reason === 'ProgressDeadlineExceeded')
  if (status.updatedReplicas >= status.replicas || hasFailed) return undefined
  return spec.paused === true ? 'a paused rollout' : 'a rollout'
}
