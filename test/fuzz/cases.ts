import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { type Random, seededRandom } from '../../src/base/tools/index.ts'
import { mutated } from './mutate.ts'
import type { Target } from './target.ts'

/** The message that a worker thread sends when it is ready for jobs. */
export const READY = 'ready'

/**
 * Indexes into the array that a worker thread shares with the main thread. `CASE` holds the number of
 * the current case, and `OVER` is set to 1 to make the worker stop after that case.
 */
export const CASE = 0
export const OVER = 1

/**
 * A range of a target's cases. For a given seed, case `n` is the same in every run, regardless of what
 * ran before it.
 */
export interface Job {
  readonly target: string
  readonly seed: number
  /** The first case, a multiple of the target's `stateCases` unless one case is replayed. */
  readonly from: number
  readonly count: number
}

export interface JobResult {
  readonly accepted: number
  readonly refused: number
  readonly slowest: { readonly nth: number; readonly ms: number }
  /** The heap in use after the last case, measured after a garbage collection. */
  readonly heapBytes: number
}

/** A case that threw an unexpected error, instead of accepting or refusing its input. */
export interface Escape {
  readonly nth: number
  readonly sample: string
  readonly hex: string
  readonly what: string
}

/**
 * Runs a job's cases in order. The target's state is recreated every `stateCases` cases, so a job that
 * starts partway through a state's lifetime first runs that state's earlier cases.
 * @param onCase called with the number of each case before it runs
 * @param isOver called before each case. If it returns true, the result covers the cases run so far
 */
export async function runCases(
  target: Target,
  { seed, from, count }: Job,
  onCase: (nth: number) => void,
  isOver: () => boolean = () => false,
): Promise<JobResult | Escape> {
  let accepted = 0
  let refused = 0
  let slowest = { nth: from, ms: 0 }
  const start = from - (from % target.stateCases)
  let run = target.start(stateRandom(seed, start))
  for (let nth = start; nth < from + count && !isOver(); nth++) {
    if (nth % target.stateCases === 0) run = target.start(stateRandom(seed, nth))
    onCase(nth)
    const random = caseRandom(seed, nth)
    const { sample, bytes } = mutated(target, random)
    const startMs = performance.now()
    try {
      const outcome = run(sample, bytes, random)
      if (typeof outcome === 'boolean' ? outcome : await outcome) accepted++
      else refused++
    } catch (failure) {
      const what = failure instanceof Error ? (failure.stack ?? failure.message) : String(failure)
      return { nth, sample: sample.name, hex: Buffer.from(bytes).toString('hex'), what }
    }
    let ms = performance.now() - startMs
    if (ms > SLOW_MS && target.stateCases === 1) ms = Math.min(ms, await timeOf(target, seed, nth))
    if (ms > slowest.ms) slowest = { nth, ms }
  }
  return { accepted, refused, slowest, heapBytes: heapBytes() }
}

/**
 * A stateless case that is slower than this is timed again, because other processes may have had the
 * CPU.
 */
const SLOW_MS = 20

async function timeOf(target: Target, seed: number, nth: number): Promise<number> {
  const random = caseRandom(seed, nth)
  const { sample, bytes } = mutated(target, random)
  const run = target.start(stateRandom(seed, nth))
  const startMs = performance.now()
  await run(sample, bytes, random)
  return performance.now() - startMs
}

/** Returns a case's input, for display. */
export function inputOf(
  target: Target,
  seed: number,
  nth: number,
): { sample: string; bytes: Uint8Array } {
  const { sample, bytes } = mutated(target, caseRandom(seed, nth))
  return { sample: sample.name, bytes }
}

/**
 * Returns a different generator for each case of a seed. The multiplier of `nth` is odd, so the derived
 * seeds only repeat after 2^32 cases.
 */
function caseRandom(seed: number, nth: number): Random {
  return seededRandom(Math.imul(seed, 0x85eb_ca6b) + Math.imul(nth, 0x9e37_79b1))
}

function stateRandom(seed: number, nth: number): Random {
  return caseRandom(~seed, nth)
}

/** Measures the heap after a garbage collection, so that only reachable memory counts. */
function heapBytes(): number {
  setFlagsFromString('--expose_gc')
  const collect = runInNewContext('gc') as () => void
  collect()
  collect() // V8 frees buffers in the background, and the next collection waits for that
  const { heapUsed, arrayBuffers } = process.memoryUsage()
  return heapUsed + arrayBuffers
}
