/** Reads what this host and its processes use, from /proc and /sys. See proc(5) and cgroups(7). */
import { readFileSync, readlinkSync, statfsSync } from 'node:fs'
import { statfs } from 'node:fs/promises'
import { cpus, freemem, totalmem, uptime } from 'node:os'
import { setImmediate } from 'node:timers/promises'
import type { HostReport } from '../../cluster/api/index.ts'
import { processIds } from '../../base/tools/index.ts'

export interface ProcessUsage {
  readonly pid: number
  readonly parent: number
  readonly session: number
  /** Unix time. */
  readonly startedAtMs: number
  /** Processor time since its start. It includes that of children that have ended. */
  readonly cpuMs: number
  /** Empty unless it was asked for. The cgroup of a container has the container's id in its name. */
  readonly cgroup: string
}

/** /proc counts in ticks of 1/100 s on all processors that Node supports. */
const TICK_MS = 10
/** The number of processes that are read without a pause, in about 5 ms. Then gossip can run. */
const PROCESSES_AT_ONCE = 100
/** The folder of this agent's cgroup. It has files with limits only in a container. */
const OWN_CGROUP = '/sys/fs/cgroup'

/** Reads the use of all processes of this host from /proc. Other work can run in between. */
export async function readProcesses(withCgroup: boolean): Promise<ProcessUsage[]> {
  const processes: ProcessUsage[] = []
  const bootMs = Date.now() - uptime() * 1_000
  for (const [index, pid] of processIds().entries()) {
    if (index % PROCESSES_AT_ONCE === 0) await setImmediate()
    const text = readText(`/proc/${pid}/stat`)
    if (text === '') continue
    // The command in field 2 can contain spaces and `)`.
    const fields = text.slice(text.lastIndexOf(')') + 2).split(' ')
    const field = (number: number) => Number(fields[number - 3])
    const cpuMs = (field(14) + field(15) + field(16) + field(17)) * TICK_MS
    const cgroup = withCgroup ? readText(`/proc/${pid}/cgroup`) : ''
    const startedAtMs = Math.round(bootMs + field(22) * TICK_MS)
    processes.push({ pid, parent: field(4), session: field(6), startedAtMs, cpuMs, cgroup })
  }
  return processes
}

/** Counts anonymous and shared memory, and each page once. Mapped files do not count, because the kernel can drop them. */
export function memoryBytesOf(pids: readonly number[], proc = '/proc'): number {
  let [ownKb, sharedKb] = [0, 0]
  for (const pid of pids) {
    const status = readText(`${proc}/${pid}/status`)
    const rollup = pids.length > 1 ? readText(`${proc}/${pid}/smaps_rollup`) : '' // slow for large processes
    const partKb = numberIn(rollup, 'Pss_Shmem:')
    ownKb += (numberIn(rollup, 'Pss_Anon:') ?? numberIn(status, 'RssAnon:') ?? 0) + (partKb ?? 0)
    if (partKb === undefined) sharedKb = Math.max(sharedKb, numberIn(status, 'RssShmem:') ?? 0)
  }
  return (ownKb + sharedKb) * 1024
}

/** Returns the directory that a process is in, even if the link to it has changed since. */
export function directoryOf(pid: number | 'self'): string | undefined {
  try {
    return readlinkSync(`/proc/${pid}/cwd`)
  } catch {
    return undefined
  }
}

/** Returns the processor time used so far, and the number of cores. A container's limit comes first. */
export function readCpu(cgroup = OWN_CGROUP): { readonly usedMs: number; readonly cores: number } {
  const [quota, period] = readText(`${cgroup}/cpu.max`).split(' ')
  const cores = Number(quota) / Number(period)
  const usedUs = numberIn(readText(`${cgroup}/cpu.stat`), 'usage_usec')
  if (cores > 0 && usedUs !== undefined) return { usedMs: usedUs / 1_000, cores }
  const all = cpus()
  const usedMs = all.reduce(
    (sum, { times }) => sum + times.user + times.nice + times.sys + times.irq,
    0,
  )
  return { usedMs, cores: Math.max(1, all.length) }
}

/** A container's limit comes first. Cached files do not count, because the kernel can drop them. */
export function readMemory(cgroup = OWN_CGROUP): HostReport['memory'] {
  const limitBytes = Number(readText(`${cgroup}/memory.max`))
  const totalBytes = totalmem()
  if (!(limitBytes > 0 && limitBytes < totalBytes))
    return { usedBytes: totalBytes - freemem(), totalBytes }
  const cachedBytes = numberIn(readText(`${cgroup}/memory.stat`), 'inactive_file') ?? 0
  const usedBytes = Math.max(0, Number(readText(`${cgroup}/memory.current`)) - cachedBytes)
  return { usedBytes, totalBytes: limitBytes }
}

/** Returns undefined if the path is gone, or belongs to another user. */
export async function readDisk(path: string): Promise<HostReport['disk'] | undefined> {
  const disk = await statfs(path).catch(() => undefined)
  return disk && { freeBytes: disk.bavail * disk.bsize, totalBytes: disk.blocks * disk.bsize }
}

/** True if users besides root have less than 1 MiB left, and less than 1 % of the disk. */
export function isDiskFull(path: string): boolean {
  try {
    const { bavail, blocks, bsize } = statfsSync(path)
    return bavail * bsize < 2 ** 20 && bavail < blocks / 100
  } catch {
    return false
  }
}

function numberIn(text: string, key: string): number | undefined {
  const digits = new RegExp(`^${key}\\s+(\\d+)`, 'm').exec(text)?.[1]
  return digits === undefined ? undefined : Number(digits)
}

function readText(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return ''
  }
}
