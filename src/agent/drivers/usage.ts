/**
 * Reads the resource usage of this host and its processes from /proc and /sys. See proc(5) and
 * cgroups(7).
 */
import { readFileSync, readlinkSync, statSync } from 'node:fs'
import { statfs } from 'node:fs/promises'
import { cpus, freemem, totalmem, uptime } from 'node:os'
import { dirname } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import type { HostReport } from '../../cluster/api/index.ts'
import { listProcessIds, tryProcAccess } from '../../base/tools/index.ts'

export interface ProcessUsage {
  readonly pid: number
  readonly parent: number
  readonly session: number
  /** When the process started, in milliseconds since the Unix epoch. */
  readonly startedAtMs: number
  /**
   * The CPU time that the process has used since it started, including the time of child processes that
   * have exited.
   */
  readonly cpuMs: number
  /**
   * The contents of `/proc/PID/cgroup`, which include the container ID if the process runs in a
   * container. Empty unless `withCgroup` was set.
   */
  readonly cgroup: string
}

/** The length of a clock tick in /proc, which is 1/100 s on every architecture that Node supports. */
const TICK_MS = 10
/**
 * How many processes are read in one batch. A batch takes about 5 ms, and other work such as gossip can
 * run between batches.
 */
const PROCESS_BATCH_SIZE = 100
/**
 * The directory of this agent's cgroup. It only contains limit files if the agent runs in a container.
 */
const OWN_CGROUP = '/sys/fs/cgroup'

/**
 * Reads the resource usage of all processes on this host from /proc. Pauses between batches, so other
 * work can run.
 */
export async function readProcesses(withCgroup: boolean): Promise<ProcessUsage[]> {
  const processes: ProcessUsage[] = []
  const bootMs = Date.now() - uptime() * 1_000
  for (const [index, pid] of listProcessIds().entries()) {
    if (index % PROCESS_BATCH_SIZE === 0) await setImmediate()
    const text = readText(`/proc/${pid}/stat`)
    if (text === '') continue
    // Split after the last `)`, because the command name in field 2 can contain spaces and parentheses.
    const fields = text.slice(text.lastIndexOf(')') + 2).split(' ')
    const field = (number: number) => Number(fields[number - 3])
    const cpuMs = (field(14) + field(15) + field(16) + field(17)) * TICK_MS
    const cgroup = withCgroup ? readText(`/proc/${pid}/cgroup`) : ''
    const startedAtMs = Math.round(bootMs + field(22) * TICK_MS)
    processes.push({ pid, parent: field(4), session: field(6), startedAtMs, cpuMs, cgroup })
  }
  return processes
}

/**
 * Returns the anonymous and shared memory that these processes use, including swap. A page that they
 * share is counted once. Memory-mapped files aren't counted, because the kernel can evict them.
 * @param shmBytes The size of the files in the processes' private /dev/shm, which they may also have
 *   mapped.
 */
export function readProcessMemoryBytes(
  pids: readonly number[],
  { shmBytes = 0, proc = '/proc' } = {},
): number {
  let anonymousKb = 0
  let proportionalSharedKb = 0
  let sharedKb = 0
  for (const pid of pids) {
    const status = readText(`${proc}/${pid}/status`)
    const rollup = pids.length > 1 ? readText(`${proc}/${pid}/smaps_rollup`) : '' // slow for large processes
    const partKb = parseNumberField(rollup, 'Pss_Shmem:')
    anonymousKb += parseNumberField(rollup, 'Pss_Anon:') ?? parseNumberField(status, 'RssAnon:') ?? 0
    proportionalSharedKb += partKb ?? 0
    anonymousKb += parseNumberField(rollup, 'SwapPss:') ?? parseNumberField(status, 'VmSwap:') ?? 0
    if (partKb === undefined) sharedKb = Math.max(sharedKb, parseNumberField(status, 'RssShmem:') ?? 0)
  }
  return anonymousKb * 1024 + Math.max(shmBytes, (proportionalSharedKb + sharedKb) * 1024)
}

export function readProcessUid(pid: number): number | undefined {
  return tryProcAccess(undefined, () => statSync(`/proc/${pid}`).uid)
}

/**
 * Returns the real working directory of a process, or undefined if it can't be read. The result is
 * correct even if a symlink to the directory has changed since the process started.
 */
export function readWorkingDirectory(pid: number | 'self'): string | undefined {
  try {
    return readlinkSync(`/proc/${pid}/cwd`)
  } catch {
    return undefined
  }
}

/**
 * Returns the CPU time used so far, and the number of cores. In a container with a CPU limit, both
 * values describe the container. Otherwise they describe the host.
 */
export function readCpuUsage(cgroup = OWN_CGROUP): { readonly usedMs: number; readonly cores: number } {
  const [quota, period] = readText(`${cgroup}/cpu.max`).split(' ')
  const cores = Number(quota) / Number(period)
  const usedUs = parseNumberField(readText(`${cgroup}/cpu.stat`), 'usage_usec')
  if (cores > 0 && usedUs !== undefined) return { usedMs: usedUs / 1_000, cores }
  const all = cpus()
  const usedMs = all.reduce(
    (sum, { times }) => sum + times.user + times.nice + times.sys + times.irq,
    0,
  )
  return { usedMs, cores: Math.max(1, all.length) }
}

/**
 * Returns the used and total memory. If the agent's cgroup or one of its ancestors has a memory limit,
 * as in a container, both values describe the cgroup with the lowest limit. The page cache doesn't
 * count as used, because the kernel can evict it.
 */
export function readMemory(cgroups = listMemoryCgroups()): HostReport['memory'] {
  const host = { usedBytes: totalmem() - freemem(), totalBytes: totalmem() }
  const limits = cgroups.map(directory => {
    const text = readText(`${directory}/memory.max`) || readText(`${directory}/memory.limit_in_bytes`)
    return { directory, bytes: Number(text) || Number.POSITIVE_INFINITY }
  })
  const [limit] = limits
    .filter(({ bytes }) => bytes < host.totalBytes)
    .sort((a, b) => a.bytes - b.bytes)
  if (limit === undefined) return host
  const read = (name: string) => readText(`${limit.directory}/memory.${name}`)
  const stat = read('stat')
  const bytesOf = (key: string) =>
    parseNumberField(stat, `total_${key}`) ?? parseNumberField(stat, key) ?? 0
  const cachedBytes = bytesOf('inactive_file') + bytesOf('active_file') + bytesOf('slab_reclaimable')
  const ownBytes = Number(read('current') || read('usage_in_bytes')) - cachedBytes
  // The host can run out of memory before the cgroup reaches its limit, so never report more free
  // memory than the host has.
  const usedBytes = Math.max(0, ownBytes, limit.bytes - (host.totalBytes - host.usedBytes))
  return { usedBytes, totalBytes: limit.bytes }
}

/**
 * Like `readMemory`, but counts free swap as available, because operators add swap in order to run more
 * than fits in RAM.
 */
export function readMemoryWithSwap(): HostReport['memory'] {
  const memory = readMemory()
  if (memory.totalBytes < totalmem()) return memory
  const text = readText('/proc/meminfo')
  const [swapKb = 0, freeKb = 0] = ['SwapTotal:', 'SwapFree:'].map(key => parseNumberField(text, key))
  return {
    usedBytes: memory.usedBytes + (swapKb - freeKb) * 1024,
    totalBytes: memory.totalBytes + swapKb * 1024,
  }
}

/**
 * Returns the directories of the agent's memory cgroup and all of its ancestors. Supports cgroup v1 and
 * v2.
 */
function listMemoryCgroups(): string[] {
  const text = readText('/proc/self/cgroup')
  const inVersion1 = /^\d+:(?:\w+,)*memory(?:,\w+)*:(.*)$/m.exec(text)?.[1]
  const root = inVersion1 === undefined ? OWN_CGROUP : `${OWN_CGROUP}/memory`
  const directories = [root]
  for (
    let path = inVersion1 ?? /^0::(.*)$/m.exec(text)?.[1] ?? '/';
    path.length > 1;
    path = dirname(path)
  )
    directories.push(root + path)
  return directories
}

/**
 * Returns the free and total space of the file system that contains `path`, or undefined if the path
 * doesn't exist or is inaccessible.
 */
export async function readDiskSpace(path: string): Promise<HostReport['disk'] | undefined> {
  const disk = await statfs(path).catch(() => undefined)
  return disk && { freeBytes: disk.bavail * disk.bsize, totalBytes: disk.blocks * disk.bsize }
}

function parseNumberField(text: string, key: string): number | undefined {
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
