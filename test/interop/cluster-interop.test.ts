import { expect, test } from 'vitest'
import { type MemberRow, members, type ClusterAgent, serf } from '../harness/members.ts'
import { Tier } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'

const KEY = 'AAECAwQFBgcICQoLDA0ODw=='
type Start = readonly ['serf' | 'muster', string]
const orders: readonly (readonly Start[])[] = [
  [
    ['serf', 's1'],
    ['muster', 'm1'],
    ['serf', 's2'],
    ['muster', 'm2'],
  ],
  [
    ['muster', 'm1'],
    ['serf', 's1'],
    ['muster', 'm2'],
    ['serf', 's2'],
  ],
]
const HOSTS: Readonly<Record<string, number>> = { s1: 1, s2: 2, m1: 3, m2: 4 }

/** `serf members` asks each living agent, and `muster members` asks the first. All responses must be equal and good. */
async function allAgree(
  cluster: Tier,
  living: readonly string[],
  isGood: (rows: MemberRow[]) => boolean,
): Promise<void> {
  const agents = living.map(name => cluster.agents.get(name) as ClusterAgent)
  // First wait without the commands, because each start of a command takes much CPU time.
  for (const agent of agents) await eventually(() => members(agent), isGood, 200)
  await eventually(
    () =>
      Promise.all([
        ...agents.map(agent => members(agent, 'serf')),
        members(agents[0] as ClusterAgent, 'muster'),
      ]),
    views => views.every(rows => isGood(rows) && JSON.stringify(rows) === JSON.stringify(views[0])),
    500,
  )
}

const statusOf = (rows: readonly MemberRow[], name: string) =>
  rows.find(row => row.name === name)?.status
const ALL = ['s1', 's2', 'm1', 'm2']

/** One of each make starts again and joins this one; then all four are alive. */
async function comeBack(cluster: Tier, joined: string): Promise<void> {
  const flags = ['-tag=role=web', `-join=${cluster.gossip(HOSTS[joined] as number)}`]
  await cluster.start('serf', 's2', HOSTS['s2'] as number, flags)
  await cluster.start('muster', 'm2', HOSTS['m2'] as number, flags)
  await allAgree(cluster, ALL, rows => rows.length === 4 && rows.every(row => row.status === 'alive'))
}

for (const [at, order] of orders.entries()) {
  const isEncrypted = at === 0
  const title = order.map(([, name]) => name).join(', ')
  test.concurrent(`Serf and Muster agents agree in one cluster, started ${title}${isEncrypted ? ', encrypted' : ''}`, async () => {
    await using cluster = Tier.ofAgents(...(isEncrypted ? [`-encrypt=${KEY}`] : []))
    let first: ClusterAgent | undefined
    for (const [kind, name] of order) {
      const join = first === undefined ? [] : [`-join=${first.address}`]
      const agent = await cluster.start(kind, name, HOSTS[name] as number, ['-tag=role=web', ...join])
      first ??= agent
    }
    await allAgree(cluster, ALL, rows => rows.length === 4 && rows.every(row => row.status === 'alive'))

    for (const name of ALL)
      await serf(cluster.agents.get(name) as ClusterAgent, 'tags', '-set', `said=${name}`)
    await allAgree(cluster, ALL, rows => rows.every(row => row.tags['said'] === row.name))

    await Promise.all(['s2', 'm2'].map(name => serf(cluster.agents.get(name) as ClusterAgent, 'leave')))
    const isLeft = (rows: MemberRow[]) =>
      statusOf(rows, 's2') === 'left' && statusOf(rows, 'm2') === 'left'
    await allAgree(cluster, ['s1', 'm1'], isLeft)
    expect(
      await Promise.all(['s2', 'm2'].map(async name => await cluster.agents.get(name)?.process.exited)),
    ).toEqual([0, 0])

    await comeBack(cluster, 'm1')

    await Promise.all(
      ['s2', 'm2'].map(async name => await cluster.agents.get(name)?.process.end('SIGKILL')),
    )
    const isFailed = (rows: MemberRow[]) =>
      statusOf(rows, 's2') === 'failed' && statusOf(rows, 'm2') === 'failed'
    await allAgree(cluster, ['s1', 'm1'], isFailed)

    await comeBack(cluster, 's1')
  })
}
