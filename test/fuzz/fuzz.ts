import type { Escape, Job, JobResult } from './cases.ts'
import { CrewMember, type Outcome } from './crew.ts'
import type { Target } from './target.ts'

/**
 * The result of fuzzing one target. `accepted` and `refused` add up to the number of cases, because any
 * other outcome is a failure.
 */
export interface Report {
  readonly target: string
  readonly accepted: number
  readonly refused: number
  readonly slowest: { readonly nth: number; readonly ms: number }
  /**
   * The largest heap growth of any thread between its first and last job, measured after garbage
   * collection.
   */
  readonly heapGrowthBytes: number
  readonly ms: number
}

export interface FuzzOptions {
  readonly cases: number
  readonly seed: number
  readonly onProgress?: (done: number) => void
  /** Ends the run after the cases that are under way. */
  readonly signal?: AbortSignal
}

/** An input caused an unexpected error or a hang. The message includes the command that replays it. */
export class FuzzFailure extends Error {
  constructor(target: string, seed: number, { nth, ...found }: Escape | { nth: number; what: string }) {
    const input = 'hex' in found ? `\nfrom ${found.sample}: ${found.hex}` : ''
    const replay = `replay: npm run fuzz -- --target ${target} --seed ${seed} --case ${nth}`
    super(`case ${nth} of ${target}: ${found.what}${input}\n${replay}`)
  }
}

/**
 * Leaves room for compiled code and allocator overhead, but still detects a leak of 20 bytes per input
 * over a million cases.
 */
const HEAP_GROWTH_BYTES_MAX = 16 << 20
/**
 * The number of jobs per thread into which a target's cases are split. The heap is measured after each
 * job.
 */
const STRETCHES = 8

/**
 * Runs a target's cases on all the worker threads in `crew`.
 * @throws FuzzFailure if a case hangs, or does anything other than accept or refuse its input
 * @throws Error if the heap grows by more than `HEAP_GROWTH_BYTES_MAX`
 */
export async function fuzz(
  target: Target,
  crew: readonly CrewMember[],
  o: FuzzOptions,
): Promise<Report> {
  const stretches = stretchesOf(target, crew.length, o)
  const startMs = performance.now()
  const results = await Promise.all(crew.map(member => runSome(member, stretches, target, o)))
  const all = results.flat()
  const slowest = all.reduce(
    (worst, { slowest: candidate }) => (candidate.ms > worst.ms ? candidate : worst),
    {
      nth: 0,
      ms: 0,
    },
  )
  const growth = Math.max(
    ...results.map(some => (some.at(-1)?.heapBytes ?? 0) - (some[0]?.heapBytes ?? 0)),
  )
  if (growth > HEAP_GROWTH_BYTES_MAX) {
    throw new Error(
      `${target.name}: the heap grew by ${growth} bytes in ${o.cases} cases of seed ${o.seed}`,
    )
  }
  return {
    target: target.name,
    accepted: all.reduce((sum, { accepted }) => sum + accepted, 0),
    refused: all.reduce((sum, { refused }) => sum + refused, 0),
    slowest,
    heapGrowthBytes: growth,
    ms: performance.now() - startMs,
  }
}

/** Splits a target's cases into jobs, each of which starts with a fresh state. */
function stretchesOf(target: Target, threads: number, { cases, seed }: FuzzOptions): Job[] {
  const states = Math.ceil(cases / target.stateCases / threads / STRETCHES)
  const count = Math.max(1, states) * target.stateCases
  const starts = Array.from({ length: Math.ceil(cases / count) }, (_, nth) => nth * count)
  return starts.map(from => ({ target: target.name, seed, from, count: Math.min(count, cases - from) }))
}

/** Runs jobs on one worker thread until none are left, any thread fails, or the run is aborted. */
async function runSome(
  member: CrewMember,
  stretches: Job[],
  target: Target,
  o: FuzzOptions,
): Promise<JobResult[]> {
  const results: JobResult[] = []
  for (
    let job = stretches.shift();
    job !== undefined && o.signal?.aborted !== true;
    job = stretches.shift()
  ) {
    const outcome = await member.run(job, o.signal).catch((failure: unknown) => {
      stretches.length = 0
      throw failure
    })
    if (isFailure(outcome)) {
      stretches.length = 0
      throw new FuzzFailure(target.name, o.seed, outcome)
    }
    results.push(outcome)
    o.onProgress?.(outcome.accepted + outcome.refused)
  }
  return results
}

function isFailure(outcome: Outcome): outcome is Exclude<Outcome, JobResult> {
  return 'what' in outcome
}
