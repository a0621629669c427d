/**
 * Implements the `nomad` provider, which lists the services that jobs register with
 * `provider = "nomad"`.
 */
import * as z from 'zod'
import type { ProviderSelection } from '../../pool/schema.ts'
import {
  asDraining,
  hasTags,
  parseInstances,
  planRemovalSteps,
  findRemovedInstances,
} from '../instances.ts'
import type { PoolContext, StartProvider } from '../provider.ts'
import type { Entries, Registry } from '../registry.ts'
import { followRegistry } from '../registry-provider.ts'
import { jobPath, NomadApi } from './nomad-api.ts'
import { NomadWorkload } from './nomad-workload.ts'

type FromNomad = NonNullable<ProviderSelection['nomad']>

/**
 * The time limit for asking Nomad why allocations disappeared. The new server list waits for the
 * response, so the limit is shorter than a typical `shutdown_delay`, which is how long Nomad keeps a
 * task running after deregistering it.
 */
const LOOKUP_MS_MAX = 1_500
const JOBS_MAX = 16

/**
 * One entry in Nomad's list of a service's instances. An entry has no health status, and Nomad lists a
 * task before it starts listening, so only the load balancer's probe and health checks decide whether
 * the task gets traffic.
 */
const Registration = z
  .object({
    ID: z.string(),
    JobID: z.string(),
    AllocID: z.string(),
    Datacenter: z.string(),
    Address: z.string(),
    Port: z.number(),
    Tags: z.array(z.string()).nullish(),
  })
  .transform(given => ({
    id: given.ID,
    name: `${given.JobID}-${given.AllocID.slice(0, 8)}`,
    host: given.Address,
    port: given.Port || undefined,
    state: 'ready' as const,
    tags: given.Tags ?? [],
    job: given.JobID,
    allocation: given.AllocID,
    datacenter: given.Datacenter,
  }))
type Registration = z.output<typeof Registration>

const Allocations = z.array(
  z.object({ ID: z.string(), DesiredStatus: z.string(), ClientStatus: z.string() }),
)

export const startNomadProvider: StartProvider<FromNomad> = (from, context, scope) =>
  followRegistry(new NomadRegistry(from, context), context, scope)

class NomadRegistry implements Registry {
  readonly provider = 'nomad'
  readonly list: string
  readonly workload: NomadWorkload
  readonly #from: FromNomad
  readonly #api: NomadApi
  /** The instances in the previous list. */
  #listed: readonly Registration[] = []

  constructor(from: FromNomad, context: PoolContext) {
    this.list = `Nomad's service ${from.service}`
    this.#from = from
    this.#api = new NomadApi(context, from.namespace)
    const keys = { job: 'from.nomad.job', group: 'from.nomad.group' }
    this.workload = new NomadWorkload(this.#api, { ...from, keys }, context.clock)
  }

  async *watch(signal: AbortSignal): AsyncGenerator<Entries> {
    const { service, tags, datacenter } = this.#from
    const path = `/v1/service/${encodeURIComponent(service)}`
    for await (const { items } of this.#api.watchList({ path, signal })) {
      const { all, refused } = parseInstances(items, Registration)
      const entries = all.filter(
        instance =>
          hasTags(instance, tags) && (datacenter ?? instance.datacenter) === instance.datacenter,
      )
      const draining = [
        ...asDraining(
          await this.#findStoppedInstances(findRemovedInstances(this.#listed, all), signal),
          'says that its allocation is stopping',
        ),
        ...asDraining(
          findRemovedInstances(
            findRemovedInstances(this.#listed, entries),
            findRemovedInstances(this.#listed, all),
          ),
          'no longer lists it with the required tag',
        ),
      ]
      this.#listed = entries
      this.workload.recordJobs(entries.map(({ job }) => job))
      const isScaledToZero = items.length === 0 && (await this.workload.isScaledToZero(signal))
      const whyEmpty =
        all.length > 0
          ? 'no instance matches the tags and datacenter in from.nomad'
          : `no running job in namespace ${this.#api.namespace} registers it with provider = "nomad"`
      yield* planRemovalSteps({ entries, refused, whyEmpty, isScaledToZero }, draining)
    }
  }

  /**
   * Returns the instances in `gone` whose allocations Nomad is stopping on purpose. The other instances
   * may still be running, because their node may just be unreachable, or Nomad may have lost its data.
   */
  async #findStoppedInstances(
    gone: readonly Registration[],
    signal: AbortSignal,
  ): Promise<Registration[]> {
    const jobs = [...new Set(gone.map(({ job }) => job))].slice(0, JOBS_MAX)
    const request = { query: { all: 'true' }, timeoutMs: LOOKUP_MS_MAX, signal }
    const responses = await Promise.all(
      jobs.map(job =>
        this.#api
          .requestJson({ ...request, path: jobPath(job, '/allocations') }, Allocations)
          .catch(() => []),
      ),
    )
    const stopped = new Set(
      responses
        .flat()
        .filter(isStopped)
        .map(({ ID }) => ID),
    )
    return gone.filter(({ allocation }) => stopped.has(allocation))
  }
}

/**
 * Returns true if an allocation has exited or is being stopped on purpose. Returns false if its node is
 * lost: Nomad marks such allocations to be stopped too, but they may still be running.
 */
function isStopped({ DesiredStatus, ClientStatus }: z.output<typeof Allocations>[number]): boolean {
  if (ClientStatus === 'lost' || ClientStatus === 'unknown') return false
  return DesiredStatus !== 'run' || ClientStatus === 'complete' || ClientStatus === 'failed'
}
