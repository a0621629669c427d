import { type Clock, sleep } from '../../../base/tools/index.ts'
import type { ServiceStatus } from '../status.ts'
import type { Supervisor } from './supervisor.ts'

interface MemoryLimitsDeps {
  readonly clock: Clock
  readonly supervisor: Supervisor
  readonly measureMemory: (
    services: readonly ServiceStatus[],
  ) => Promise<{ instanceId: string; bytes: number }[]>
}

/**
 * The pause between two memory samples: `timesSample` times as long as the last sample took, within the
 * limits. A sample reads all of /proc, so it is slow on a host with many processes.
 */
const PAUSE = { msMin: 500, msMax: 2_000, timesSample: 50 }

/**
 * Measures the memory of each ready or stopping instance that has a `mem_limit`, and reports it to the
 * supervisor. Repeats that until `signal` aborts.
 */
export async function watchMemoryLimits(
  { clock, supervisor, measureMemory }: MemoryLimitsDeps,
  signal: AbortSignal,
): Promise<void> {
  const limited = () =>
    supervisor
      .services()
      .filter(({ spec }) => spec.mem_limit !== undefined)
      .filter(({ state }) => state === 'ready' || state === 'stopping')
  const pauseAfter = (tookMs: number) =>
    Math.min(PAUSE.msMax, Math.max(PAUSE.msMin, tookMs * PAUSE.timesSample))
  while (!signal.aborted) {
    await supervisor.waitUntil(() => limited().length > 0, undefined, signal)
    const startedMs = clock.nowMs()
    const measured = signal.aborted ? [] : await measureMemory(limited())
    // The largest replica gets the first turn.
    for (const { instanceId, bytes } of measured.toSorted((a, b) => b.bytes - a.bytes))
      supervisor.reportMemory(instanceId, bytes)
    await sleep(clock, pauseAfter(clock.nowMs() - startedMs), signal).catch(() => undefined)
  }
}
