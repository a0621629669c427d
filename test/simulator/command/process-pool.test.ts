import { expect, test } from 'vitest'
import { type Outcome, swarm } from '../index.ts'
import { ProcessPool } from './process-pool.ts'

const swarmJob = (members: number, seed: number) =>
  ({ kind: 'swarm', cluster: { members, core: members > 50 ? 'memberlist' : 'serf', seed } }) as const

test('a seed gives the same result in any process of the pool as in the main process', {
  tags: 'slow',
}, async () => {
  const outcomes = new Map<number, Outcome | undefined>()
  const jobs = [1, 2, 3].map(seed => swarmJob(5, seed))
  await new ProcessPool(jobs, ({ cluster }, outcome) => void outcomes.set(cluster.seed, outcome)).run(2)
  expect([...outcomes.keys()].toSorted((a, b) => a - b)).toEqual([1, 2, 3])
  for (const { cluster } of jobs) expect(outcomes.get(cluster.seed)).toEqual(swarm(cluster))
})

test('a killed pool starts no more jobs', async () => {
  const ended: string[] = []
  const jobs = [1, 2, 3].map(seed => swarmJob(100, seed))
  const pool = new ProcessPool(
    jobs,
    (_, outcome, why) => void ended.push(outcome === undefined ? why : 'done'),
  )
  const ran = pool.run(1)
  pool.kill()
  await ran
  expect(ended).toEqual(['SIGKILL'])
})
