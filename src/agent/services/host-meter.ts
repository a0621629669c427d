import type { HostReport } from '../../cluster/api/index.ts'
import { type Clock, groupBy, sleep } from '../../base/tools/index.ts'
import {
  markOf,
  memoryOf,
  pidsOf,
  scopeOf,
  sharedMemoryOf,
  type ServiceStatus,
  type Supervisor,
} from '../../host/supervisor/index.ts'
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
  userOf,
} from '../drivers/usage.ts'

type ServiceUsage = HostReport['services'][number]

interface HostMeterDeps {
  readonly clock: Clock
  readonly stateDir: string
  readonly supervisor: Pick<Supervisor, 'services'>
  readonly containers?: Pick<ContainerWatcher, 'running'> | undefined
}

/**
 * A service to measure, identified by the PID of its main process or the ID of its container. Both are
 * undefined while the service isn't running.
 */
interface Subject extends ServiceUsage {
  readonly pid?: number | undefined
  readonly mark?: number | undefined
  /** The cgroup that contains all of the service's processes, if the service runs in a slice. */
  readonly scope?: string | undefined
  readonly containerId?: string | undefined
}

interface Sample {
  readonly atMs: number
  readonly cpu: ReturnType<typeof readCpu>
  readonly processesOf: (subject: Subject) => ProcessUsage[]
}

/** How long a report is cached. Building a new report is expensive, because it reads all of /proc. */
const SHARED_MS = 1_000
/**
 * CPU usage is the difference between two samples. If the previous sample is older than this, two new
 * samples are taken.
 */
const SAMPLE_AGE_MS_MAX = 15_000
const SECOND_SAMPLE_MS = 300

/**
 * Measures the resource usage of this host and its services. Nothing is measured until a report is
 * requested.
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
    // Don't start another measurement until this one finishes, so that a hung disk blocks at most one
    // thread.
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
    const processesOf = await assignProcesses(subjects)
    return { atMs: this.#deps.clock.nowMs(), cpu: readCpu(), processesOf }
  }
}

/** Returns the PIDs of each service's processes, keyed by service name. */
export async function findProcesses(
  services: readonly ServiceStatus[],
): Promise<Map<string, number[]>> {
  const subjects = services.map(subjectOf)
  const pidsFor = await findPids(subjects)
  return new Map(subjects.map(subject => [subject.name, pidsFor(subject)]))
}

/** Returns the memory usage of each instance. */
export async function measureMemory(
  services: readonly ServiceStatus[],
): Promise<{ name: string; instanceId: string; bytes: number; pids: number[] }[]> {
  const subjects = services.flatMap(service =>
    service.instance ? { ...subjectOf(service), instanceId: service.instance.id } : [],
  )
  const pidsFor = await findPids(subjects)
  return subjects.map(subject => {
    const pids = pidsFor(subject)
    return { name: subject.name, instanceId: subject.instanceId, bytes: bytesOf(subject, pids), pids }
  })
}

/**
 * Returns a function that lists a service's PIDs. This scans all of /proc, unless every service has its
 * own cgroup.
 */
async function findPids(subjects: readonly Subject[]): Promise<(subject: Subject) => number[]> {
  const hasOthers = subjects.some(({ scope }) => scope === undefined)
  const processesOf = hasOthers ? await assignProcesses(subjects) : () => []
  return subject => (subject.scope ? pidsOf(subject.scope) : processesOf(subject).map(({ pid }) => pid))
}

function bytesOf({ scope, pid }: Subject, pids: readonly number[]): number {
  const counted = scope === undefined ? undefined : memoryOf(scope)
  return counted ?? memoryBytesOf(pids, { shmBytes: (pid && sharedMemoryOf(pid)?.usedBytes) ?? 0 })
}

function subjectOf({ name, spec, pid, instance }: ServiceStatus): Subject {
  const known = {
    name,
    pool: spec.pool,
    port: spec.port,
    scope: pid === undefined ? undefined : scopeOf(pid),
  }
  // Identify a container by its ID instead of its PID, because if the agent runs in a container too,
  // that PID may refer to a different process.
  if (spec.image !== undefined)
    return { ...known, version: withTag(spec.image), containerId: instance?.containerId }
  const directory = pid === undefined ? undefined : directoryOf(pid)
  const isInherited = spec.cwd === undefined && directory === directoryOf('self')
  return { ...known, pid, mark: instance?.mark, directory: isInherited ? undefined : directory }
}

/** Adds `:latest` to an image name that has no tag, as Docker does. */
function withTag(image: string): string {
  return /[:@][^/]*$/.test(image) ? image : `${image}:latest`
}

async function usageOf(subject: Subject, before: Sample, now: Sample): Promise<ServiceUsage> {
  const { pid: _pid, mark: _mark, scope: _scope, containerId: _id, ...known } = subject
  const processes = now.processesOf(subject)
  const [first] = processes
  if (first === undefined) return known
  const usedMs = cpuMsOf(processes) - cpuMsOf(before.processesOf(subject))
  const startedAtMs = Math.min(...processes.map(facts => facts.startedAtMs))
  const { directory } = known
  return {
    ...known,
    ...(directory !== undefined && { version: await findVersion(directory, startedAtMs) }),
    startedAtMs,
    cpu: Math.max(0, usedMs / (now.atMs - before.atMs)),
    memoryBytes: bytesOf(
      subject,
      processes.map(({ pid }) => pid),
    ),
    diskFreeBytes: (await readDisk(`/proc/${first.pid}/cwd`))?.freeBytes,
  }
}

/**
 * Scans all of /proc, and returns a function that lists a service's processes. These are the processes
 * in the service's cgroup or container. If it has neither, they are the processes with the service's
 * session or mark, and all of their descendants.
 */
async function assignProcesses(subjects: readonly Subject[]): Promise<Sample['processesOf']> {
  const processes = await readProcesses(subjects.some(subject => subject.containerId !== undefined))
  const children = groupBy(processes, ({ parent }) => parent)
  const sessions = groupBy(processes, ({ session }) => session)
  const known = new Set([0, ...subjects.map(({ pid }) => pid)]) // kernel threads are in session 0
  const daemons = processes.filter(({ session }) => !known.has(session))
  const marked = groupBy(daemons, ({ pid }) => markOf(pid))
  const byPid = new Map(processes.map(facts => [facts.pid, facts]))
  return ({ pid, mark, scope, containerId }) => {
    if (scope !== undefined) return pidsOf(scope).flatMap(each => byPid.get(each) ?? [])
    if (containerId !== undefined) return processes.filter(({ cgroup }) => cgroup.includes(containerId))
    if (pid === undefined) return []
    // Only trust the mark if the service runs as root or as the same user as the process. Any process
    // can copy a mark, and could otherwise inflate another service's usage.
    const isOwn = (daemon: ProcessUsage) => [0, userOf(daemon.pid)].includes(userOf(pid) ?? -1)
    const found = new Set([
      ...(sessions.get(pid) ?? processes.filter(facts => facts.pid === pid)),
      ...(mark === undefined ? [] : (marked.get(mark) ?? []).filter(isOwn)),
    ])
    for (const parent of found) for (const child of children.get(parent.pid) ?? []) found.add(child)
    return [...found]
  }
}

function cpuMsOf(processes: readonly ProcessUsage[]): number {
  return processes.reduce((sum, { cpuMs }) => sum + cpuMs, 0)
}
