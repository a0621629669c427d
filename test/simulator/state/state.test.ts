import { expect, test } from 'vitest'
import * as z from 'zod'
import { seededRandom } from '../../../src/base/tools/index.ts'
import { runSharedState } from './random-run.ts'
import { type StateNode, StateCluster } from './cluster.ts'

async function problemsOf(firstSeed: number, runs: number): Promise<string[]> {
  const problems: string[] = []
  for (let seed = firstSeed; seed < firstSeed + runs; seed++)
    problems.push(...(await runSharedState(seed)).map(problem => `seed ${seed}: ${problem}`))
  return problems
}

async function startPair() {
  const cluster = await StateCluster.start(2, seededRandom(1))
  const [a, b] = cluster.nodes as [StateNode, StateNode]
  void a.agent?.numbers.set('web', 8)
  await cluster.run(2_000)
  return { cluster, a, b }
}

test('all nodes agree after packet loss, network partitions, crashes and wrong clocks, and no confirmed write is lost', async () => {
  expect(await problemsOf(1, 20)).toEqual([])
})

test('all nodes agree and no confirmed write is lost in 500 more random runs', {
  tags: 'slow',
}, async () => {
  expect(await problemsOf(21, 500)).toEqual([])
})

test('a write reaches 200 members within 2 s, and few of them change their tags', {
  tags: 'slow',
}, async () => {
  const cluster = await StateCluster.start(200, seededRandom(1))
  for (const [value, writer] of cluster.nodes.slice(100, 103).entries()) {
    cluster.tagChanges = cluster.requests = 0
    void writer.agent?.numbers.set('web', value)
    await cluster.run(2_000)
    expect(cluster.nodes.filter(node => node.values()['web'] !== value)).toEqual([])
    await cluster.run(60_000)
    expect(cluster.tagChanges).toBeLessThan(30)
    expect(cluster.requests).toBeLessThan(220)
    expect(cluster.nodes.filter(({ tags }) => 'muster.state' in tags)).toHaveLength(3)
  }
})

test('a member that announces a digest but has no new entries is asked less and less often', async () => {
  const { cluster, b } = await startPair()
  b.tags = { 'muster.state': 'invented' }
  cluster.split(() => 0) // gossips the tag
  cluster.requests = 0
  await cluster.run(300_000)
  expect(cluster.requests).toBeGreaterThan(5)
  expect(cluster.requests).toBeLessThan(20)
})

test("a table hides values that don't match its schema, and reports which node wrote each value", async () => {
  const { cluster, a, b } = await startPair()
  const changes: unknown[] = []
  b.agent?.numbers.onChange(rows => changes.push(...rows))
  expect(b.agent?.numbers.get('web')).toEqual({ name: 'web', value: 8, writer: a.name })
  void a.agent?.state.table('numbers', z.string()).set('web', 'eight')
  void a.agent?.state.table('others', z.number()).set('api', 1)
  await cluster.run(2_000)
  expect(b.values()).toEqual({})
  expect(changes).toEqual([{ name: 'web', before: 8, after: undefined, writer: a.name }])
  await expect(b.agent?.numbers.set('web', Number.NaN)).rejects.toMatchObject({ code: 'API_REFUSED' })
})
