/**
 * Stores a week of this load balancer's traffic metrics on disk. See docs/decisions/0039 for the
 * reasoning.
 */
import { join } from 'node:path'
import * as z from 'zod'
import type { Range } from '../../cluster/api/index.ts'
import { type Clock, type Log, messageOf } from '../../base/tools/index.ts'
import { LineFiles } from './drivers/line-files.ts'
import {
  addRollup,
  ALL_POOLS,
  count,
  emptyRollup,
  type Rollup,
  RollupJson,
  serializeRollup,
  rollupSchema,
  SERVERS_MAX,
  startOfStep,
  withoutPaths,
} from './rollup.ts'

const MINUTE_MS = 60_000
const HOUR_MS = 60 * MINUTE_MS

/** The length and the step size of each chart range. */
export const STEPS = {
  '10m': { rangeMs: 10 * MINUTE_MS, stepMs: 10_000 },
  '1h': { rangeMs: HOUR_MS, stepMs: 10_000 },
  '24h': { rangeMs: 24 * HOUR_MS, stepMs: 5 * MINUTE_MS },
  '7d': { rangeMs: 168 * HOUR_MS, stepMs: 30 * MINUTE_MS },
} as const satisfies Record<Range, object>

/** The ranges that are saved to disk, each in separate files. The first range has the finest steps. */
const KEPT_RANGES = ['1h', '24h', '7d'] as const
/**
 * The size limit of each of the six files, which is enough for about 150 busy pools. With more pools,
 * the oldest metrics are dropped early.
 */
const FILE_BYTES_MAX = 8 * 2 ** 20
const ROLLUPS_MAX = 400
/**
 * The period that the recent traffic counts cover. The counts are summed in steps of 10 s, and begin at
 * the start of a step, so the actual period can be up to 10 s shorter.
 */
export const RECENT_MS = 5 * MINUTE_MS

/** One load balancer's response to a query for traffic counts. */
export const Counts = z.object({
  /** The time of the response, according to the responding load balancer's clock. */
  untilMs: count,
  /**
   * The time of the load balancer's oldest metrics. The period before this time isn't treated as a gap,
   * because the load balancer may be new.
   */
  sinceMs: count.optional(),
  /** One rollup per step. The rollups contain only the queried pool, and no failures. */
  steps: z.array(RollupJson).max(ROLLUPS_MAX),
  /**
   * The totals for the whole range. If the query has no range, they cover the last 5 minutes and
   * contain no paths.
   */
  whole: RollupJson,
  /** The rates of the last second. Present only if the query has no range and HAProxy is responding. */
  second: RollupJson.optional(),
  /**
   * The rates of the last second for each server, keyed by server ID. Present only if the query asks
   * for servers.
   */
  servers: rollupSchema(SERVERS_MAX).optional(),
  lacks: z.array(z.enum(['log-off', 'log-unknown', 'unsaved'])).max(3),
})
export type Counts = z.output<typeof Counts>

/** Serializes counts into the form that the `Counts` schema parses. */
export function serializeCounts({ steps, whole, second, servers, ...rest }: Counts) {
  return {
    ...rest,
    steps: steps.map(step => serializeRollup(step)),
    whole: serializeRollup(whole),
    second: second && serializeRollup(second),
    servers: servers && serializeRollup(servers, SERVERS_MAX),
  }
}

export interface MetricQuery {
  readonly range: Range
  /** The pool to report on. Defaults to all pools combined. */
  readonly pool?: string | undefined
}

interface Tier {
  readonly stepMs: number
  readonly files: LineFiles
  /** The rollup of the current step, which hasn't been written to disk yet. */
  open: Rollup | undefined
}

/**
 * Stores this load balancer's traffic metrics on disk at three resolutions. If the agent is killed,
 * only the last 10 s are lost, because the unfinished coarser steps are rebuilt from the finest steps.
 */
export class TrafficStore implements AsyncDisposable {
  readonly #deps: { readonly clock: Clock; readonly log: Log }
  readonly #tiers: readonly Tier[]
  #isUnsaved = false
  /** The finest steps of the last 5 minutes, keyed by their start time. */
  readonly #recentSteps = new Map<number, Rollup>()
  /**
   * The cached sum of `#recentSteps`. New samples are added to it directly, so the steps only have to
   * be added up again when a new step begins.
   */
  #recent = emptyRollup(0)

  constructor(directory: string, deps: { readonly clock: Clock; readonly log: Log }) {
    this.#deps = deps
    this.#tiers = KEPT_RANGES.map(range => {
      const { rangeMs, stepMs } = STEPS[range]
      const limits = { linesMax: rangeMs / stepMs + 10, bytesMax: FILE_BYTES_MAX }
      return {
        stepMs,
        files: new LineFiles(join(directory, `${range}.jsonl`), limits),
        open: undefined,
      }
    })
  }

  /**
   * Restores the in-memory state from the 10-second steps on disk: the counts of the last 5 minutes,
   * and the unfinished 5-minute and 30-minute steps. Call this before `add`. Never throws.
   */
  async load(): Promise<void> {
    const [finest, ...longer] = this.#tiers as [Tier, ...Tier[]]
    const lastLines: string[] = []
    // Read enough of the finest steps to cover one of the coarsest steps. Allow for 100 extra lines,
    // because the agent writes an additional line each time it stops.
    const linesMax = STEPS['7d'].stepMs / finest.stepMs + 100
    await this.#read(finest, line => lastLines.push(line) > linesMax && lastLines.shift())
    const rollups = lastLines.flatMap(line => parseRollupLine(line) ?? [])
    for (const rollup of rollups) this.#addToRecentSum(rollup)
    for (const tier of longer) {
      const stepOf = (atMs: number) => startOfStep(atMs, tier.stepMs)
      const lastStep = stepOf(rollups.at(-1)?.atMs ?? 0)
      let isWritten = false
      await this.#read(tier, line => (isWritten = stepOf(parseLineTime(line)) === lastStep))
      if (isWritten) continue
      for (const rollup of rollups) if (stepOf(rollup.atMs) === lastStep) this.#addToTier(tier, rollup)
    }
  }

  /** Adds the rollup of one sample to every resolution. */
  add(rollup: Rollup): void {
    for (const tier of this.#tiers) this.#addToTier(tier, rollup)
    this.#addToRecentSum(rollup)
  }

  /** Returns the counts of the last 5 minutes, from memory. */
  recentCounts(): Counts {
    const untilMs = Math.round(this.#deps.clock.wallMs())
    return { untilMs, steps: [], whole: this.#recentSum(), lacks: [] }
  }

  /** Returns the stored metrics for a query. Never throws: unreadable data appears as a gap. */
  async readCounts({ range, pool = ALL_POOLS }: MetricQuery): Promise<Counts> {
    const { rangeMs, stepMs } = STEPS[range]
    const tier = this.#tiers.find(kept => kept.stepMs === stepMs) as Tier
    const untilMs = Math.round(this.#deps.clock.wallMs())
    const fromMs = startOfStep(untilMs - rangeMs, stepMs) + stepMs
    const steps = new Map<number, Rollup>()
    const whole = emptyRollup(fromMs)
    const isQueried = (name: string) => pool === ALL_POOLS || name === pool
    let sinceMs: number | undefined
    const addLine = (line: string) => {
      const atMs = parseLineTime(line)
      if (atMs <= untilMs) sinceMs = Math.min(sinceMs ?? atMs, atMs)
      const rollup = atMs >= fromMs && atMs <= untilMs ? parseRollupLine(line) : undefined
      if (rollup === undefined) return
      addRollup(whole, rollup, (tally, name) => (isQueried(name) ? tally : undefined))
      addRollup(getOrCreateStepRollup(steps, atMs, stepMs), rollup, (tally, name) =>
        name === pool ? withoutPaths(tally) : undefined,
      )
    }
    // Serialize the rollup of the current time step (`tier.open`) first, because it may be written to
    // disk while the files are being read.
    const open = tier.open && toStoredLine(tier.open)
    await this.#read(tier, addLine)
    if (open !== undefined) addLine(open)
    return {
      untilMs,
      sinceMs,
      steps: [...steps.values()],
      whole,
      lacks: this.#isUnsaved ? ['unsaved'] : [],
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#saveOpenRollup(this.#tiers[0] as Tier)
  }

  #addToRecentSum(rollup: Rollup): void {
    const sum = this.#recentSum()
    if (rollup.atMs < sum.atMs || rollup.atMs >= sum.atMs + RECENT_MS) return
    addRollup(sum, rollup, withoutPaths)
    addRollup(
      getOrCreateStepRollup(this.#recentSteps, rollup.atMs, STEPS['1h'].stepMs),
      rollup,
      withoutPaths,
    )
  }

  #recentSum(): Rollup {
    const { stepMs } = STEPS['1h']
    const fromMs = startOfStep(Math.round(this.#deps.clock.wallMs()) - RECENT_MS, stepMs) + stepMs
    if (this.#recent.atMs === fromMs) return this.#recent
    this.#recent = emptyRollup(fromMs)
    for (const [atMs, step] of this.#recentSteps)
      if (atMs >= fromMs && atMs < fromMs + RECENT_MS) addRollup(this.#recent, step)
      else this.#recentSteps.delete(atMs)
    return this.#recent
  }

  #addToTier(tier: Tier, rollup: Rollup): void {
    const { open, stepMs } = tier
    if (open && startOfStep(open.atMs, stepMs) !== startOfStep(rollup.atMs, stepMs))
      void this.#saveOpenRollup(tier)
    addRollup((tier.open ??= emptyRollup(rollup.atMs)), rollup)
  }

  async #saveOpenRollup(tier: Tier): Promise<void> {
    const { open } = tier
    tier.open = undefined
    if (open === undefined) return
    try {
      await tier.files.append(toStoredLine(open))
      this.#isUnsaved = false
    } catch (failure) {
      if (!this.#isUnsaved) this.#warn('save', failure)
      this.#isUnsaved = true
    }
  }

  #read(tier: Tier, onLine: (line: string) => unknown): Promise<void> {
    return tier.files.read(onLine).catch(failure => this.#warn('read', failure))
  }

  #warn(verb: 'read' | 'save', failure: unknown): void {
    const text = `cannot ${verb} traffic metrics, so the charts will have a gap; requests are not affected`
    this.#deps.log.warn({ reason: messageOf(failure) }, text)
  }
}

function getOrCreateStepRollup(rollups: Map<number, Rollup>, atMs: number, stepMs: number): Rollup {
  const startMs = startOfStep(atMs, stepMs)
  const rollup = rollups.get(startMs) ?? emptyRollup(startMs)
  rollups.set(startMs, rollup)
  return rollup
}

function toStoredLine(rollup: Rollup): string {
  return JSON.stringify(serializeRollup(rollup))
}

/**
 * Parses only the timestamp at the start of a stored line, so that lines outside a range can be skipped
 * without parsing their JSON.
 * @returns NaN if the line is corrupt.
 */
function parseLineTime(line: string): number {
  return Number(/^\[(\d{1,15}),/.exec(line)?.[1])
}

/** Parses a stored line. Returns undefined if the line is corrupt. */
function parseRollupLine(line: string): Rollup | undefined {
  try {
    return RollupJson.parse(JSON.parse(line))
  } catch {
    return undefined
  }
}
