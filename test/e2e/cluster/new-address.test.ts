/** Tests a host whose IP address changes, as can happen with DHCP. */
import { expect, test } from 'vitest'
import { Etcd } from '../../harness/etcd.ts'
import { Machines } from '../../harness/machines.ts'
import { LONG_TIMEOUT_CHECK, poolOf, Tier, type TierAgent, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

/** The settings that `muster init` writes. */
const cluster = { bind: undefined, interface: 'data', rejoin_after_leave: true, profile: 'local' }

async function move(hosts: Machines, host: number, from: number, to: number): Promise<void> {
  const [old, next] = [from, to].map(number => `${hosts.ip(number)}/24 dev data`)
  await hosts.network.exec(host, 'sh', '-c', `ip addr del ${old} && ip addr add ${next}`)
}

async function open(numbers: readonly number[]): Promise<Machines> {
  const hosts = await Machines.open(numbers)
  // Send all traffic, including gossip, over a single link.
  for (const host of numbers) await hosts.network.exec(host, 'ip', 'rule', 'flush', 'table', '77')
  return hosts
}

function startServer(tier: Tier, service = {}, more = {}): TierAgent {
  const { web } = tier.services('web-2', 2) as { web: { env: object } }
  const services = { web: { ...web, ...service, env: { ...web.env, HOST: '0.0.0.0' } } }
  return tier.muster('web-2', 2, { cluster: { ...cluster, join: [tier.gossip(1)] }, services, ...more })
}

function untilServing(balancer: TierAgent, ip: string) {
  return eventually(
    async () => (await poolOf(balancer)).filter(({ state }) => state === 'ready'),
    ready => ready.map(({ address }) => address).join() === `${ip}:3000`,
  )
}

test('a server whose address changes while it runs gets requests again', async () => {
  const hosts = await open([1, 2])
  await using tier = await Tier.open(hosts)
  const lb = tier.balancer(cluster, {}, LONG_TIMEOUT_CHECK)
  const web = startServer(tier)
  await untilReady(lb, ['web-2'])
  await move(hosts, 2, 2, 12)
  await untilServing(lb, hosts.ip(12))
  await tier.signal('web-2', 'TERM')
  expect(await web.process.exited).toBe(0)
})

test("a server's old address is removed from a registry before its new address is added", {
  tags: 'slow',
}, async () => {
  const hosts = await open([1, 2])
  await using tier = await Tier.open(hosts)
  const etcd = await Etcd.start(tier)
  startServer(tier, { register: 'etcd' }, { cluster, providers: { etcd: { address: etcd.address } } })
  const untilListed = (host: number) =>
    eventually(
      () => etcd.ctl('get', '--prefix', '/services/web/'),
      entries => entries.includes(`${hosts.ip(host)}:3000`),
    )
  await untilListed(2)
  await move(hosts, 2, 2, 12)
  expect(await untilListed(12)).not.toContain(`${hosts.ip(2)}:3000`)
})

test('a load balancer that boots with a different address finds its servers', {
  tags: 'slow',
}, async () => {
  const hosts = await open([1, 2])
  await using tier = await Tier.open(hosts)
  const lb = tier.balancer(cluster, {}, LONG_TIMEOUT_CHECK, { stats: false })
  startServer(tier)
  await untilReady(lb, ['web-2'])
  await tier.signal('lb', 'TERM')
  await lb.process.exited
  await move(hosts, 1, 1, 11)
  const again = tier.startAgain('lb', 1)
  await eventually(
    () => again.status(),
    ({ members }) => members.alive === 2,
  )
  await untilServing(again, hosts.ip(2))
})

test('if a host loses the address in cluster.bind, doctor and the next start report the setting and the current address', {
  tags: 'slow',
}, async () => {
  const hosts = await open([1])
  await using tier = await Tier.open(hosts)
  const agent = tier.muster('fixed', 1, {})
  await eventually(() => agent.status(), Boolean)
  await move(hosts, 1, 1, 11)
  await eventually(
    () => tier.ask(agent, 'doctor').catch((failure: Error) => failure.message),
    output =>
      output.includes(`cluster.bind is set to ${hosts.ip(1)}, but this host now has ${hosts.ip(11)}`),
  )
  await tier.ask(agent, 'handover')
  await agent.process.exited
  const { process: refused } = tier.startAgain('fixed', 1)
  expect(await refused.exited).toBe(1)
  expect(refused.output).toMatch(/cluster\.bind \(\S+muster\.yaml:\d+:\d+\) is set to/)
  expect(refused.output).toContain(`${hosts.ip(11)} (data)`)
})
