/**
 * One randomized test of replica placement: a burst of overlapping events (the "storm"), followed by
 * planned events one at a time. N is the desired replica count of a service.
 */
import { HOST_REPLICAS_MAX, type Random, seededRandom } from '../../../src/base/tools/index.ts'
import { Director, EVENTS, type EventName } from './events.ts'
import { Fleet } from './fleet.ts'
import type { FleetConfig, Service } from './parts.ts'

export interface PlacementRun {
  readonly seed: number
  readonly trustsGossip: boolean
}

export interface PlacementOutcome {
  readonly hosts: number
  readonly events: number
  readonly plannedEvents: number
  readonly drains: number
  /** The time from the end of the storm until every service had exactly N replicas. */
  readonly recoveryMs: number | undefined
  /** A description of each drain or planned event that left too few replicas. */
  readonly violations: readonly string[]
  /** The failure, or undefined if the fleet always returned to exactly N replicas and settled. */
  readonly failure: string | undefined
}

const STORM_EVENTS = 20
const SINGLE_EVENTS = 4
const EXACT_WITHIN_MS = 180_000
const REST_WITHIN_MS = 600_000
/** A fleet is at rest once no replica has been started or stopped for this long. */
const REST_MS = 15_000

const ALL = Object.keys(EVENTS) as EventName[]
const PLANNED = ALL.filter(name => EVENTS[name].isPlanned)

/** @param onNews called with a log line for each event, and for each replica that starts or stops */
export function runPlacement(run: PlacementRun, onNews?: (line: string) => void): PlacementOutcome {
  const fleet = new Fleet(randomFleet(run))
  const director = new Director(fleet)
  const begun: EventName[] = []
  const begin = (names: readonly EventName[]) => {
    const name = pick(fleet.random, names)
    if (director.begin(name)) begun.push(name)
  }
  let recoveryMs: number | undefined
  const play = (): string | undefined => {
    if (untilExact(fleet) === undefined) return `after the boot, ${describe(fleet)}`
    while (begun.length < STORM_EVENTS) {
      begin(ALL)
      fleet.clock.advance(fleet.between(0, 10_000))
    }
    fleet.cluster.runUntil(() => director.running === 0, Infinity)
    recoveryMs = untilExact(fleet)
    if (recoveryMs === undefined) return `after the storm, ${describe(fleet)}`
    for (let i = 0; i < SINGLE_EVENTS; i++) {
      if (!comesToRest(fleet)) return `replicas keep moving, and ${describe(fleet)}`
      const crowded = fleet.config.services.find(service => isOnOneHost(fleet, service))
      if (crowded !== undefined) return `at rest, one host has all replicas of ${crowded.name}`
      const check = floorCheck(fleet)
      begin(PLANNED)
      const isOver = () => check(begun.at(-1)) && director.running === 0 && fleet.isExact()
      if (fleet.cluster.runUntil(isOver, EXACT_WITHIN_MS) === undefined)
        return `after "${begun.at(-1)}", ${describe(fleet)}`
    }
    return comesToRest(fleet) ? undefined : `replicas keep moving, and ${describe(fleet)}`
  }
  fleet.onNews = onNews
  fleet.say(JSON.stringify(fleet.config))
  const failure = play()
  return {
    hosts: fleet.hosts.length,
    events: begun.length,
    plannedEvents: begun.filter(name => EVENTS[name].isPlanned).length,
    drains: fleet.counts.drains,
    recoveryMs,
    violations: fleet.violations,
    failure,
  }
}

/**
 * Generates a random fleet. Half of the fleets have at most 4 hosts, and a tenth have more than 25.
 * There is always room for N replicas, even if one host is unavailable.
 */
export function randomFleet({ seed, trustsGossip }: PlacementRun): FleetConfig {
  const random = seededRandom(~seed)
  const hosts = Math.floor(2 * 25.5 ** (random.float() ** 2))
  const services = ['web', 'jobs', 'api'].slice(0, 1 + random.below(3)).map((name): Service => {
    const perHost = pick(random, [1, 3, HOST_REPLICAS_MAX, HOST_REPLICAS_MAX])
    const max = 1 + random.below(Math.min((hosts - 1) * perHost, 6 + hosts))
    const isWorker = name === 'jobs'
    return {
      name,
      pool: isWorker ? undefined : name,
      min: isWorker ? max : random.below(max + 1),
      max,
      perHost,
    }
  })
  return {
    seed,
    hosts,
    balancers: 1 + random.below(2),
    hasBalancersOnHosts: random.float() < 0.4,
    services,
    startMs: pick(random, [200, 1_000, 5_000]),
    loss: pick(random, [0, 0.01, 0.05]),
    sendsDirectly: random.float() < 0.7,
    trustsGossip,
  }
}

function untilExact(fleet: Fleet): number | undefined {
  return fleet.cluster.runUntil(() => fleet.isExact(), EXACT_WITHIN_MS)
}

/**
 * Waits until all members see each other as alive, and exactly N replicas have been running for
 * `REST_MS` without a change. Returns false on timeout.
 */
function comesToRest(fleet: Fleet): boolean {
  let last = { changes: -1, atMs: 0 }
  const isAtRest = () => {
    const changes = fleet.counts.starts + fleet.counts.stops
    if (changes !== last.changes) last = { changes, atMs: fleet.clock.nowMs() }
    return fleet.clock.nowMs() - last.atMs >= REST_MS && fleet.isExact() && seeEachOther(fleet)
  }
  return fleet.cluster.runUntil(isAtRest, REST_WITHIN_MS, 1_000) !== undefined
}

/** True if one host has all replicas of a pool, although another host could start one. */
function isOnOneHost(fleet: Fleet, { name, pool }: Service): boolean {
  const idle = fleet.hosts.filter(host => host.replicas.serving(name) === 0)
  const hasPlace = idle.some(host => host.agent?.locals.get(name)?.capacity === 1)
  return (
    pool !== undefined && fleet.serving(name) > 1 && idle.length === fleet.hosts.length - 1 && hasPlace
  )
}

function seeEachOther(fleet: Fleet): boolean {
  return fleet.cluster.running.every(({ serf }) => {
    const members = serf?.core.members() ?? []
    return (
      members.filter(member => fleet.peerOf(member).status === 'alive').length === fleet.machines.length
    )
  })
}

/**
 * Returns a function that records a violation if a service's serving replicas drop below both the
 * current N and the N at the time when `floorCheck` was called.
 */
function floorCheck(fleet: Fleet): (event: EventName | undefined) => true {
  const before = new Map(fleet.config.services.map(service => [service, fleet.desiredOf(service)]))
  return event => {
    for (const [service, desired] of before) {
      const serving = fleet.serving(service.name)
      if (serving >= Math.min(desired, fleet.desiredOf(service))) continue
      fleet.noteViolation(`"${event}" left ${serving} of ${desired} replicas of ${service.name}`)
      before.delete(service)
    }
    return true
  }
}

function describe(fleet: Fleet): string {
  const services = fleet.config.services.map(
    service =>
      `${service.name} has ${fleet.serving(service.name)} of ${fleet.desiredOf(service)} replicas`,
  )
  return [...services, fleet.cluster.discord() ?? []].flat().join('; ')
}

function pick<T>(random: Random, items: readonly T[]): T {
  return items[random.below(items.length)] as T
}
