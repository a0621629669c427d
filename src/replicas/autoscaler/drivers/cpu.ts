/**
 * Reads the CPU time and the CPU wait time of processes from /proc and /sys. See proc(5) and cgroups(7).
 */
import { closeSync, openSync, readdirSync, readFileSync, readSync } from 'node:fs'

export interface CpuTimes {
  /** The CPU time of the processes, including their children that have exited. */
  readonly runMs: number
  /**
   * The time that each thread has spent waiting for a CPU while it was ready to run. Empty on kernels
   * without `schedstat`.
   */
  readonly waitsMs: ReadonlyMap<string, number>
  /** False if any of the processes has exited. */
  readonly isComplete: boolean
}

/** The length of a clock tick in /proc. It is 1/100 s on all architectures that Node supports. */
const TICK_MS = 10
/**
 * The maximum number of threads whose wait time is read. Each thread costs one file read. A sample is
 * enough, because on a busy host all working threads wait.
 */
const THREADS_MAX = 64
const CGROUPS = '/sys/fs/cgroup'
/**
 * The maximum number of bytes to read from a socket table. That is enough for about 200 listening
 * sockets, which come first in the table.
 */
const SOCKET_TABLE_BYTES_MAX = 32_768

export function readCpuTimes(pids: readonly number[]): CpuTimes {
  const stats = pids.map(pid => readText(`/proc/${pid}/stat`)).filter(text => text !== '')
  // Fields 14 to 17 hold the CPU times. Count from the last `)`, because the command in field 2 can
  // contain spaces and `)`.
  const ticks = stats.flatMap(text =>
    text
      .slice(text.lastIndexOf(')') + 2)
      .split(' ')
      .slice(11, 15),
  )
  const threads = pids
    .slice(0, THREADS_MAX)
    .flatMap(pid => listThreadPaths(pid, THREADS_MAX / pids.length))
  const waitsMs = threads.flatMap(thread => {
    const [, waitNs] = readText(`${thread}/schedstat`).split(' ')
    return waitNs === undefined ? [] : [[thread, Number(waitNs) / 1e6] as const]
  })
  return {
    runMs: ticks.reduce((sum, count) => sum + Number(count), 0) * TICK_MS,
    waitsMs: new Map(waitsMs),
    isComplete: stats.length === pids.length,
  }
}

/**
 * Returns the cgroup of a process, and its CPU limit in cores. Undefined if there is no limit, or if the
 * process is in the agent's own cgroup.
 */
export function readCpuLimit(
  pid: number,
): { readonly cgroup: string; readonly cores: number } | undefined {
  const cgroup = readCpuCgroup(pid)
  if (cgroup === undefined || cgroup === readCpuCgroup('self')) return undefined
  const inVersion1 = () =>
    `${readText(`${cgroup}/cpu.cfs_quota_us`)} ${readText(`${cgroup}/cpu.cfs_period_us`)}`
  const [quota, period] = (readText(`${cgroup}/cpu.max`) || inVersion1()).split(' ')
  const cores = Number(quota) / Number(period)
  return cores > 0 ? { cgroup, cores } : undefined
}

/**
 * Counts the connections that are waiting to be accepted on `port`, in the network namespace of the
 * process `pid`.
 */
export function readBacklog(pid: number, port: number): number {
  const hexPort = port.toString(16).toUpperCase().padStart(4, '0')
  const listener = new RegExp(`^ *\\d+: \\w+:${hexPort} \\S+ 0A \\w+:(\\w+) `, 'gm')
  const tables = ['tcp', 'tcp6']
    .map(name => readListeningSocketRows(`/proc/${pid}/net/${name}`))
    .join('\n')
  return [...tables.matchAll(listener)].reduce(
    (sum, [, hex = '0']) => sum + Number.parseInt(hex, 16),
    0,
  )
}

function listThreadPaths(pid: number, countMax: number): string[] {
  const ids = readOrFallback([], () => readdirSync(`/proc/${pid}/task`))
  const oldestFirst = ids.sort((a, b) => Number(a) - Number(b))
  return oldestFirst.slice(0, Math.max(1, countMax)).map(id => `/proc/${pid}/task/${id}`)
}

function readCpuCgroup(pid: number | 'self'): string | undefined {
  const text = readText(`/proc/${pid}/cgroup`)
  const inVersion1 = /^\d+:(?:\w+,)*cpu(?:,\w+)*:(.*)$/m.exec(text)?.[1]
  if (inVersion1 !== undefined) return `${CGROUPS}/cpu${inVersion1}`
  const path = /^0::(.*)$/m.exec(text)?.[1]
  return path === undefined ? undefined : CGROUPS + path
}

/**
 * Reads the listening sockets at the start of a socket table. Stops at the first connection, because a
 * host can have 100,000 connections.
 */
function readListeningSocketRows(path: string): string {
  return readOrFallback('', () => {
    const file = openSync(path, 'r')
    try {
      const page = Buffer.alloc(4_096)
      let text = ''
      while (text.length < SOCKET_TABLE_BYTES_MAX && !/^ *\d+: \S+ \S+ (?!0A)\w\w /m.test(text)) {
        const length = readSync(file, page)
        if (length === 0) break
        text += page.toString('latin1', 0, length)
      }
      return text
    } finally {
      closeSync(file)
    }
  })
}

function readText(path: string): string {
  return readOrFallback('', () => readFileSync(path, 'utf8'))
}

/**
 * Returns the result of `read`, or `fallback` if it throws. Errors are expected, because a process can
 * exit at any time, and some kernels lack some of the files.
 */
function readOrFallback<T>(fallback: T, read: () => T): T {
  try {
    return read()
  } catch {
    return fallback
  }
}
