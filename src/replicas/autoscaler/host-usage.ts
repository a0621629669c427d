import { NotFoundError, type RequestOf } from '../../cluster/api/index.ts'
import type { ReplicaUsage } from './responses.ts'
import { type Clock, sumOf } from '../../base/tools/index.ts'
import type { ServiceSpec, ServiceStatus, Supervisor } from '../../host/supervisor/index.ts'
import { type CpuTimes, readBacklog, readCpuLimit, readCpuTimes } from './drivers/cpu.ts'

interface UsageDeps {
  readonly clock: Clock
  readonly supervisor: Pick<Supervisor, 'services'>
  /** Returns the services of the active configuration. */
  readonly specs: () => readonly ServiceSpec[]
  /** Returns the process IDs of each service, keyed by service name. This reads all of /proc. */
  readonly findProcesses: (services: readonly ServiceStatus[]) => Promise<Map<string, number[]>>
}

interface Replica {
  readonly pids: readonly number[]
  readonly cores: number
  readonly times: CpuTimes
}

/** The CPU times of a service's serving replicas, measured at one point in time. */
interface Sample {
  readonly atMs: number
  readonly searchedAtMs: number
  /** The measured replicas, keyed by instance ID. */
  readonly replicas: ReadonlyMap<string, Replica>
}

type Measurement = Omit<ReplicaUsage, 'downAfterMs' | 'concurrency'>

/**
 * How long a measurement is cached. All load balancers that ask during this time get the same response.
 */
const CACHE_MS = 1_500
/**
 * The maximum age of the previous sample for it to be used as the baseline of a measurement. An average
 * over a longer period would hide traffic that has only just started.
 */
const SAMPLE_AGE_MS_MAX = 6_000
/**
 * The interval between two searches for the processes of the replicas. A search also runs when a known
 * process has exited.
 */
const SEARCH_EVERY_MS = 15_000

/** Measures the load on this host's replicas. It only does so when a load balancer asks. */
export class HostUsage {
  readonly #deps: UsageDeps
  /** The last sample of each service, keyed by service name. */
  readonly #samples = new Map<string, Sample>()
  readonly #cache = new Map<
    string,
    { readonly atMs: number; readonly response: Promise<Measurement> }
  >()

  constructor(deps: UsageDeps) {
    this.#deps = deps
  }

  /**
   * Returns the current load on a service's replicas, together with its scaling settings.
   * @throws NotFoundError if the service has no `scale` setting on this host
   */
  reportUsage(request: RequestOf<'GET /internal/usage'>): Promise<ReplicaUsage> {
    const { clock, specs } = this.#deps
    const scaleOf = (service: string) => specs().find(({ name }) => name === service)?.scale
    const scale = scaleOf(request.service)
    if (scale === undefined)
      throw new NotFoundError(`this host has no \`scale\` setting for ${request.service}`)
    for (const byService of [this.#cache, this.#samples])
      for (const service of byService.keys())
        if (scaleOf(service) === undefined) byService.delete(service)
    let cached = this.#cache.get(request.service)
    if (cached === undefined || clock.nowMs() - cached.atMs >= CACHE_MS) {
      cached = { atMs: clock.nowMs(), response: this.#measure(request) }
      this.#cache.set(request.service, cached)
    }
    const settings = { downAfterMs: scale.down_after, concurrency: scale.concurrency }
    return cached.response.then(measurement => ({ ...settings, ...measurement }))
  }

  /**
   * Measures the serving replicas of a service. Starting and draining replicas are left out, because
   * their load says nothing about the cost of a request.
   */
  async #measure({ service, withBacklog }: RequestOf<'GET /internal/usage'>): Promise<Measurement> {
    const isServing = ({ name, spec, state }: ServiceStatus) =>
      state === 'ready' && spec.scale !== undefined && (spec.replicaOf ?? name) === service
    const serving = this.#deps.supervisor.services().filter(isServing)
    const before = this.#samples.get(service)
    const now = await this.#sample(serving, before)
    this.#samples.set(service, now)
    const elapsedMs = now.atMs - (before?.atMs ?? now.atMs)
    // Containers whose processes this agent can't see count as idle. In that case, `muster doctor`
    // advises setting `concurrency`.
    const loads = [...now.replicas].flatMap(([id, replica]) => {
      const earlier = before?.replicas.get(id)?.times
      const isKnown = earlier !== undefined && elapsedMs <= SAMPLE_AGE_MS_MAX
      return isKnown ? computeLoad(replica, earlier, elapsedMs) : []
    })
    const backlogs = (withBacklog ? serving : []).map(({ instance, spec, endpoint }) => {
      const [pid] = now.replicas.get(instance?.id ?? '')?.pids ?? []
      const port = spec.containerPort ?? endpoint?.port
      return { count: pid === undefined || port === undefined ? 0 : readBacklog(pid, port) }
    })
    const backlog = sumOf(backlogs, 'count')
    return {
      measured: loads.length,
      cpu: sumOf(loads, 'cpu'),
      cpuWait: sumOf(loads, 'cpuWait'),
      backlog,
    }
  }

  async #sample(serving: readonly ServiceStatus[], before: Sample | undefined): Promise<Sample> {
    const { clock, findProcesses } = this.#deps
    const idOf = ({ instance }: ServiceStatus) => instance?.id ?? ''
    if (before !== undefined && clock.nowMs() - before.searchedAtMs < SEARCH_EVERY_MS) {
      const refreshed = serving.flatMap(status => {
        const replica = before.replicas.get(idOf(status))
        return replica
          ? [[idOf(status), { ...replica, times: readCpuTimes(replica.pids) }] as const]
          : []
      })
      if (refreshed.length === serving.length && refreshed.every(([, { times }]) => times.isComplete))
        return { ...before, atMs: clock.nowMs(), replicas: new Map(refreshed) }
    }
    const pidsByService = serving.length === 0 ? undefined : await findProcesses(serving)
    const limited = serving.map(status => {
      const pids = pidsByService?.get(status.name) ?? []
      return { status, pids, limit: pids[0] === undefined ? undefined : readCpuLimit(pids[0]) }
    })
    const replicas = limited.map(({ status, pids, limit }) => {
      // Only use a CPU limit that applies to this replica alone. If several replicas share a limit,
      // they compete for CPU as they would on a small host, which is already measured as CPU wait time.
      const hasOwnLimit = limited.filter(other => other.limit?.cgroup === limit?.cgroup).length === 1
      const cores = status.spec.cpus ?? (hasOwnLimit ? limit?.cores : undefined) ?? 1
      return [idOf(status), { pids, cores, times: readCpuTimes(pids) }] as const
    })
    return { atMs: clock.nowMs(), searchedAtMs: clock.nowMs(), replicas: new Map(replicas) }
  }
}

/**
 * Computes a replica's load, from 0 to 1, split into CPU use and CPU wait. Waiting counts as load
 * because, on a busy host, even a fully loaded replica never gets all of its cores.
 */
export function computeLoad(
  { cores, times }: Omit<Replica, 'pids'>,
  earlier: CpuTimes,
  elapsedMs: number,
) {
  const run = Math.max(0, times.runMs - earlier.runMs) / elapsedMs
  // Threads wait concurrently, so use the longest wait rather than the sum.
  const waitsMs = [...times.waitsMs].map(([thread, ms]) => ms - (earlier.waitsMs.get(thread) ?? ms))
  const wait = Math.max(0, ...waitsMs) / elapsedMs
  const cpu = Math.min(1, run / cores)
  // A replica that is limited to less than one core also waits because of its own limit. `cpu` already
  // includes that time, so don't count it twice.
  const busy = Math.min(1, run / Math.max(1, cores) + wait)
  return { cpu, cpuWait: Math.max(0, busy - cpu) }
}
