import type { HostReport } from '../../cluster/api/index.ts'
import { type Clock, groupBy, sleep } from '../../base/tools/index.ts'
import type { ServiceStatus, Supervisor } from '../../host/supervisor/index.ts'
import type { ContainerWatcher } from '../../balancer/providers/index.ts'
import { findVersion } from '../drivers/release-version.ts'
import {
  directoryOf,
  memoryBytesOf,
  type ProcessUsage,
  readCpu,
  readDisk,
  readMemory,
  readProcesses,
} from '../drivers/usage.ts'

type ServiceUsage = HostReport['services'][number]

interface HostMeterDeps {
  readonly clock: Clock
  readonly stateDir: string
  readonly supervisor: Pick<Supervisor, 'services'>
  readonly containers?: Pick<ContainerWatcher, 'running'> | undefined
}

/**
 * A service to measure, with the pid of its main process or the id of its container. Both are undefined
 * while it is not running.
 */
interface Subject extends ServiceUsage {
  readonly pid?: number | undefined
  readonly containerId?: string | undefined
}

interface Sample {
  readonly atMs: number
  readonly cpu: ReturnType<typeof readCpu>
  readonly processes: readonly ProcessUsage[]
}

/**
 * How long a report is reused for further requests. A new report is expensive, because it reads all of
 * /proc.
 */
const SHARED_MS = 1_000
/**
 * CPU usage is the difference between two samples. If the previous sample is older than this, two new
 * samples are taken.
 */
const SAMPLE_AGE_MS_MAX = 15_000
const SECOND_SAMPLE_MS = 300

/**
 * Measures the resource usage of this host and its services. Measures only when a report is requested.
 */
export class HostMeter {
  readonly #deps: HostMeterDeps
  #last: Sample | undefined
  #report: Promise<HostReport> | undefined
  #sharedUntilMs = 0

  constructor(deps: HostMeterDeps) {
    this.#deps = deps
  }

  report(): Promise<HostReport> {
    const { clock } = this.#deps
    if (this.#report !== undefined && clock.nowMs() < this.#sharedUntilMs) return this.#report
    // No second report starts before this one ends. So a disk that hangs blocks only one thread.
    this.#sharedUntilMs = Number.POSITIVE_INFINITY
    this.#report = this.#measure().finally(() => {
      this.#sharedUntilMs = clock.nowMs() + SHARED_MS
    })
    return this.#report
  }

  async #measure(): Promise<HostReport> {
    const { clock, stateDir, supervisor, containers } = this.#deps
    const discovered = (containers?.running() ?? []).map(found => ({
      ...found,
      version: found.version && withTag(found.version),
    }))
    const subjects = [...supervisor.services().map(subjectOf), ...discovered]
    let before = this.#last
    if (before === undefined || clock.nowMs() - before.atMs > SAMPLE_AGE_MS_MAX) {
      before = await this.#sample(subjects)
      await sleep(clock, SECOND_SAMPLE_MS)
    }
    const now = await this.#sample(subjects)
    this.#last = now
    const services: ServiceUsage[] = []
    for (const subject of subjects) services.push(await usageOf(subject, before, now))
    const cores = (now.cpu.usedMs - before.cpu.usedMs) / (now.atMs - before.atMs)
    const cpu = Math.max(0, Math.min(1, cores / now.cpu.cores))
    const disk = (await readDisk(stateDir)) ?? { freeBytes: 0, totalBytes: 0 }
    return { cpu, memory: readMemory(), disk, services }
  }

  async #sample(subjects: readonly Subject[]): Promise<Sample> {
    const processes = await readProcesses(subjects.some(subject => subject.containerId !== undefined))
    return { atMs: this.#deps.clock.nowMs(), cpu: readCpu(), processes }
  }
}

/** Returns the pids of each service, by its name. Reads all of /proc. */
export async function findProcesses(
  services: readonly ServiceStatus[],
): Promise<Map<string, number[]>> {
  const subjects = services.map(subjectOf)
  const processes = await readProcesses(subjects.some(subject => subject.containerId !== undefined))
  return new Map(
    subjects.map(subject => [subject.name, processesOf(subject, { processes }).map(({ pid }) => pid)]),
  )
}

/**
 * Returns the memory usage of each instance, for comparison with its `mem_limit`. Reads all of /proc.
 */
export async function measureMemory(
  services: readonly ServiceStatus[],
): Promise<{ instanceId: string; bytes: number }[]> {
  const processes = await readProcesses(services.some(({ spec }) => spec.image !== undefined))
  return services.flatMap(service => {
    const pids = processesOf(subjectOf(service), { processes }).map(({ pid }) => pid)
    const bytes = memoryBytesOf(pids)
    return service.instance === undefined ? [] : { instanceId: service.instance.id, bytes }
  })
}

function subjectOf({ name, spec, pid, instance }: ServiceStatus): Subject {
  const known = { name, pool: spec.pool, port: spec.port }
  // An agent in a container may see another process under the pid of a service's container.
  if (spec.image !== undefined)
    return { ...known, version: withTag(spec.image), containerId: instance?.id }
  const directory = pid === undefined ? undefined : directoryOf(pid)
  const isInherited = spec.cwd === undefined && directory === directoryOf('self')
  return { ...known, pid, directory: isInherited ? undefined : directory }
}

/** Adds `:latest` to an image name without a tag, as the container engine does. */
function withTag(image: string): string {
  return /[:@][^/]*$/.test(image) ? image : `${image}:latest`
}

async function usageOf(subject: Subject, before: Sample, now: Sample): Promise<ServiceUsage> {
  const { pid: _pid, containerId: _id, ...known } = subject
  const processes = processesOf(subject, now)
  const [first] = processes
  if (first === undefined) return known
  const usedMs = cpuMsOf(processes) - cpuMsOf(processesOf(subject, before))
  const startedAtMs = Math.min(...processes.map(facts => facts.startedAtMs))
  const { directory } = known
  return {
    ...known,
    ...(directory !== undefined && { version: await findVersion(directory, startedAtMs) }),
    startedAtMs,
    cpu: Math.max(0, usedMs / (now.atMs - before.atMs)),
    memoryBytes: memoryBytesOf(processes.map(({ pid }) => pid)),
    diskFreeBytes: (await readDisk(`/proc/${first.pid}/cwd`))?.freeBytes,
  }
}

/** Returns the processes of a container, or those of a service's session with all their children. */
function processesOf(
  { pid, containerId }: Subject,
  { processes }: Pick<Sample, 'processes'>,
): ProcessUsage[] {
  if (containerId !== undefined) return processes.filter(({ cgroup }) => cgroup.includes(containerId))
  const children = groupBy(processes, ({ parent }) => parent)
  const found = new Set(processes.filter(facts => facts.pid === pid || facts.session === pid))
  for (const parent of found) for (const child of children.get(parent.pid) ?? []) found.add(child)
  return [...found]
}

function cpuMsOf(processes: readonly ProcessUsage[]): number {
  return processes.reduce((sum, { cpuMs }) => sum + cpuMs, 0)
}
