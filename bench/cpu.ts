/** Reads the CPU time and the memory of processes from `/proc`. */
import { readdirSync, readFileSync } from 'node:fs'
import { tryProcAccess } from '../src/base/tools/index.ts'

/**
 * Returns the CPU time of all of a process's threads, in milliseconds. It reads `schedstat`, which is
 * more precise than the clock ticks in `stat`.
 */
export function cpuMs(pid: number): number {
  const threads = readdirSync(`/proc/${pid}/task`)
  // A thread may exit after it was listed.
  const ns = threads.map(id =>
    tryProcAccess(0, () =>
      Number(readFileSync(`/proc/${pid}/task/${id}/schedstat`, 'utf8').split(' ')[0]),
    ),
  )
  return ns.reduce((sum, threadNs) => sum + threadNs, 0) / 1e6
}

/** Reads a size such as `VmRSS` from `/proc/PID/status`, in MiB. */
export function statusMib(pid: number, key: string): number {
  const text = readFileSync(`/proc/${pid}/status`, 'utf8')
  return Number(new RegExp(`^${key}:\\s+(\\d+) kB`, 'm').exec(text)?.[1]) / 1024
}
