import * as z from 'zod'
import { type Clock, joinNames, quoteLine } from '../../../base/tools/index.ts'
import { StatusError } from '../../../base/outbound/index.ts'
import { hasTags } from '../instances.ts'
import type { Workload, WorkloadState } from '../workload.ts'
import { jobPath, type NomadApi } from './nomad-api.ts'

/** The maximum number of jobs to read when searching for the job that defines the service. */
const SEARCHED_JOBS_MAX = 50
/** The minimum time between two searches for the Nomad job that runs the service. */
const SEARCH_PAUSE_MS = 30_000
/**
 * The time limit for asking Nomad whether a service was scaled to zero on purpose. An empty server list
 * is delayed by up to this time.
 */
const LOOKUP_MS_MAX = 1_500
const ENDED_DEPLOYMENTS = ['successful', 'failed', 'cancelled']

const arrayOrEmpty = <T extends z.ZodType>(item: T) =>
  z
    .array(item)
    .nullish()
    .transform(items => items ?? [])

const Services = arrayOrEmpty(z.object({ Name: z.string(), Tags: arrayOrEmpty(z.string()) }))

const Group = z.object({
  Name: z.string(),
  Count: z.int().min(0),
  Services,
  Tasks: arrayOrEmpty(z.object({ Services })),
  Scaling: z
    .object({
      Enabled: z.boolean(),
      Min: z.number(),
      Max: z.number(),
      Policy: z.record(z.string(), z.unknown()).nullish(),
    })
    .nullish(),
})
type Group = z.output<typeof Group>

const Job = z.object({
  ID: z.string(),
  Type: z.string(),
  Stop: z.boolean(),
  CreateIndex: z.number(),
  TaskGroups: arrayOrEmpty(Group),
})
type Job = z.output<typeof Job>

const Jobs = arrayOrEmpty(
  z.object({
    ID: z.string(),
    Type: z.string(),
    Stop: z.boolean(),
    JobSummary: z
      .object({ Summary: z.record(z.string(), z.object({ Running: z.number() })) })
      .nullish(),
  }),
)

const Deployment = z
  .object({ ID: z.string(), Status: z.string(), JobCreateIndex: z.number() })
  .nullish()

export interface WorkloadSelector {
  readonly service: string
  readonly tags?: readonly string[] | undefined
  readonly job?: string | undefined
  readonly group?: string | undefined
  /** The names of the settings that select the job and the group, for use in error messages. */
  readonly keys: { readonly job: string; readonly group: string }
}

/** Observes and scales the Nomad task group that runs a service. */
export class NomadWorkload implements Workload {
  readonly #api: NomadApi
  readonly #selector: WorkloadSelector
  readonly #clock: Clock
  /**
   * The IDs of the jobs that last ran instances of the service. They are remembered while the service
   * has no instances.
   */
  #jobs: readonly string[] = []
  /** True if the group's count was 0 when it was last read. */
  #wasScaledToZero = false
  #nextSearchMs = Number.NEGATIVE_INFINITY

  constructor(api: NomadApi, selector: WorkloadSelector, clock: Clock) {
    this.#api = api
    this.#selector = selector
    this.#clock = clock
  }

  /**
   * Records which jobs run the service.
   * @param jobs the job ID of each instance in a new list
   */
  recordJobs(jobs: readonly string[]): void {
    // Keep remembering a job that was scaled to 0, even though it has no instances. Otherwise, another
    // job that registers the same service name would be scaled in its place.
    const scaledToZero = this.#wasScaledToZero ? this.#jobs : []
    if (jobs.length > 0) this.#jobs = [...new Set([...scaledToZero, ...jobs])].sort()
  }

  async observe(signal: AbortSignal): Promise<WorkloadState> {
    const { job, group } = await this.#readJobAndGroup(signal)
    const last = await this.#api.requestJson(
      { path: jobPath(job.ID, '/deployment'), signal },
      Deployment,
    )
    // Nomad refuses to change the count while a deployment is in progress. Raising the count also
    // starts a deployment.
    const isDeploying =
      last?.JobCreateIndex === job.CreateIndex && !ENDED_DEPLOYMENTS.includes(last.Status)
    // A `scaling` block without a policy only sets limits, so it doesn't count as another autoscaler.
    const hasPolicy = group.Scaling?.Enabled && Object.keys(group.Scaling.Policy ?? {}).length > 0
    return {
      name: `group ${group.Name} of Nomad job ${job.ID}`,
      replicas: group.Count,
      autoscaler: hasPolicy ? 'the policy in its "scaling" block' : undefined,
      deployment: isDeploying ? `deployment ${last.ID.slice(0, 8)}` : undefined,
    }
  }

  /**
   * Sets the task group's count.
   * @throws if the request fails, or if `replicas` is outside the limits in the group's `scaling`
   *   block. In the latter case, the count is first set to the nearest limit.
   */
  async scaleTo(replicas: number, signal: AbortSignal): Promise<void> {
    const { job, group } = await this.#readJobAndGroup(signal)
    const { Min = 0, Max = replicas } = group.Scaling ?? {}
    const Count = Math.max(Min, Math.min(Max, replicas))
    const body = { Count, Target: { Group: group.Name }, Message: 'set by Muster' }
    const request = { method: 'POST', path: jobPath(job.ID, '/scale'), body, signal }
    // Skip the request if the count is already right, because every scale request creates a new version
    // of the job.
    if (Count !== group.Count)
      await this.#api.requestJson(request, z.unknown(), 'scale-job').catch((failure: unknown) => {
        // Ignore a refusal that is caused by an active deployment, because the next `observe` reports
        // that deployment.
        if (!(failure instanceof StatusError && failure.findInBody(/active deployment/))) throw failure
      })
    if (Count !== replicas)
      throw new Error(
        `the "scaling" block of the Nomad job allows only ${Min} to ${Max} replicas; set the pool's scale.min and scale.max to match`,
      )
  }

  /**
   * Returns true if the task group's count is 0. If Nomad fails or doesn't respond in time, it returns
   * false instead of throwing.
   */
  async isScaledToZero(signal: AbortSignal): Promise<boolean> {
    const found = await this.#readJobAndGroup(signal, LOOKUP_MS_MAX).catch(() => undefined)
    return found?.group.Count === 0
  }

  async #readJobAndGroup(signal: AbortSignal, timeoutMs?: number): Promise<{ job: Job; group: Group }> {
    const { service, keys } = this.#selector
    const read = (id: string) =>
      this.#api.requestJson({ path: jobPath(id), signal, ...(timeoutMs && { timeoutMs }) }, Job)
    if (this.#selector.job === undefined && this.#jobs.length === 0)
      await this.#searchForJob(read, signal)
    const ids = this.#selector.job === undefined ? this.#jobs : [this.#selector.job]
    const [id] = ids
    if (id === undefined)
      throw new Error(
        `no job in namespace ${this.#api.namespace} has the service ${service}; set ${keys.job} to the job's name`,
      )
    if (ids.length > 1)
      throw new Error(
        `the jobs ${formatQuotedNames(ids)} all register the service ${service}; choose one with ${keys.job}`,
      )
    // Clear the flag before reading the job, because the code below throws if the job was deleted or
    // stopped. While the flag is set, `recordJobs` would keep remembering that job.
    this.#wasScaledToZero = false
    const job = await read(id)
    if (job.Stop) throw new Error(`Nomad job ${quoteLine(id)} is stopped`)
    if (job.Type !== 'service')
      throw new Error(
        `Nomad job ${quoteLine(id)} has the type ${quoteLine(job.Type)}; only "service" can be scaled`,
      )
    const group = this.#chooseGroup(job)
    this.#wasScaledToZero = group.Count === 0
    return { job, group }
  }

  #chooseGroup({ ID, TaskGroups }: Job): Group {
    const { group: named, service, keys } = this.#selector
    // If the job has only one group, use it without comparing service names, because a job can compute
    // its service's name at run time.
    const fits = (group: Group) =>
      named === undefined ? TaskGroups.length === 1 || this.#hasService(group) : group.Name === named
    const [group, second] = TaskGroups.filter(fits)
    if (group !== undefined && second === undefined) return group
    const groups = formatQuotedNames(TaskGroups.map(({ Name }) => Name))
    throw new Error(
      `Nomad job ${quoteLine(ID)} has the groups ${groups}; set ${keys.group} to the group that runs ${service}`,
    )
  }

  #hasService({ Services, Tasks }: Group): boolean {
    const { service, tags } = this.#selector
    return [...Services, ...Tasks.flatMap(task => task.Services)].some(
      ({ Name, Tags }) => Name === service && hasTags({ tags: Tags }, tags),
    )
  }

  /**
   * Searches Nomad's jobs for the one that defines the service. This is needed when there is no
   * instance from which to learn the job, for example if the agent starts while the count is 0.
   */
  async #searchForJob(read: (id: string) => Promise<Job>, signal: AbortSignal): Promise<void> {
    if (this.#clock.nowMs() < this.#nextSearchMs) return
    const jobs = await this.#api.requestJson({ path: '/v1/jobs', signal }, Jobs, 'list-jobs')
    const idle = jobs.filter(
      ({ Type, Stop, JobSummary }) =>
        Type === 'service' &&
        !Stop &&
        Object.values(JobSummary?.Summary ?? {}).some(({ Running }) => Running === 0),
    )
    const found: string[] = []
    for (const { ID } of idle.slice(0, SEARCHED_JOBS_MAX))
      if ((await read(ID)).TaskGroups.some(group => this.#hasService(group))) found.push(ID)
    this.recordJobs(found)
    this.#nextSearchMs = this.#clock.nowMs() + SEARCH_PAUSE_MS
  }
}

function formatQuotedNames(names: readonly string[]): string {
  return joinNames(names.map(name => quoteLine(name) ?? '""'))
}
