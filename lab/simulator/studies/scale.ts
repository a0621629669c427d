import { PROFILES } from '../../../src/gossip/memberlist/index.ts'
import type { Cost, Spread, SpreadKind } from '../report.ts'
import { SimulatedRing } from '../simulated-ring.ts'
import type { Core } from '../swarm.ts'
import { Witness } from '../witness.ts'

/**
 * One ring of the study. With Serf, a member sends a user event. With memberlist alone, one
 * member joins, one leaves and one crashes.
 */
export interface ScaleRun {
  readonly members: number
  readonly core: Core
  readonly seed: number
}

export interface ScaleResult extends ScaleRun {
  /** Traffic per member and second while nothing happens. */
  readonly idle: Cost
  readonly spreads: readonly Spread[]
}

/** Time until the announcements of the start have spread. */
const CALM_MS = 10_000
const IDLE_MS = 30_000
/** The longest suspicion in a ring of 10,000 takes 96 s. */
const SPREAD_MS_MAX = 150_000
const STEP_MS = 200

/**
 * Measures the traffic of a formed ring while nothing happens, and how long news takes to reach
 * all members.
 * @param onStep called before each change of the ring
 */
export function runScale({ members, core, seed }: ScaleRun, onStep?: () => void): ScaleResult {
  const ring = new SimulatedRing({ members, seed, serf: core === 'serf', formed: true })
  const witness = new Witness(ring, true)
  ring.clock.advance(CALM_MS)
  witness.sample()
  ring.clock.advance(IDLE_MS)
  const idle = witness.sample()
  const acts = core === 'serf' ? [event] : [join, leave, crash]
  for (const act of acts) {
    onStep?.()
    const { kind, subject } = act(ring, witness)
    ring.runUntil(() => !witness.news.isOpen(kind, subject), SPREAD_MS_MAX, STEP_MS)
    ring.clock.advance(CALM_MS)
  }
  const { packets, packetBytes, streams, streamBytes } = idle
  return {
    members,
    core,
    seed,
    idle: { packets, packetBytes, streams, streamBytes },
    spreads: witness.news.spreads(),
  }
}

type Act = (ring: SimulatedRing, witness: Witness) => { kind: SpreadKind; subject: string }

const namesOf = (ring: SimulatedRing) => ring.running.map(({ name }) => name)

const join: Act = (ring, witness) => {
  const subject = `m${ring.running.length + 1}`
  witness.starts(subject)
  witness.news.open('join', subject, ring.clock.nowMs(), namesOf(ring))
  ring.start(subject).join(ring.member('m1').address)
  return { kind: 'join', subject }
}

const leave: Act = (ring, witness) => {
  const subject = 'm2'
  witness.goes(subject)
  const others = namesOf(ring).filter(name => name !== subject)
  witness.news.open('leave', subject, ring.clock.nowMs(), others)
  ring.leave(subject)
  return { kind: 'leave', subject }
}

const crash: Act = (ring, witness) => {
  const subject = 'm3'
  ring.stop('m2') // m2 left earlier; its process ends now
  ring.stop(subject)
  witness.goes(subject)
  witness.news.open('crash', subject, ring.clock.nowMs(), namesOf(ring))
  return { kind: 'crash', subject }
}

const event: Act = (ring, witness) => {
  const from = 'm4'
  const atMs = ring.clock.nowMs()
  const others = namesOf(ring).filter(name => name !== from)
  const subject = ring.userEvent(from)
  witness.news.open('event', subject, atMs, others)
  return { kind: 'event', subject }
}

/**
 * The number of gossip rounds until all `members` know a piece of news. In each round, each
 * member that knows it tells `fanout` random others. At first, each round multiplies the number
 * of informed members by fanout + 1. At the end, each round misses a given member with
 * probability e^-fanout (Pittel 1987 for a fanout of one; Karp et al. 2000).
 */
export function gossipRounds(members: number, fanout: number): number {
  return Math.log(members) / Math.log(fanout + 1) + Math.log(members) / fanout
}

/** The theoretical time until all members know a piece of news, in milliseconds. */
export function expectedMs(kind: SpreadKind, members: number): number {
  const { gossipNodes, gossipIntervalMs, probeIntervalMs, suspicionMult } = PROFILES.lan
  const spreadMs = gossipRounds(members, gossipNodes) * gossipIntervalMs
  if (kind !== 'crash') return spreadMs
  // SWIM §3: the first probe of the crashed member starts after e/(e-1) periods on average, and
  // fails one period later. Then the suspicion begins. It is as short as possible, because in a
  // large ring other members confirm it at once.
  const foundMs = (Math.E / (Math.E - 1)) * probeIntervalMs + probeIntervalMs
  const suspicionMs = suspicionMult * Math.max(1, Math.log10(members)) * probeIntervalMs
  return foundMs + suspicionMs + spreadMs
}
