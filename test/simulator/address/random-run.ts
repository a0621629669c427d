/** One randomized test of virtual IP failover. See docs/internals/simulation.md. */
import { FAULTS, Operator, PLANNED } from './events.ts'
import type { Host } from './host.ts'
import { Site } from './site.ts'

export interface AddressRun {
  readonly seed: number
  /**
   * If true, every switchover acts as if `--yes` was given, so it doesn't wait for the previous one.
   */
  readonly forcesMoves: boolean
}

export interface AddressOutcome {
  readonly balancers: number
  readonly moves: number
  readonly problems: readonly string[]
}

const FAULT_COUNT = 12
const PLANNED_COUNT = 10
const FAULT_MS_MAX = 15_000
/** Long enough for all the delays of an election or a graceful shutdown to end. */
const REST_MS = 30_000
const NAMES = Object.keys(FAULTS) as (keyof typeof FAULTS)[]
/** The faults that can be left in place after the other faults have been repaired. */
const LASTING = [
  'loses power',
  'loses HAProxy',
  'gets no response from HAProxy',
  'loses a pool',
  'loses all servers',
  'is drained',
] as const

/** @param print called with a log line for each event */
export function runAddress(run: AddressRun, print?: (line: string) => void): AddressOutcome {
  const site = new Site(run.seed, undefined, print)
  const operator = new Operator(site, run.forcesMoves)
  site.reportLoss = site.random.below(3) * 0.05
  site.clock.advance(site.random.below(15_000))
  const problems = [...throughFaults(site, operator), ...throughPlannedEvents(site, operator)]
  return { balancers: site.hosts.length, moves: site.moves, problems }
}

/** Runs overlapping faults and planned events, and then gives some load balancers a lasting fault. */
function throughFaults(site: Site, operator: Operator): string[] {
  const { clock, random } = site
  for (let count = 0; count < FAULT_COUNT; count++) {
    const repair = begin(site, pick(site, NAMES), pickHost(site))
    clock.after(random.below(FAULT_MS_MAX), repair)
    if (random.below(2) === 0)
      operator.perform(pick(site, PLANNED), pickHost(site), pick(site, site.hosts))
    clock.advance(random.below(6_000))
  }
  clock.advance(REST_MS)
  const afterRepair = problemsAtRest(site, 'after the faults')
  const damaged = site.hosts.filter(() => random.below(2) === 0)
  const repairs = damaged.map(host => begin(site, pick(site, LASTING), host))
  clock.advance(REST_MS)
  const withDamage = problemsAtRest(site, 'with lasting faults')
  for (const repair of repairs) repair()
  clock.advance(REST_MS / 2)
  return [...afterRepair, ...withDamage]
}

/** Runs overlapping planned events, without any faults. */
function throughPlannedEvents(site: Site, operator: Operator): string[] {
  site.say('only planned events follow')
  site.brokenConnections = 0
  site.violations.length = 0
  for (let count = 0; count < PLANNED_COUNT; count++) {
    operator.perform(pick(site, PLANNED), pickHost(site), pick(site, site.hosts))
    site.clock.advance(site.random.below(5_000))
  }
  site.clock.advance(REST_MS)
  const broken = site.brokenConnections
  return [
    ...site.violations,
    ...(broken > 0 ? [`planned events broke ${broken} connections`] : []),
    ...problemsAtRest(site, 'after the planned events'),
  ]
}

function problemsAtRest(site: Site, when: string): string[] {
  const movesBefore = site.moves
  site.clock.advance(6_000)
  const problem = site.moves > movesBefore ? 'the address still moves' : problemOf(site)
  return problem === undefined ? [] : [`${when}, ${problem}`]
}

function problemOf(site: Site): string | undefined {
  const [active, ...more] = site.active()
  if (!site.hosts.some(host => host.power === 'on' && host.haproxy !== 'down')) return undefined
  if (active === undefined) return 'no balancer is active'
  if (more.length > 0) return 'several balancers are active'
  const isHealthy = (host: Host) => host.canServe && !host.isDrained
  if (!isHealthy(active) && site.hosts.some(isHealthy))
    return `${active.name} is active, but not healthy`
  if (site.visited !== active) return `the visitors do not go to ${active.name}`
  if (active.forwardsTo !== undefined) return `${active.name} still forwards packets`
  const mistaken = site.hosts.find(
    host => (site.activeSeenBy(host)?.join() ?? active.name) !== active.name,
  )
  return mistaken && `${mistaken.name} does not know that ${active.name} is active`
}

function begin(site: Site, name: keyof typeof FAULTS, host: Host): () => void {
  site.say(`${host.name} ${name}`)
  const repair = FAULTS[name](host, site)
  return () => {
    site.say(`repaired: ${host.name} ${name}`)
    repair()
  }
}

/** Picks the active load balancer half of the time, and a random one otherwise. */
function pickHost(site: Site): Host {
  return (site.random.below(2) === 0 ? site.active()[0] : undefined) ?? pick(site, site.hosts)
}

function pick<T>({ random }: Site, items: readonly T[]): T {
  return items[random.below(items.length)] as T
}
