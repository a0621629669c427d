/**
 * Measures how much CPU, memory and disk space an application uses on this host. Measurements only
 * start on request.
 */
import { type Clock, JobQueue, sleep } from '../../../base/tools/index.ts'
import { NotFoundError } from '../../../cluster/api/index.ts'
import { readSliceUsage } from '../../../host/supervisor/index.ts'
import { AppDirectory, DATA_DIR, measureDirectoryUsage } from '../../../host/volumes/index.ts'
import type { OwnUsage } from '../responses.ts'
import { applicationPaths } from '../schema.ts'
import { createApplicationStorage } from './application-storage.ts'
import { listApplications } from './application-files.ts'
import { findStoredVolumes } from './stored-volumes.ts'

interface UsageDeps {
  readonly stateDir: string
  readonly ip: string
  readonly dockerSocket: string
  readonly clock: Clock
  readonly memoryBytesOf: (pids: readonly number[]) => number
}

interface Measured {
  cpu?: { readonly atMs: number; readonly cpuMs: number; readonly cpus?: number }
  disk?: Pick<OwnUsage, 'diskBytes' | 'volumes'>
  countAtMs: number
}

/**
 * CPU usage is averaged over the time since the previous request, provided that this time is within
 * these limits.
 */
const CPU_SPAN_MS = { min: 300, max: 30_000 }
/**
 * Measuring disk usage is slow, so it runs in the background, with `pause` between measurements and a
 * timeout of `max`.
 */
const DISK_MEASUREMENT_MS = { pause: 300_000, max: 60_000 }

export class UsageMeter {
  readonly #deps: UsageDeps
  readonly #measured = new Map<string, Measured>()
  readonly #diskQueue = new JobQueue()

  constructor(deps: UsageDeps) {
    this.#deps = deps
  }

  /**
   * Returns the application's resource usage on this host. Disk usage is measured in the background, so
   * it may be missing from the first result.
   * @throws NotFoundError if the application was never deployed on this host
   */
  async read(application: string): Promise<OwnUsage> {
    const { stateDir, clock } = this.#deps
    if (!listApplications(stateDir).includes(application))
      throw new NotFoundError('that application was never deployed here')
    const measured = this.#measured.get(application) ?? { countAtMs: 0 }
    this.#measured.set(application, measured)
    if (clock.nowMs() >= measured.countAtMs) void this.#measureDisk(application, measured)
    const sample = () => {
      const { cpuMs, memoryBytes } = readSliceUsage(application, this.#deps.memoryBytesOf)
      const atMs = clock.nowMs()
      const last = measured.cpu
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

  async #measureDisk(application: string, measured: Measured): Promise<void> {
    const { stateDir, ip, clock, dockerSocket } = this.#deps
    const storage = createApplicationStorage(stateDir, application, dockerSocket)
    const home = new AppDirectory(applicationPaths(stateDir, application).directory)
    const count = async () => {
      const signal = AbortSignal.timeout(DISK_MEASUREMENT_MS.max)
      const volumes: { name: string; bytes: number }[] = []
      let diskBytes = await measureDirectoryUsage(home, 'bytes', signal)
      for (const { name, directory } of await findStoredVolumes(storage, ip, signal)) {
        if (directory === undefined) continue
        const bytes = await measureDirectoryUsage(directory, 'bytes', signal)
        volumes.push({ name, bytes })
        if (name !== DATA_DIR) diskBytes += bytes
      }
      return signal.aborted || !Number.isFinite(diskBytes) ? {} : { diskBytes, volumes }
    }
    measured.countAtMs = Infinity
    measured.disk = await this.#diskQueue.run(count).catch(() => ({}))
    measured.countAtMs = clock.nowMs() + DISK_MEASUREMENT_MS.pause
  }
}
