import { expect, test } from 'vitest'
import { Machines } from '../harness/machines.ts'
import { type MemberRow, members, type ClusterAgent, serf } from '../harness/members.ts'
import { programPath } from '../harness/programs.ts'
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

/**
 * Waits until all living agents list the same members and the list satisfies `isGood`. Runs
 * `serf members` against every living agent, and `muster members` against the first.
 */
async function allAgree(
  cluster: Tier,
  living: readonly string[],
  isGood: (rows: MemberRow[]) => boolean,
): Promise<void> {
  const agents = living.map(name => cluster.agents.get(name) as ClusterAgent)
  // Poll without the commands first, because starting a command takes a lot of CPU time.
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

/**
 * Restarts one Serf agent and one Muster agent, joins them to the agent `joined`, and waits until all
 * four are alive.
 */
async function comeBack(cluster: Tier, joined: string): Promise<void> {
  const flags = ['-tag=role=web', `-join=${cluster.gossip(HOSTS[joined] as number)}`]
  await cluster.start('serf', 's2', HOSTS['s2'] as number, flags)
  await cluster.start('muster', 'm2', HOSTS['m2'] as number, flags)
  await allAgree(cluster, ALL, rows => rows.length === 4 && rows.every(row => row.status === 'alive'))
}

for (const [at, order] of orders.entries()) {
  const isEncrypted = at === 0
  const title = order.map(([, name]) => name).join(', ')
  test.concurrent(`Serf and Muster agents agree on the members of a mixed cluster when started in the order ${title}${isEncrypted ? ', encrypted' : ''}`, async () => {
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
      ['s2', 'm2'].map(async name => await cluster.agents.get(name)?.process.killAndWait('SIGKILL')),
    )
    const isFailed = (rows: MemberRow[]) =>
      statusOf(rows, 's2') === 'failed' && statusOf(rows, 'm2') === 'failed'
    await allAgree(cluster, ['s1', 'm1'], isFailed)

    await comeBack(cluster, 's1')
  })
}

test('Serf and Muster agents agree during and after a broken link, one-way packet loss and a freeze', {
  tags: 'slow',
}, async () => {
  const machines = await Machines.open(Object.values(HOSTS))
  const { network } = machines
  await using cluster = await Tier.open(machines)
  cluster.flags = ['-profile=local']
  for (const [kind, name] of orders[0] ?? [])
    cluster.launch(
      kind,
      name,
      HOSTS[name] as number,
      name === 's1' ? [] : [`-retry-join=${cluster.gossip(1)}`, '-retry-interval=1s'],
    )
  const viewOf = async (name: string) => {
    const rpc = `-rpc-addr=${cluster.agents.get(name)?.rpc}`
    const json = await network.exec(
      HOSTS[name] as number,
      programPath('serf'),
      'members',
      '-format=json',
      rpc,
    )
    return (JSON.parse(json) as { members: MemberRow[] }).members
  }
  const untilFailed = async (failed: readonly string[]) => {
    const isRight = (rows: MemberRow[]) =>
      ALL.every(name => statusOf(rows, name) === (failed.includes(name) ? 'failed' : 'alive'))
    const living = ALL.filter(name => !failed.includes(name))
    await eventually(
      () => Promise.all(living.map(viewOf)),
      views => views.every(isRight),
    )
  }
  await untilFailed([])

  type Step = (host: number) => Promise<void>
  const faults: [begin: Step, end: Step][] = [
    [host => network.cutLink(host), host => network.healLink(host)],
    [host => network.deafen(host), host => network.undeafen(host)],
    [host => machines.processes(host).freeze(), host => machines.processes(host).thaw()],
  ]
  const victims = ['s2', 'm2']
  for (const [begin, end] of faults) {
    for (const name of victims) await begin(HOSTS[name] as number)
    await untilFailed(victims)
    for (const name of victims) await end(HOSTS[name] as number)
    await untilFailed([])
  }
})
