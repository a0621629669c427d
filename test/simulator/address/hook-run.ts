/** One randomized test of `failover.hook`. See docs/internals/simulation.md. */
import { type Random, seededRandom } from '../../../src/base/tools/index.ts'
import {
  type Application,
  BALANCERS,
  FAULT_KINDS,
  type FaultKind,
  FLOATING,
  HookSite,
} from './hook-site.ts'

/**
 * The known limitations: cases in which two hosts don't have enough information to decide correctly.
 * Each text is the first cell of a row in the table of network partitions in
 * docs/guides/high-availability.md.
 */
export const LIMITS = {
  cut: "The hosts can't reach each other at all",
  death: 'During a partition, the host that receives the traffic dies',
  ports: 'During a partition, ports open or close, or a load balancer boots',
} as const

export interface HookOutcome {
  readonly moves: number
  readonly problems: readonly string[]
  /** One entry for each failed check that was excused by a known limitation. */
  readonly excuses: readonly (keyof typeof LIMITS)[]
}

const STEPS = 8
const FAULTS_MAX = 2
/**
 * All of the failover's delays end within `SETTLE_MS`. No traffic may move in the `REST_MS` after it.
 */
const SETTLE_MS = 70_000
const REST_MS = 25_000

/**
 * Injects overlapping faults and repairs them. Then starts or repairs one fault at a time, and checks
 * each failover that follows.
 * @param print called with a log line for each event
 */
export async function runHook(seed: number, print?: (line: string) => void): Promise<HookOutcome> {
  const random = seededRandom(seed)
  const site = new HookSite(seed, pick(random, ['DNS', FLOATING]), applicationsOf(random))
  print?.(`${site.ip}: ${JSON.stringify(site.applications)}`)
  const judge = new Judge(site, print)
  const faults: [string, FaultKind][] = []
  const change = () => {
    const repairs = faults.length >= FAULTS_MAX || (faults.length > 0 && random.below(3) === 0)
    const [host, kind] = repairs
      ? pick(random, faults)
      : [pick(random, BALANCERS), pick(random, FAULT_KINDS)]
    const index = faults.findIndex(fault => fault[0] === host && fault[1] === kind)
    if (index < 0) faults.push([host, kind])
    else faults.splice(index, 1)
    print?.(`${site.clock.nowMs() / 1_000} s: ${index < 0 ? '' : 'repaired: '}${host} ${kind}`)
    return [host, kind] as const
  }
  // In the first phase, the faults overlap. Once they are repaired, they must have no lasting effect.
  for (let step = 0; step < STEPS; step++) {
    await site.run(random.below(12_000))
    site.toggle(...change())
  }
  for (const fault of faults.splice(0)) site.toggle(...fault)
  await site.run(SETTLE_MS)
  if (site.servedAt().length < site.applications.length)
    judge.problems.push('without a fault, a name is not served')
  for (let step = 0; step < STEPS; step++) await judge.follow(...change())
  return { moves: site.moves.length, problems: judge.problems, excuses: judge.excuses }
}

class Judge {
  readonly problems: string[] = []
  readonly excuses: (keyof typeof LIMITS)[] = []
  readonly #site: HookSite
  readonly #print: ((line: string) => void) | undefined
  /** The known limitations that apply until the load balancers can reach each other again. */
  readonly #limits = new Set<keyof typeof LIMITS>()

  constructor(site: HookSite, print: ((line: string) => void) | undefined) {
    this.#site = site
    this.#print = print
  }

  async follow(host: string, kind: FaultKind): Promise<void> {
    const site = this.#site
    const other = BALANCERS.find(each => each !== host) ?? ''
    const isWhole = () => site.reaches(host, other) && site.reaches(other, host)
    const wasSeen =
      site.reaches(other, host, true) || site.reaches(host, other) || site.reaches(other, host)
    const startMs = site.clock.nowMs()
    const wasWhole = isWhole()
    site.toggle(host, kind)
    const hasClosedPort = BALANCERS.some(each => site.has(each, 'closed'))
    const boots = kind === 'dead' && !site.has(host, kind)
    if (!wasSeen && site.has(host, kind) && ['dead', 'offline'].includes(kind))
      this.#limits.add('death')
    if (!wasWhole && (kind === 'closed' || (boots && (hasClosedPort || !isWhole()))))
      this.#limits.add('ports')
    await site.run(SETTLE_MS + REST_MS)
    const isBlind = !site.reaches(host, other, true) && !site.reaches(other, host, true)
    const moves = site.moves.filter(({ atMs }) => atMs > startMs)
    for (const { atMs, to, names, gain } of moves) {
      this.#print?.(`${atMs / 1_000} s:   ${names.join()} to ${to} (${gain})`)
      if (gain < 0)
        this.#fail(
          'a move has left fewer names served',
          site.ip === FLOATING && isBlind ? 'cut' : this.#limitOf('ports'),
        )
      if (atMs > startMs + SETTLE_MS) this.#fail('the visitors still move')
    }
    if (
      site.applications.some(({ name }) => moves.filter(({ names }) => names.includes(name)).length > 2)
    )
      this.#fail('the visitors have moved back and forth')
    if (isWhole()) this.#limits.clear()
    this.#judgeEnd()
  }

  #judgeEnd(): void {
    const site = this.#site
    const served = site.servedAt()
    for (const balancer of BALANCERS.filter(each => !site.has(each, 'provider'))) {
      const possible = site.servedAt(balancer)
      const isLost = (name: string) => site.has(site.records.get(name) ?? '', 'dead', 'offline')
      if (possible.some(isLost))
        this.#fail(
          `a dead host keeps a name that ${balancer} can serve`,
          this.#limitOf('death') ?? this.#limitOf('ports'),
        )
      else if (
        site.ip === FLOATING
          ? possible.length > served.length
          : possible.some(name => !served.includes(name))
      )
        this.#fail(`${balancer} could serve more`, this.#limitOf('ports'))
    }
  }

  #limitOf(limit: keyof typeof LIMITS): keyof typeof LIMITS | undefined {
    return this.#limits.has(limit) ? limit : undefined
  }

  #fail(problem: string, excuse?: keyof typeof LIMITS): void {
    this.#print?.(excuse ? `${problem}. ${LIMITS[excuse]}` : `WRONG: ${problem}`)
    if (excuse) this.excuses.push(excuse)
    else this.problems.push(problem)
  }
}

function applicationsOf(random: Random): Application[] {
  const hosts = random.below(3) === 0 ? [...BALANCERS, 'c'] : BALANCERS
  return Array.from({ length: 1 + random.below(4) }, (_, index) => ({
    name: `n${index}`,
    hosts: random.below(3) === 0 ? [pick(random, hosts)] : hosts,
    database: random.below(3) === 0 ? pick(random, hosts) : undefined,
    sleeps: random.below(6) === 0,
  }))
}

function pick<T>(random: Random, items: readonly T[]): T {
  return items[random.below(items.length)] as T
}
