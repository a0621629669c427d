/**
 * Measures how long a process leaves a request unanswered by its own fault. In the fuzz, three agents, the attacker
 * and the load share one machine, which real hosts do not. So the time in the kernel's run queue does not count.
 */
import { readFileSync } from 'node:fs'

/** The shortest suspicion of the default profile. After a longer silence, the others could call the agent dead (docs/decisions/0051). */
export const SILENCE_MS_MAX = 4_000

/**
 * Starts a stopwatch. @returns a function that reads it. `ownMs` is the time in which the main thread of `pid` has
 * computed, was blocked or was stopped. If the kernel keeps no such numbers, it equals `wallMs`
 */
export function timeSilence(pid: number): () => { wallMs: number; ownMs: number } {
  const before = timesOf(pid)
  const startMs = performance.now()
  return () => {
    const wallMs = performance.now() - startMs
    const after = timesOf(pid)
    // Both processes can wait at once, and that time is subtracted twice. The CPU time counts in any case.
    const queuedMs = Math.max(0, after.queuedMs - before.queuedMs)
    const ownMs = Math.max(after.cpuMs - before.cpuMs, wallMs - queuedMs)
    return { wallMs: Math.round(wallMs), ownMs: Math.round(ownMs) }
  }
}

/** `queuedMs` also has the time of this process, which needs a CPU to send the request and to read the response. */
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
    return [] // the process may have ended
  }
}
