import type { HostReport } from '../../cluster/api/index.ts'
import { type Clock, sleep } from '../../base/tools/index.ts'
import {
  readProcessMark,
  readScopeMemory,
  readScopePids,
  readProcessScope,
  readSharedMemoryUsage,
  type ServiceStatus,
  type Supervisor,
} from '../../host/supervisor/index.ts'
import type { ContainerWatcher } from '../../balancer/providers/index.ts'
import { readProgramVersion } from '../drivers/release-version.ts'
import {
  readWorkingDirectory,
  readProcessMemoryBytes,
  type ProcessUsage,
  readCpuUsage,
  readDiskSpace,
  readMemory,
  readProcesses,
  readProcessUid,
} from '../drivers/usage.ts'

type ServiceUsage = HostReport['services'][number]

interface HostMeterDeps {
  readonly clock: Clock
  readonly stateDir: string
  readonly supervisor: Pick<Supervisor, 'services'>
  readonly containers?: Pick<ContainerWatcher, 'listRunningServers'> | undefined
}

/**
 * A service to measure, identified by the PID of its main process or the ID of its container. Both are
 * undefined while the service isn't running.
 */
interface MeasuredService extends ServiceUsage {
  readonly pid?: number | undefined
  readonly mark?: number | undefined
  /** The cgroup that contains all of the service's processes, if the service runs in a slice. */
  readonly scope?: string | undefined
  readonly containerId?: string | undefined
}

interface Sample {
  readonly atMs: number
  readonly cpu: ReturnType<typeof readCpuUsage>
  readonly processesOf: (subject: MeasuredService) => ProcessUsage[]
}

/** How long a report is cached. Building a new report is expensive, because it reads all of /proc. */
const REPORT_CACHE_MS = 1_000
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
  #cachedUntilMs = 0

  constructor(deps: HostMeterDeps) {
    this.#deps = deps
  }

  report(): Promise<HostReport> {
    const { clock } = this.#deps
    if (this.#report !== undefined && clock.nowMs() < this.#cachedUntilMs) return this.#report
    // Don't start another measurement until this one finishes, so that a hung disk blocks at most one
    // thread.
    this.#cachedUntilMs = Number.POSITIVE_INFINITY
    this.#report = this.#measure().finally(() => {
      this.#cachedUntilMs = clock.nowMs() + REPORT_CACHE_MS
    })
    return this.#report
  }

  async #measure(): Promise<HostReport> {
    const { clock, stateDir, supervisor, containers } = this.#deps
    const discovered = (containers?.listRunningServers() ?? []).map(found => ({
      ...found,
      version: found.version && withDefaultTag(found.version),
    }))
    const subjects = [...supervisor.services().map(toMeasuredService), ...discovered]
    let before = this.#last
    if (before === undefined || clock.nowMs() - before.atMs > SAMPLE_AGE_MS_MAX) {
      before = await this.#sample(subjects)
      await sleep(clock, SECOND_SAMPLE_MS)
    }
    const now = await this.#sample(subjects)
    this.#last = now
    const services: ServiceUsage[] = []
    for (const subject of subjects) services.push(await measureService(subject, before, now))
    const cores = (now.cpu.usedMs - before.cpu.usedMs) / (now.atMs - before.atMs)
    const cpu = Math.max(0, Math.min(1, cores / now.cpu.cores))
    const disk = (await readDiskSpace(stateDir)) ?? { freeBytes: 0, totalBytes: 0 }
    return { cpu, memory: readMemory(), disk, services }
  }

  async #sample(subjects: readonly MeasuredService[]): Promise<Sample> {
    const processesOf = await createProcessLookup(subjects)
    return { atMs: this.#deps.clock.nowMs(), cpu: readCpuUsage(), processesOf }
  }
}

/** Returns the PIDs of each service's processes, keyed by service name. */
export async function findProcesses(
  services: readonly ServiceStatus[],
): Promise<Map<string, number[]>> {
  const subjects = services.map(toMeasuredService)
  const pidsFor = await createPidLookup(subjects)
  return new Map(subjects.map(subject => [subject.name, pidsFor(subject)]))
}

/** Returns the memory usage of each instance. */
export async function measureMemory(
  services: readonly ServiceStatus[],
): Promise<{ name: string; instanceId: string; bytes: number; pids: number[] }[]> {
  const subjects = services.flatMap(service =>
    service.instance ? { ...toMeasuredService(service), instanceId: service.instance.id } : [],
  )
  const pidsFor = await createPidLookup(subjects)
  return subjects.map(subject => {
    const pids = pidsFor(subject)
    return {
      name: subject.name,
      instanceId: subject.instanceId,
      bytes: readServiceMemoryBytes(subject, pids),
      pids,
    }
  })
}

/**
 * Returns a function that lists a service's PIDs. This scans all of /proc, unless every service has its
 * own cgroup.
 */
async function createPidLookup(
  subjects: readonly MeasuredService[],
): Promise<(subject: MeasuredService) => number[]> {
  const hasOthers = subjects.some(({ scope }) => scope === undefined)
  const processesOf = hasOthers ? await createProcessLookup(subjects) : () => []
  return subject =>
    subject.scope ? readScopePids(subject.scope) : processesOf(subject).map(({ pid }) => pid)
}

function readServiceMemoryBytes({ scope, pid }: MeasuredService, pids: readonly number[]): number {
  const counted = scope === undefined ? undefined : readScopeMemory(scope)
  return (
    counted ??
    readProcessMemoryBytes(pids, { shmBytes: (pid && readSharedMemoryUsage(pid)?.usedBytes) ?? 0 })
  )
}

function toMeasuredService({ name, spec, pid, instance }: ServiceStatus): MeasuredService {
  const common = {
    name,
    pool: spec.pool,
    port: spec.port,
    scope: pid === undefined ? undefined : readProcessScope(pid),
  }
  // Identify a container by its ID instead of its PID, because if the agent runs in a container too,
  // that PID may refer to a different process.
  if (spec.image !== undefined)
    return { ...common, version: withDefaultTag(spec.image), containerId: instance?.containerId }
  const directory = pid === undefined ? undefined : readWorkingDirectory(pid)
  const isInherited = spec.cwd === undefined && directory === readWorkingDirectory('self')
  return { ...common, pid, mark: instance?.mark, directory: isInherited ? undefined : directory }
}

/** Adds `:latest` to an image name that has no tag, as Docker does. */
function withDefaultTag(image: string): string {
  return /[:@][^/]*$/.test(image) ? image : `${image}:latest`
}

async function measureService(
  subject: MeasuredService,
  before: Sample,
  now: Sample,
): Promise<ServiceUsage> {
  const { pid: _pid, mark: _mark, scope: _scope, containerId: _id, ...usage } = subject
  const processes = now.processesOf(subject)
  const [first] = processes
  if (first === undefined) return usage
  const usedMs = sumCpuMs(processes) - sumCpuMs(before.processesOf(subject))
  const startedAtMs = Math.min(...processes.map(facts => facts.startedAtMs))
  const { directory } = usage
  return {
    ...usage,
    ...(directory !== undefined && { version: await readProgramVersion(directory, startedAtMs) }),
    startedAtMs,
    cpu: Math.max(0, usedMs / (now.atMs - before.atMs)),
    memoryBytes: readServiceMemoryBytes(
      subject,
      processes.map(({ pid }) => pid),
    ),
    diskFreeBytes: (await readDiskSpace(`/proc/${first.pid}/cwd`))?.freeBytes,
  }
}

/**
 * Scans all of /proc, and returns a function that lists a service's processes. These are the processes
 * in the service's cgroup or container. If it has neither, they are the processes that are in the
 * service's session or carry its mark (an inherited value that identifies the service, see
 * `readProcessMark`), and all of their descendants.
 */
async function createProcessLookup(
  subjects: readonly MeasuredService[],
): Promise<Sample['processesOf']> {
  const processes = await readProcesses(subjects.some(subject => subject.containerId !== undefined))
  const children = Map.groupBy(processes, ({ parent }) => parent)
  const sessions = Map.groupBy(processes, ({ session }) => session)
  const knownSessions = new Set([0, ...subjects.map(({ pid }) => pid)]) // kernel threads are in session 0
  const daemons = processes.filter(({ session }) => !knownSessions.has(session))
  const marked = Map.groupBy(daemons, ({ pid }) => readProcessMark(pid))
  const byPid = new Map(processes.map(facts => [facts.pid, facts]))
  return ({ pid, mark, scope, containerId }) => {
    if (scope !== undefined) return readScopePids(scope).flatMap(each => byPid.get(each) ?? [])
    if (containerId !== undefined) return processes.filter(({ cgroup }) => cgroup.includes(containerId))
    if (pid === undefined) return []
    // The mark is a value that all of a service's processes inherit. A malicious process could copy it
    // to inflate the service's reported usage. A marked process therefore only counts if the service
    // runs as the same user as that process, or as root.
    const isOwn = (daemon: ProcessUsage) =>
      [0, readProcessUid(daemon.pid)].includes(readProcessUid(pid) ?? -1)
    const found = new Set([
      ...(sessions.get(pid) ?? processes.filter(facts => facts.pid === pid)),
      ...(mark === undefined ? [] : (marked.get(mark) ?? []).filter(isOwn)),
    ])
    for (const parent of found) for (const child of children.get(parent.pid) ?? []) found.add(child)
    return [...found]
  }
}

function sumCpuMs(processes: readonly ProcessUsage[]): number {
  return processes.reduce((sum, { cpuMs }) => sum + cpuMs, 0)
}
