import { shuffle } from '../../src/base/tools/index.ts'
import { SimulatedCluster } from './simulated-cluster.ts'

/** One change to the cluster during a randomized test, such as a crash. */
export interface Step {
  readonly step: string
  /** Virtual time until all members agreed again. */
  readonly tookMs: number
}

/** The result of one run: its steps, and how long the cluster took to converge after each step. */
export interface Outcome {
  readonly steps: readonly Step[]
  /** The failure, or undefined if the cluster converged in time after every step. */
  readonly failure?: string
}

/**
 * How long the cluster may take to converge. This allows for the suspicion timeout in a cluster of
 * 1,000 members (72 seconds), two reconnect rounds and a push/pull.
 */
const CONVERGE_MS = 5 * 60_000

/** The protocol that each member runs: memberlist alone, or Serf on top of memberlist. */
export type Core = 'memberlist' | 'serf'

/** The parameters of one randomized test. The same values give the same run. */
export interface Swarm {
  readonly members: number
  readonly seed: number
  readonly core: Core
}

/**
 * Puts a cluster through joins, packet loss, crashes, leaves, network partitions, restarts and tag
 * changes, in an order that depends on the seed. With Serf, members also send user events, even during
 * a partition, and stopped members rejoin. All members must agree again after each step.
 */
export function swarm({ members, seed, core }: Swarm, onStep?: (step: Step) => void): Outcome {
  const cluster = new SimulatedCluster({ members, seed, serf: core === 'serf' })
  const steps: Step[] = []
  const acts = [crash, leave, partition, restart, news, partition]
  const plan = shuffle(core === 'serf' ? [...acts, event, comeBack, event] : acts, cluster.random)
  for (const act of [joinAll, lossOf(0.05), ...plan, lossOf(0), news]) {
    const step = act(cluster)
    const tookMs = cluster.runUntil(cluster.converged, CONVERGE_MS)
    if (tookMs === undefined) return { steps, failure: `after "${step}": ${cluster.discord()}` }
    steps.push({ step, tookMs })
    onStep?.({ step, tookMs })
  }
  return { steps }
}

type Act = (cluster: SimulatedCluster) => string

const joinAll: Act = cluster => {
  cluster.joinAll()
  return 'all join the first'
}

const lossOf =
  (share: number): Act =>
  cluster => {
    cluster.network.loss = share
    return `loss of ${share * 100} %`
  }

const crash: Act = cluster => {
  const gone = some(cluster, 0.1)
  for (const name of gone) cluster.stop(name)
  return `${gone.length} crash`
}

const leave: Act = cluster => {
  const gone = some(cluster, 0.1)
  for (const name of gone) cluster.leave(name)
  cluster.clock.advance(5000) // like Serf, keep running so that the leave message can spread
  for (const name of gone) cluster.stop(name)
  return `${gone.length} leave`
}

const partition: Act = cluster => {
  const half = some(cluster, 0.5)
  const forMs = 1000 + cluster.random.float() * 120_000
  cluster.network.cut(half)
  cluster.clock.advance(forMs / 2)
  const others = cluster.running.map(({ name }) => name).filter(name => !half.includes(name))
  for (const [from] of [half, others]) if (from !== undefined) cluster.userEvent(from)
  cluster.clock.advance(forMs / 2)
  cluster.network.heal()
  return `${half.length} cut off for ${Math.round(forMs / 1000)} s, healed`
}

const restart: Act = cluster => {
  const returning = some(cluster, 0.1)
  const seed = cluster.running.find(({ name }) => !returning.includes(name))
  for (const name of returning) {
    const member = cluster.start(name)
    if (seed !== undefined) member.join(seed.address)
  }
  return `${returning.length} restart`
}

const news: Act = cluster => {
  const [name, ...told] = some(cluster, 0.1)
  if (name === undefined) return 'no news'
  cluster.setTags(name, { news: String(cluster.random.below(1000)) }, told.slice(0, 3))
  return 'one has news'
}

const event: Act = cluster => {
  const [name] = some(cluster, 0)
  if (name !== undefined) cluster.userEvent(name)
  return 'one sends a user event'
}

const comeBack: Act = cluster => {
  const returning = shuffle([...cluster.gone], cluster.random).slice(0, 10)
  for (const name of returning) {
    const [seed] = cluster.running // undefined if all members of a small cluster have stopped
    const member = cluster.start(name)
    if (seed !== undefined) member.join(seed.address)
  }
  return `${returning.length} come back`
}

/** Picks a random `share` of the running members, but at least one, and returns their names. */
function some(cluster: SimulatedCluster, share: number): string[] {
  const names = cluster.running.map(({ name }) => name)
  return shuffle(names, cluster.random).slice(0, Math.max(1, Math.floor(names.length * share)))
}
