/**
 * Tests the stock `serf` command and Muster's own commands in a cluster of one Muster agent and one
 * Serf agent.
 */
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { type ClusterAgent, members, serf } from '../harness/members.ts'
import { programPath } from '../harness/programs.ts'
import { linesOf, Tier, type TierAgent } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'

let cluster: Tier
let ours: TierAgent
let stock: ClusterAgent

beforeAll(async () => {
  cluster = Tier.ofAgents()
  const handlers = [
    `user=echo "$SERF_SELF_NAME $(cat)" >> ${cluster.directory}/$SERF_USER_EVENT`,
    'query:greet=echo "hello $(cat)"',
  ]
  ours = cluster.muster('ours', 1, {
    node: { tags: { rack: 'a1' } },
    cluster: { rpc: cluster.ip(1) },
    event_handlers: handlers,
  })
  stock = await cluster.start(
    'serf',
    'stock',
    2,
    handlers.map(handler => `-event-handler=${handler}`),
  )
  await ours.process.untilOutput('the agent is up')
  await serf(ours, 'join', stock.address)
  await eventually(
    () => members(stock),
    rows => rows.length === 2,
  )
})

afterAll(() => cluster[Symbol.asyncDispose]())

/** Waits until the handlers of both agents have run, and returns the lines that they wrote. */
function handled(event: string): Promise<string[]> {
  return eventually(
    () => linesOf(join(cluster.directory, event)).sort(),
    lines => lines.length >= 2,
  )
}

test('serf members lists the members of a Muster agent', async () => {
  expect(await members(ours, 'serf')).toMatchObject([
    { name: 'ours', addr: ours.address, status: 'alive', tags: { rack: 'a1' } },
    { name: 'stock', addr: stock.address, status: 'alive' },
  ])
})

test.concurrent('serf event, sent through a Muster agent, runs the handler on every member', async () => {
  await serf(ours, 'event', 'by-serf', 'v1')
  expect(await handled('by-serf')).toEqual(['ours v1', 'stock v1'])
})

test.concurrent('muster event runs the handler of each member', async () => {
  expect(await cluster.ask(ours, 'event', 'by-muster', 'v2')).toContain('sent the event by-muster')
  expect(await handled('by-muster')).toEqual(['ours v2', 'stock v2'])
})

test.concurrent('serf query, sent through a Muster agent, gets a response from every member', async () => {
  const json = await serf(ours, 'query', '-format=json', '-timeout=5s', 'greet', 'you')
  expect(JSON.parse(json)).toMatchObject({ Responses: { ours: 'hello you\n', stock: 'hello you\n' } })
})

test.concurrent('muster query prints the responses of the members that match', async () => {
  const query = (...options: string[]) =>
    cluster.ask(ours, 'query', 'greet', 'you', '--timeout=5s', ...options)
  const [text, json] = await Promise.all([
    query('--node', 'stock'),
    query('--tag', 'rack=^a', '-o', 'json'),
  ])
  expect(text.split('\n').sort()).toEqual([
    'The query reached 1 member; 1 responded',
    'stock  hello you',
  ])
  expect(JSON.parse(json)).toEqual({
    reached: ['ours'],
    responses: [{ from: 'ours', text: 'hello you\n' }],
  })
})

test.concurrent('muster tags shows and changes what serf tags has set, and other members see the change', async () => {
  await serf(ours, 'tags', '-set', 'spare=yes')
  expect(JSON.parse(await cluster.ask(ours, 'tags', '-o', 'json'))).toMatchObject({
    tags: { spare: 'yes' },
  })
  expect(await cluster.ask(ours, 'tags', '--set', 'disk=ssd', '--delete', 'spare')).toBe(
    'disk=ssd\nrack=a1',
  )
  await eventually(
    () => members(stock),
    rows => rows.some(({ tags }) => tags['disk'] === 'ssd'),
  )
})

test.concurrent('serf info, rtt, reachability and monitor work with a Muster agent', async () => {
  expect(await serf(ours, 'info')).toContain('name = ours')
  // Retry, because an agent knows a member's network coordinate only after probing the member.
  for (const [agent, other] of [
    [ours, 'stock'],
    [stock, 'ours'],
  ] as const)
    await eventually(
      () => serf(agent, 'rtt', other),
      text => /rtt: [\d.]+ ms/.test(text),
    )
  expect(await serf(ours, 'reachability')).toContain('all live nodes')
  const monitor = cluster.spawn([programPath('serf'), 'monitor', `-rpc-addr=${ours.rpc}`])
  await monitor.untilOutput('[INFO] agent: the agent is up')
})
