/**
 * Writes to the shared state on random nodes while injecting faults, then checks that all nodes agree.
 */
import { isDeepStrictEqual } from 'node:util'
import { seededRandom } from '../../../src/base/tools/index.ts'
import { type StateNode, StateCluster } from './cluster.ts'

const STEPS = 60
const STEP_MS_MAX = 1_500
const CONTESTED_KEYS = 4
const DAY_MS = 86_400_000
/** Longer than the maximum pause between two syncs, which is 30 seconds. */
const HEALING_MS = 45_000

/** Returns a description of each problem at the end of the run. The same seed gives the same run. */
export async function runSharedState(seed: number): Promise<string[]> {
  const random = seededRandom(seed)
  const cluster = await StateCluster.start(2 + random.below(11), random)
  const pick = <T>(items: readonly T[]) => items[random.below(items.length)] as T
  /** The keys that were written only once, and whose write the node has confirmed. */
  const confirmed: string[] = []
  const contestedKey = () => `contested-${random.below(CONTESTED_KEYS)}`
  const acts: readonly ((node: StateNode, step: number) => unknown)[] = [
    (node, step) => void node.agent?.numbers.set(contestedKey(), step),
    node => void node.agent?.numbers.delete(contestedKey()),
    (node, step) =>
      void node.agent?.numbers.set(`once-${step}`, step).then(() => confirmed.push(`once-${step}`)),
    node => (node.agent === undefined ? cluster.boot(node) : cluster.crash(node)),
    () => cluster.split(() => random.below(pick([1, 2, 3]))),
    () => (cluster.loss = pick([0, 0.2, 0.6])),
    node =>
      (node.clockOffsetMs = pick([0, -cluster.clock.wallMs(), -DAY_MS, 6 * DAY_MS, 9_000 * DAY_MS])),
  ]
  for (let step = 0; step < STEPS; step++) {
    await pick(acts)(pick(cluster.nodes), step)
    await cluster.run(random.below(STEP_MS_MAX))
  }

  // Repair all faults except for the clock offsets.
  cluster.loss = 0
  cluster.split(() => 0)
  for (const node of cluster.nodes) if (node.agent === undefined) await cluster.boot(node)
  await cluster.run(HEALING_MS)
  const last = pick(cluster.nodes)
  const agreed = last.values()
  const problems = [
    ...differing(cluster, agreed).map(name => `${name} and ${last.name} differ after the faults`),
    ...confirmed.filter(key => !(key in agreed)).map(key => `the confirmed write of ${key} is lost`),
  ]

  void last.agent?.numbers.set('contested-0', -1)
  await cluster.run(HEALING_MS)
  const late = differing(cluster, { ...agreed, 'contested-0': -1 })
  const requests = cluster.requests
  await cluster.run(HEALING_MS)
  return [
    ...problems,
    ...late.map(name => `the last write of ${last.name} has not won on ${name}`),
    ...(cluster.requests > requests ? ['the nodes agree, but still send requests'] : []),
  ]
}

function differing(cluster: StateCluster, values: Record<string, number>): string[] {
  return cluster.nodes.filter(node => !isDeepStrictEqual(node.values(), values)).map(({ name }) => name)
}
