/** Reads the CPU time and the memory of processes from `/proc`. */
import { readdirSync, readFileSync } from 'node:fs'

/** Milliseconds of CPU time of all threads, from the scheduler's account, which is finer than the ticks of `stat`. */
export function cpuMs(pid: number): number {
  const threads = readdirSync(`/proc/${pid}/task`)
  const ns = threads.map(id =>
    Number(readFileSync(`/proc/${pid}/task/${id}/schedstat`, 'utf8').split(' ')[0]),
  )
  return ns.reduce((sum, threadNs) => sum + threadNs, 0) / 1e6
}

/** A size of `status`, such as `VmRSS`, in MiB. */
export function statusMib(pid: number, key: string): number {
  const text = readFileSync(`/proc/${pid}/status`, 'utf8')
  return Number(new RegExp(`^${key}:\\s+(\\d+) kB`, 'm').exec(text)?.[1]) / 1024
}
