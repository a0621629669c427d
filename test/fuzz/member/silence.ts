/**
 * Measures how long a process leaves a request unanswered, excluding the time that it spends in the
 * kernel's run queue. That time is excluded because the fuzz test runs three agents, the attacker and
 * the load generator on one machine, whereas real hosts don't share their CPUs.
 */
import { readFileSync } from 'node:fs'

/**
 * The shortest suspicion timeout in the default gossip profile. If an agent is unresponsive for longer,
 * the other members could declare it dead (docs/decisions/0051).
 */
export const SILENCE_MS_MAX = 4_000

/**
 * Starts a stopwatch, and returns a function that reads it. `ownMs` is the time that the main thread of
 * `pid` spent running, blocked or stopped. It equals `wallMs` if the kernel doesn't provide scheduler
 * statistics.
 */
export function timeSilence(pid: number): () => { wallMs: number; ownMs: number } {
  const before = timesOf(pid)
  const startMs = performance.now()
  return () => {
    const wallMs = performance.now() - startMs
    const after = timesOf(pid)
    // If both processes wait for a CPU at once, that time is subtracted twice, so use the CPU time as a
    // lower bound.
    const queuedMs = Math.max(0, after.queuedMs - before.queuedMs)
    const ownMs = Math.max(after.cpuMs - before.cpuMs, wallMs - queuedMs)
    return { wallMs: Math.round(wallMs), ownMs: Math.round(ownMs) }
  }
}

/**
 * `queuedMs` includes this process's time in the run queue, because it also needs a CPU to send the
 * request and read the response.
 */
function timesOf(pid: number): { cpuMs: number; queuedMs: number } {
  const [cpuMs = 0, queuedMs = 0] = schedstatMsOf(pid)
  return { cpuMs, queuedMs: queuedMs + (schedstatMsOf(process.pid)[1] ?? 0) }
}

function schedstatMsOf(pid: number): number[] {
  try {
    return readFileSync(`/proc/${pid}/schedstat`, 'utf8')
      .split(' ', 2)
      .map(ns => Number(ns) / 1e6)
  } catch {
    return [] // the process may have exited
  }
}
