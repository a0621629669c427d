import { expect, test } from 'vitest'
import { type MemberRow, members, type RingAgent, serf } from '../../lab/harness/members.ts'
import { Tier } from '../../lab/harness/tier.ts'
import { eventually } from '../../lab/harness/wait.ts'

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
  [
    ['serf', 's1'],
    ['serf', 's2'],
    ['muster', 'm1'],
    ['muster', 'm2'],
  ],
  [
    ['muster', 'm1'],
    ['muster', 'm2'],
    ['serf', 's1'],
    ['serf', 's2'],
  ],
]
const HOSTS: Readonly<Record<string, number>> = { s1: 1, s2: 2, m1: 3, m2: 4 }

/** `serf members` asks each living agent, and `muster members` asks the first. All answers must be equal and good. */
async function allAgree(
  ring: Tier,
  living: readonly string[],
  isGood: (rows: MemberRow[]) => boolean,
): Promise<void> {
  const agents = living.map(name => ring.agents.get(name) as RingAgent)
  // First wait without the commands, because each start of a command takes much processor time.
  for (const agent of agents) await eventually(() => members(agent), isGood, 200)
  await eventually(
    () =>
      Promise.all([
        ...agents.map(agent => members(agent, 'serf')),
        members(agents[0] as RingAgent, 'muster'),
      ]),
    views => views.every(rows => isGood(rows) && JSON.stringify(rows) === JSON.stringify(views[0])),
    500,
  )
}

const statusOf = (rows: readonly MemberRow[], name: string) =>
  rows.find(row => row.name === name)?.status
const ALL = ['s1', 's2', 'm1', 'm2']

/** One of each make starts again and joins this one; then all four are alive. */
async function comeBack(ring: Tier, joined: string): Promise<void> {
  const flags = ['-tag=role=web', `-join=${ring.gossip(HOSTS[joined] as number)}`]
  await ring.start('serf', 's2', HOSTS['s2'] as number, flags)
  await ring.start('muster', 'm2', HOSTS['m2'] as number, flags)
  await allAgree(ring, ALL, rows => rows.length === 4 && rows.every(row => row.status === 'alive'))
}

/** Two orders run with a key: one that Serf begins, and one that Muster begins. `npm test` has the first two. */
const rings = orders.map((order, at) => ({
  order,
  isEncrypted: at % 3 === 0,
  tags: at < 2 ? [] : ['long'],
}))

for (const { order, isEncrypted, tags } of rings) {
  const title = order.map(([, name]) => name).join(', ')
  test.concurrent(`Serf and Muster agents agree in one cluster, started ${title}${isEncrypted ? ', encrypted' : ''}`, {
    tags,
  }, async () => {
    await using ring = Tier.ofAgents(...(isEncrypted ? [`-encrypt=${KEY}`] : []))
    let first: RingAgent | undefined
    for (const [kind, name] of order) {
      const join = first === undefined ? [] : [`-join=${first.address}`]
      const agent = await ring.start(kind, name, HOSTS[name] as number, ['-tag=role=web', ...join])
      first ??= agent
    }
    await allAgree(ring, ALL, rows => rows.length === 4 && rows.every(row => row.status === 'alive'))

    for (const name of ALL)
      await serf(ring.agents.get(name) as RingAgent, 'tags', '-set', `said=${name}`)
    await allAgree(ring, ALL, rows => rows.every(row => row.tags['said'] === row.name))

    await Promise.all(['s2', 'm2'].map(name => serf(ring.agents.get(name) as RingAgent, 'leave')))
    const isLeft = (rows: MemberRow[]) =>
      statusOf(rows, 's2') === 'left' && statusOf(rows, 'm2') === 'left'
    await allAgree(ring, ['s1', 'm1'], isLeft)
    expect(
      await Promise.all(['s2', 'm2'].map(async name => await ring.agents.get(name)?.process.exited)),
    ).toEqual([0, 0])

    await comeBack(ring, 'm1')

    await Promise.all(
      ['s2', 'm2'].map(async name => await ring.agents.get(name)?.process.end('SIGKILL')),
    )
    const isFailed = (rows: MemberRow[]) =>
      statusOf(rows, 's2') === 'failed' && statusOf(rows, 'm2') === 'failed'
    await allAgree(ring, ['s1', 'm1'], isFailed)

    await comeBack(ring, 's1')
  })
}
