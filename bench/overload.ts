/** Measures how soon response times recover after a traffic surge, and after a replica hangs. */
import { setTimeout as pause } from 'node:timers/promises'
import { get } from '../src/sandbox/drivers/get.ts'
import { median } from '../test/harness/median.ts'
import { Tier } from '../test/harness/tier.ts'
import { eventually } from '../test/harness/wait.ts'
import type { Bench } from './bench.ts'
import { HAND_WRITTEN, HOSTS, MAKES, type Make, WORK_MS, WORKERS, writeApp } from './overload-makes.ts'

const FULL_PER_SECOND = (HOSTS.length * WORKERS * 1000) / WORK_MS
const SURGE = {
  usualPerSecond: 0.85 * FULL_PER_SECOND,
  perSecond: 1.5 * FULL_PER_SECOND,
  beforeMs: 3000,
  lastsMs: 5000,
  /**
   * Response times are normal once their median is at most `normalMs` in each of `normalSeconds`
   * consecutive seconds.
   */
  normalMs: 1.5 * WORK_MS,
  normalSeconds: 3,
  /** In theory, the queue is empty 17 s after the surge. */
  afterMsMax: 40_000,
}
const HANG = {
  perSecond: 10,
  beforeMs: 2000,
  /**
   * A request that takes longer than this is stuck on the hung replica, because the other replicas have
   * spare capacity.
   */
  caughtMs: 1500,
  /**
   * The hung replica counts as out of rotation once no request has become stuck on it for this long.
   */
  outMs: 3000,
  afterMsMax: 22_000,
}

interface Visit {
  readonly sentMs: number
  /** Infinity until a successful response arrives. */
  tookMs: number
  /** The PID of the gunicorn master whose worker responded. */
  master?: number
}

/** Times are in milliseconds. Infinity means that the event never happened. */
interface Figures {
  readonly normalMs: number
  readonly failed: number
  readonly outMs: number
  readonly caught: number
  /** Undefined if the setup doesn't replace hung replicas. */
  readonly successorMs: number | undefined
}

export async function overloadTable(bench: Bench): Promise<void> {
  const rows = new Map<Make, Figures>()
  for (const make of MAKES) {
    bench.note(make.name)
    await using tier = await Tier.open()
    writeApp(tier)
    await make.start(tier)
    const visitors = new Visitors(`${tier.site}work`)
    await visitors.meetAllWorkers()
    const figures = { ...(await surge(visitors)), ...(await hang(tier, visitors, make)) }
    bench.each(make.name, figures)
    rows.set(make, figures)
  }
  const handMs = rows.get(HAND_WRITTEN)?.normalMs ?? Number.NaN
  console.log()
  printLine('a surge, and a hang, s (n=1)', [
    'normal',
    'ratio',
    'failed',
    'hung out',
    'caught',
    'successor',
  ])
  for (const [{ name }, { normalMs, failed, outMs, caught, successorMs }] of rows) {
    const ratio = Number.isFinite(normalMs + handMs) ? (normalMs / handMs).toFixed(2) : '–'
    printLine(name, [seconds(normalMs), ratio, failed, seconds(outMs), caught, seconds(successorMs)])
  }
}

async function surge(visitors: Visitors): Promise<Pick<Figures, 'normalMs' | 'failed'>> {
  const before = await visitors.send(SURGE.usualPerSecond, SURGE.beforeMs)
  const during = await visitors.send(SURGE.perSecond, SURGE.lastsMs)
  const endMs = performance.now()
  const isNormal = (visits: readonly Visit[]) => Number.isFinite(normalFromMs(visits))
  const after = await visitors.send(SURGE.usualPerSecond, SURGE.afterMsMax, isNormal)
  await visitors.settled()
  const failed = [...before, ...during, ...after].filter(
    ({ tookMs }) => !Number.isFinite(tookMs),
  ).length
  return { normalMs: Math.max(0, normalFromMs(after) - endMs), failed }
}

/**
 * Returns the send time of the request at which the median response time became normal again, or
 * Infinity if that hasn't happened yet.
 */
function normalFromMs(visits: readonly Visit[]): number {
  const perSecond = Math.round(SURGE.usualPerSecond)
  const isNormalSecond = (from: number) =>
    from + perSecond <= visits.length &&
    median(visits.slice(from, from + perSecond).map(({ tookMs }) => tookMs)) <= SURGE.normalMs
  const offsets = Array.from({ length: SURGE.normalSeconds }, (_, second) => second * perSecond)
  const first = visits.find((_, from) => offsets.every(offset => isNormalSecond(from + offset)))
  return first?.sentMs ?? Number.POSITIVE_INFINITY
}

async function hang(
  tier: Tier,
  visitors: Visitors,
  { replaces }: Make,
): Promise<Omit<Figures, 'normalMs' | 'failed'>> {
  const before = await visitors.send(HANG.perSecond, HANG.beforeMs)
  const victim = before.findLast(({ master }) => master !== undefined)?.master
  if (victim === undefined) throw new Error('no replica answers after the surge')
  const known = new Set(visitors.workers.keys())
  await tier.exec(
    'kill',
    '-s',
    'STOP',
    ...[victim, ...(visitors.workers.get(victim) ?? [])].map(String),
  )
  const hungMs = performance.now()
  const isFromSuccessor = ({ master }: Visit) => master !== undefined && !known.has(master)
  const visits = await visitors.send(HANG.perSecond, HANG.afterMsMax)
  const endMs = performance.now()
  await pause(HANG.caughtMs)
  const caught = visits.filter(({ tookMs }) => tookMs > HANG.caughtMs)
  const lastMs = caught.at(-1)?.sentMs ?? hungMs
  const successorMs = visits.find(isFromSuccessor)?.sentMs ?? Number.POSITIVE_INFINITY
  return {
    outMs: endMs - lastMs < HANG.outMs ? Number.POSITIVE_INFINITY : lastMs - hungMs,
    caught: caught.length,
    successorMs: replaces ? successorMs - hungMs : undefined,
  }
}

/** Sends GET requests at a fixed rate, each on a new connection, however slow the responses are. */
class Visitors {
  /** The pids of the workers that have answered, by the pid of their master. */
  readonly workers = new Map<number, Set<number>>()
  readonly #url: string
  readonly #asked: Promise<void>[] = []

  constructor(url: string) {
    this.#url = url
  }

  async meetAllWorkers(): Promise<void> {
    const countWorkers = async () => {
      for (let i = 0; i < HOSTS.length * WORKERS; i++) this.#visit()
      await this.settled()
      return [...this.workers.values()].flatMap(pids => [...pids]).length
    }
    await eventually(countWorkers, count => count >= HOSTS.length * WORKERS)
  }

  /** Sends requests and returns them, without waiting for the last responses. */
  async send(
    perSecond: number,
    forMs: number,
    isEnough: (visits: readonly Visit[]) => boolean = () => false,
  ): Promise<Visit[]> {
    const startMs = performance.now()
    const visits: Visit[] = []
    while (visits.length < (perSecond * forMs) / 1000 && !isEnough(visits)) {
      visits.push(this.#visit())
      await pause(Math.max(0, startMs + (1000 * visits.length) / perSecond - performance.now()))
    }
    return visits
  }

  /** Resolves when each request has a response, or has failed. */
  async settled(): Promise<void> {
    await Promise.all(this.#asked.splice(0))
  }

  #visit(): Visit {
    const visit: Visit = { sentMs: performance.now(), tookMs: Number.POSITIVE_INFINITY }
    this.#asked.push(this.#ask(visit).catch(() => undefined)) // `tookMs` shows the failure
    return visit
  }

  async #ask(visit: Visit): Promise<void> {
    const { status, body } = await get(this.#url)
    const [master, worker] = body.split(' ').map(Number)
    if (status !== 200 || master === undefined || worker === undefined) return
    visit.tookMs = performance.now() - visit.sentMs
    visit.master = master
    this.workers.set(master, (this.workers.get(master) ?? new Set<number>()).add(worker))
  }
}

function printLine(name: string, cells: readonly (string | number)[]): void {
  console.log(`${name.padEnd(30)}${cells.map(cell => String(cell).padStart(11)).join('')}`)
}

function seconds(ms: number | undefined): string {
  if (ms === undefined) return '–'
  return Number.isFinite(ms) ? (ms / 1000).toFixed(1) : 'never'
}
