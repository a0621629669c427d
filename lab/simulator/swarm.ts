import { shuffle } from '../../src/base/tools/index.ts'
import { SimulatedRing } from './simulated-ring.ts'

/** One change of the ring in a random test, such as a crash. */
export interface Step {
  readonly step: string
  /** Virtual time until all members agreed again. */
  readonly tookMs: number
}

/** The result of one seed: the steps, and how long the ring took to agree again after each. */
export interface Outcome {
  readonly steps: readonly Step[]
  /** Undefined if the ring agreed in time after each step. */
  readonly failure?: string
}

/**
 * Longer than a suspicion in a ring of a thousand (72 s), two reconnect rounds and a push/pull.
 */
const CONVERGE_MS = 5 * 60_000

/** The protocol that each member runs: memberlist alone, or Serf on top of memberlist. */
export type Core = 'memberlist' | 'serf'

/** One random test. The same values give the same run. */
export interface Swarm {
  readonly members: number
  readonly seed: number
  readonly core: Core
}

/**
 * Runs a ring through joins, packet loss, crashes, leaves, partitions, restarts and changes of
 * tags. The seed decides the order. With Serf, members also send user events, even during a
 * partition, and stopped members return. All members must agree again after each step.
 */
export function swarm({ members, seed, core }: Swarm, onStep?: (step: Step) => void): Outcome {
  const ring = new SimulatedRing({ members, seed, serf: core === 'serf' })
  const steps: Step[] = []
  const acts = [crash, leave, partition, restart, news, partition]
  const plan = shuffle(core === 'serf' ? [...acts, event, comeBack, event] : acts, ring.random)
  for (const act of [joinAll, lossOf(0.05), ...plan, lossOf(0), news]) {
    const step = act(ring)
    const tookMs = ring.runUntil(ring.converged, CONVERGE_MS)
    if (tookMs === undefined) return { steps, failure: `after "${step}": ${ring.discord()}` }
    steps.push({ step, tookMs })
    onStep?.({ step, tookMs })
  }
  return { steps }
}

type Act = (ring: SimulatedRing) => string

const joinAll: Act = ring => {
  ring.joinAll()
  return 'all join the first'
}

const lossOf =
  (share: number): Act =>
  ring => {
    ring.network.loss = share
    return `loss of ${share * 100} %`
  }

const crash: Act = ring => {
  const gone = some(ring, 0.1)
  for (const name of gone) ring.stop(name)
  return `${gone.length} crash`
}

const leave: Act = ring => {
  const gone = some(ring, 0.1)
  for (const name of gone) ring.leave(name)
  ring.clock.advance(5000) // Serf, too, runs on for a while, so that its leave message can spread
  for (const name of gone) ring.stop(name)
  return `${gone.length} leave`
}

const partition: Act = ring => {
  const half = some(ring, 0.5)
  const forMs = 1000 + ring.random.float() * 120_000
  ring.network.cut(half)
  ring.clock.advance(forMs / 2)
  const others = ring.running.map(({ name }) => name).filter(name => !half.includes(name))
  for (const [from] of [half, others]) if (from !== undefined) ring.userEvent(from)
  ring.clock.advance(forMs / 2)
  ring.network.heal()
  return `${half.length} cut off for ${Math.round(forMs / 1000)} s, healed`
}

const restart: Act = ring => {
  const returning = some(ring, 0.1)
  const seed = ring.running.find(({ name }) => !returning.includes(name))
  for (const name of returning) {
    const member = ring.start(name)
    if (seed !== undefined) member.join(seed.address)
  }
  return `${returning.length} restart`
}

const news: Act = ring => {
  const [name, ...told] = some(ring, 0.1)
  if (name === undefined) return 'no news'
  ring.setTags(name, { news: String(ring.random.below(1000)) }, told.slice(0, 3))
  return 'one has news'
}

const event: Act = ring => {
  const [name] = some(ring, 0)
  if (name !== undefined) ring.userEvent(name)
  return 'one sends a user event'
}

const comeBack: Act = ring => {
  const returning = shuffle([...ring.gone], ring.random).slice(0, 10)
  for (const name of returning) {
    const [seed] = ring.running // in a small ring all may have stopped; then this is the first one to return
    const member = ring.start(name)
    if (seed !== undefined) member.join(seed.address)
  }
  return `${returning.length} come back`
}

/** The names of a random share of the running members, at least one. */
function some(ring: SimulatedRing, share: number): string[] {
  const names = ring.running.map(({ name }) => name)
  return shuffle(names, ring.random).slice(0, Math.max(1, Math.floor(names.length * share)))
}
