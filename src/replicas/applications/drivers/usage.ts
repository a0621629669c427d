/** Measures what an application takes of this host. It does nothing until somebody asks. */
import type { DockerClient } from '../../../base/docker/index.ts'
import { type Clock, JobQueue, sleep } from '../../../base/tools/index.ts'
import { NotFoundError } from '../../../cluster/api/index.ts'
import { isWithin, readSliceUsage, sizeOf } from '../../../host/supervisor/index.ts'
import type { OwnUsage } from '../responses.ts'
import { pathsOf } from '../schema.ts'
import { applicationsIn } from './files.ts'
import { findStoredVolumes } from './stored-volumes.ts'

interface UsageDeps {
  readonly stateDir: string
  readonly ip: string
  readonly engine: DockerClient
  readonly clock: Clock
  readonly memoryBytesOf: (pids: readonly number[]) => number
}

interface Measured {
  cpu?: { readonly atMs: number; readonly cpuMs: number; readonly cpus?: number }
  disk?: Pick<OwnUsage, 'diskBytes' | 'volumes'>
  countAtMs: number
}

/** The CPU is the mean since the last question, if that is between these ages. */
const CPU_SPAN_MS = { min: 300, max: 30_000 }
/** Counting files is slow, so it runs in the background, and seldom. */
const COUNT_MS = { pause: 300_000, max: 60_000 }

export class UsageMeter {
  readonly #deps: UsageDeps
  readonly #measured = new Map<string, Measured>()
  readonly #counts = new JobQueue()

  constructor(deps: UsageDeps) {
    this.#deps = deps
  }

  /** The first response may lack the disk. @throws NotFoundError */
  async read(application: string): Promise<OwnUsage> {
    const { stateDir, clock } = this.#deps
    if (!applicationsIn(stateDir).includes(application))
      throw new NotFoundError('that application was never deployed here')
    const measured = this.#measured.get(application) ?? { countAtMs: 0 }
    this.#measured.set(application, measured)
    if (clock.nowMs() >= measured.countAtMs) void this.#count(application, measured)
    const sample = () => {
      const [{ cpuMs, memoryBytes }, atMs, last] = [
        readSliceUsage(application, this.#deps.memoryBytesOf),
        clock.nowMs(),
        measured.cpu,
      ]
      const spanMs = atMs - (last?.atMs ?? -Infinity)
      if (cpuMs === undefined) return { memoryBytes }
      if (last === undefined || spanMs > CPU_SPAN_MS.max) measured.cpu = { atMs, cpuMs }
      else if (spanMs >= CPU_SPAN_MS.min / 2)
        measured.cpu = { atMs, cpuMs, cpus: Math.max(0, cpuMs - last.cpuMs) / spanMs }
      return { memoryBytes, cpus: measured.cpu?.cpus }
    }
    if (sample().cpus === undefined) await sleep(clock, CPU_SPAN_MS.min)
    return { ...sample(), ...measured.disk }
  }

  async #count(application: string, measured: Measured): Promise<void> {
    const { stateDir, ip, clock } = this.#deps
    const { folder: home } = pathsOf(stateDir, application)
    const count = async () => {
      const signal = AbortSignal.timeout(COUNT_MS.max)
      const volumes: { name: string; bytes: number }[] = []
      let diskBytes = await sizeOf(home, 'bytes', signal)
      for (const { name, folder, state } of await findStoredVolumes(
        { ...this.#deps, application },
        ip,
        signal,
      )) {
        if (folder === undefined || (state !== 'used' && state !== 'unused')) continue
        const bytes = await sizeOf(folder, 'bytes', signal)
        volumes.push({ name, bytes })
        if (!isWithin(home, folder)) diskBytes += bytes
      }
      return signal.aborted || !Number.isFinite(diskBytes) ? {} : { diskBytes, volumes }
    }
    measured.countAtMs = Infinity
    measured.disk = await this.#counts.run(count).catch(() => ({}))
    measured.countAtMs = clock.nowMs() + COUNT_MS.pause
  }
}
