/**
 * Tests `failover.hook` with real agents. A file stands in for the hosting provider, and records which
 * load balancer gets the traffic.
 */
import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { Machines } from '../../harness/machines.ts'
import { PLAIN_WEBAPP } from '../../harness/programs.ts'
import { linesOf, Tier, type TierAgent } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { apiRequest } from '../../../src/cluster/api/index.ts'

const KEY = Buffer.alloc(32, 7).toString('base64')

/**
 * Returns the address at which clients reach a host. The cluster uses a different address, as it would
 * with a tunnel.
 */
const publicIp = (host: number) => `198.51.100.${host}`

async function openSite({ address = [] as string[], serversOn = [1, 2] } = {}) {
  const machines = await Machines.open([1, 2], 'lan')
  for (const host of [1, 2])
    await machines.network.exec(host, 'ip', 'address', 'add', `${publicIp(host)}/24`, 'dev', 'data')
  const tier = await Tier.open(machines)
  const path = (name: string) => join(tier.directory, name)
  const hook = `cd ${tier.directory}; ! cat broken && if [ $MUSTER_ACTION = activate ]; then echo $MUSTER_PUBLIC_IPV4 $MUSTER_DOMAINS $TOKEN >>calls; fi`
  const web = {
    command: [process.execPath, PLAIN_WEBAPP],
    port: 'auto',
    pool: 'web',
    env: { SERVER_LEDGER: '/dev/null' },
  }
  const agents = [1, 2].map(host =>
    tier.muster(`lb-${host}`, host, {
      services: serversOn.includes(host) ? { web } : {},
      cluster: { join: [tier.gossip(3 - host)], balancer_key: KEY },
      balancer: {
        stats: false,
        frontends: { http: { bind: `:${tier.ports.site}` } },
        pools: { web: { domains: ['http://shop.example.org'] } },
        address,
        failover: { hook, env: { TOKEN: 'hunter2' }, drain: '1s', public_ips: [publicIp(host)] },
      },
    }),
  )
  const agent = (host: number) => agents[host - 1] as TierAgent
  /** Returns the hosts to which the hook has moved the traffic, in order. */
  const moves = () =>
    linesOf(path('calls'))
      .map(line => (line.startsWith(`${publicIp(1)} `) ? 1 : 2))
      .filter((host, index, all) => host !== all[index - 1])
  const untilActive = (host: number) => eventually(moves, all => all.at(-1) === host)
  const untilBackup = (host: number) =>
    eventually(
      () => apiRequest(agent(host).socket, 'GET /v1/addresses', {}),
      ({ addresses }) =>
        addresses[0]?.balancers.map(({ role }) => role).join() ===
        (host === 2 ? 'active,standby' : 'standby,active'),
    )
  const changeTunnel = async (how: 'cut' | 'heal') => {
    const route = ['ip', 'route', how === 'cut' ? 'add' : 'delete', 'blackhole']
    for (const host of [1, 2]) await machines.network.exec(host, ...route, tier.ip(3 - host))
  }
  const [first = 1] = await eventually(moves, all => all.length > 0)
  await untilBackup(3 - first)
  const dispose = { [Symbol.asyncDispose]: () => tier[Symbol.asyncDispose]() }
  return {
    machines,
    tier,
    path,
    agent,
    moves,
    untilActive,
    untilBackup,
    changeTunnel,
    first,
    second: 3 - first,
    ...dispose,
  }
}

test('the hook moves DNS after a power loss, but not while only the agent is down', {
  tags: 'system',
}, async () => {
  await using site = await openSite()
  const { tier, first, second } = site
  expect(readFileSync(site.path('calls'), 'utf8')).toContain(
    `${publicIp(first)} shop.example.org hunter2\n`,
  )

  await tier.signal(`lb-${first}`, 'USR2', first) // SIGUSR2 starts a handover, as in an upgrade.
  await eventually(
    () => site.agent(second).status(),
    ({ members }) => members.alive === 1,
  )
  expect(site.moves()).toEqual([first])

  writeFileSync(site.path('broken'), 'the token has expired')
  await site.machines.cutPower(first)
  const why = await eventually(
    async () => JSON.stringify(await apiRequest(site.agent(second).socket, 'GET /v1/why')),
    report => report.includes('This load balancer is active'),
  )
  expect(why).toContain('the token has expired')
  rmSync(site.path('broken'))
  await site.untilActive(second)
})

test('a network partition moves a floating IP only once, and stopping the agent moves it before HAProxy exits', {
  tags: 'slow',
}, async () => {
  await using site = await openSite({ address: ['203.0.113.50'] })
  const { machines, tier, first, second } = site
  const interfacesOn = async (host: number) =>
    (await machines.processes(host).exec('ip', '-brief', 'address', 'show', 'to', '203.0.113.50'))
      .trim()
      .split('\n')
  await eventually(
    () => interfacesOn(first),
    lines => lines.length === 2,
  )
  expect(await interfacesOn(second)).toEqual([expect.stringMatching(/^lo /)])

  await machines.network.cutLink(first)
  await site.untilActive(second)
  await pause(25_000) // Long enough for both load balancers to repeat their hook calls twice.
  await machines.network.healLink(first)
  await site.untilBackup(first)
  expect(site.moves()).toEqual([first, second])

  await tier.signal(`lb-${second}`, 'TERM', second)
  await site.agent(second).process.exited
  expect(site.moves()).toEqual([first, second, first])
  expect(await interfacesOn(second)).toEqual([''])
})

test('a broken tunnel causes a failover if the active load balancer has no server on its own host', {
  tags: 'slow',
}, async () => {
  await using site = await openSite({ serversOn: [2] })
  if (site.first === 2) await site.tier.ask(site.agent(2), 'move-address', '--no-wait')
  await site.untilBackup(2)
  await site.untilActive(1)

  await site.changeTunnel('cut')
  await site.untilActive(2)
  await site.changeTunnel('heal')
  await site.untilBackup(1)
})

test('a broken tunnel causes no failover if the active load balancer has a server on its own host', {
  tags: 'slow',
}, async () => {
  await using site = await openSite()
  await eventually(
    () => site.agent(site.second).status(),
    ({ balancer }) => balancer?.pools[0]?.servers.filter(({ state }) => state === 'ready').length === 2,
  )
  await site.changeTunnel('cut')
  await eventually(
    () => site.agent(site.second).status(),
    ({ members }) => members.alive === 1,
  )
  await pause(15_000) // A takeover would have called the hook within this time.
  expect(site.moves()).toEqual([site.first])
})
