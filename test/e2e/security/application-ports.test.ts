/**
 * Tests that an application's ports are closed to outsiders and to other applications. The test process
 * plays the outsider, because it isn't a host of the cluster.
 */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { connect } from 'node:net'
import { expect, test } from 'vitest'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { HostEngines } from '../../harness/host-engines.ts'
import { Machines } from '../../harness/machines.ts'
import { Tier, type TierAgent } from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'
import { alertText, Scope } from '../../../src/base/tools/index.ts'
import { apiRequest } from '../../../src/cluster/api/index.ts'

const DEPLOY = ['deploy', '--canary-time', '0']

/** Listens on two TCP ports, and echoes on two UDP ports. */
const SERVER = `for (const port of [6379, 2222]) net.createServer(peer => peer.on('error', () => {})).listen(port)
for (const port of [5353, 5354]) {
  const socket = dgram.createSocket('udp4').on('error', () => {})
  socket.on('message', (text, from) => socket.send(text, from.port, from.address)).bind(port)
}`

/** Connects to a TCP port, and returns `open` or the error code. */
async function knock(host: string, port: number): Promise<string | undefined> {
  const socket = connect({ host, port })
  return await once(socket, 'connect')
    .then(
      () => 'open',
      ({ code }: NodeJS.ErrnoException) => code,
    )
    .finally(() => socket.destroy())
}

/**
 * Sends datagrams to all the ports until the last port responds, and returns the ports that responded.
 */
async function echoes(host: string, ports: readonly number[]): Promise<number[]> {
  await using socket = createSocket('udp4')
  const answered = new Set<number>()
  socket.on('message', (_, from) => answered.add(from.port))
  for (const _ of ['first round', 'time for late answers']) {
    answered.delete(ports.at(-1) ?? 0)
    await until(() => {
      for (const port of ports) socket.send('x', port, host)
      return answered.has(ports.at(-1) ?? 0)
    })
  }
  return [...answered]
}

async function untilAlert({ socket }: TierAgent, wanted: string): Promise<string | undefined> {
  const find = async () =>
    (await apiRequest(socket, 'GET /v1/why')).alerts
      .filter(({ code }) => code === wanted)
      .map(alertText)[0]
  return await eventually(find, Boolean)
}

test("an outsider can reach only an application's public ports, even if muster.yaml doesn't list its other ports", {
  tags: 'slow',
}, async () => {
  await using fleet = await DeployTier.open([1, 2])
  const { tier, machines } = fleet
  const on = (host: number, line: string) => machines.processes(host).exec('bash', '-ec', line)
  const ip = tier.ip(1)
  const cache = { command: ['node', '-e', SERVER], public_ports: [2222, '5354/udp'] }
  fleet.configure('shop', [1], { cache })
  fleet.commit('shop', 'v1')
  expect(await fleet.muster('shop', DEPLOY)).toMatchObject({ status: 0 })
  await until(async () => (await knock(ip, 2222)) === 'open')
  expect(await knock(ip, 6379)).toBe('ECONNREFUSED')
  expect(await echoes(ip, [5353, 5354])).toEqual([5354])
  await on(2, `: </dev/tcp/${ip}/6379`)
  // The connection over IPv6 is refused, because the cluster doesn't know the IPv6 address of host 2.
  await expect(on(2, `: </dev/tcp/${machines.network.ip6(1)}/6379`)).rejects.toThrow('refused')

  // With the agent dead, the kernel's rules alone must close a newly opened port, and still let in the
  // responses to the application's own requests.
  await tier.signal('host-1', 'KILL', 1)
  const asShop = ['setpriv', '--reuid=muster-shop', tier.node, '-e']
  const server = SERVER.replace('6379, 2222', '7000').replace('5353, 5354', '7001')
  const late = tier.spawn([...asShop, `${server}; setTimeout(console.log, 0, 'listens')`], {}, 1)
  await late.untilOutput('listens')
  expect(await knock(ip, 7000)).toBe('ECONNREFUSED')
  expect(await echoes(ip, [7001, 5354])).toEqual([5354])

  await using resolver = createSocket('udp4')
  resolver.on('message', (text, from) => resolver.send(text, from.port, from.address))
  await once(resolver.bind(5300), 'listening')
  const route = connect({ host: ip, port: 2222 })
  await once(route, 'connect')
  const stranger = route.localAddress
  route.destroy()
  const client = `const socket = dgram.createSocket('udp4'); let left = 3
      const ask = () => left-- > 0 ? socket.send('x', 5300, '${stranger}') : process.exit()
      socket.on('message', ask).bind(4000, ask)`
  expect(await tier.spawn([...asShop, client], {}, 1).exited).toBe(0)

  await on(1, 'nft flush ruleset; mount --bind /dev/null "$(command -v nft)"')
  expect(await untilAlert(fleet.startAgent(1), 'ports-open')).toContain(
    '(5353/udp, 6379, 7000 and 7001/udp)',
  )
})

test("another user's process that takes a server's port gets no connections, and an alert names the process", {
  tags: 'slow',
}, async () => {
  await using fleet = await DeployTier.open([1])
  const { tier, machines } = fleet
  const command = `until [ ! -e ${fleet.onHosts(tier.directory)}/slow ]; do sleep 0.1; done; exec node app.js`
  const web = { command, port: 3000, domains: '*', ready: { http: '/up' }, env: fleet.env }
  fleet.configure('shop', [1], { web })
  fleet.commit('shop', 'v1')
  expect(await fleet.muster('shop', DEPLOY)).toMatchObject({ status: 0 })
  const status = async () =>
    (await fleet.agent(1).status()).services.find(({ name }) => name === 'shop_web')
  const on = (line: string) => machines.processes(1).exec('bash', '-ec', line)
  await on(`touch ${tier.directory}/slow; kill -KILL ${(await status())?.pid}`)
  await eventually(status, found => found?.state === 'starting' && found.pid !== undefined)

  const thief = `http.createServer((_, response) => response.end()).on('connection', () => console.log('stolen')).listen(3000)`
  const neighbour = tier.spawn(['setpriv', '--reuid=nobody', tier.node, '-e', thief], {}, 1)
  expect(await untilAlert(fleet.agent(1), 'foreign-listener')).toMatch(
    /node \(pid \d+\) is listening on port 3000/,
  )
  await expect(on(`timeout 2 bash -c ': </dev/tcp/${tier.ip(1)}/3000'`)).rejects.toThrow()
  expect(neighbour.output).not.toContain('stolen')
  expect(await status()).toMatchObject({ state: 'starting' })
})

test("a container's ports are published on the cluster address, and are closed to outsiders unless they are public", {
  tags: 'slow',
}, async () => {
  await using hosts = new Scope()
  const machines = await Machines.open([1], 'lan')
  const tier = await Tier.open(machines)
  const engines = hosts.use(new HostEngines(tier))
  hosts.use(tier)
  await engines.start(1)
  const ip = tier.ip(1)
  const db = {
    ...engines.containerOf({ env: {} }),
    command: [tier.node, '-e', SERVER],
    port: 6379,
    ports: ['6379', '5353:5353/udp', '2222:2222', '5354:5354/udp'],
    public_ports: [2222, '5354/udp'],
  }
  const config = { docker: { socket: engines.socketOf(1) }, firewall: { enabled: true } }
  let agent = tier.muster('db-1', 1, { ...config, services: { db } })
  const untilReady = () => until(async () => (await agent.status()).services[0]?.state === 'ready')
  await untilReady()
  const id = (await engines.docker(1, 'ps', '--quiet')).trim()
  const addresses = (await engines.docker(1, 'port', id, '6379')).trim().split('\n')
  const port = Number(addresses[0]?.split(':')[1])
  expect(addresses.sort()).toEqual([`${ip}:${port}`, `127.0.0.1:${port}`].sort())
  const expectClosed = async () => {
    expect([await knock(ip, port), await knock(ip, 2222)]).toEqual(['ECONNREFUSED', 'open'])
    expect(await echoes(ip, [5353, 5354])).toEqual([5354])
  }
  await expectClosed()

  // The next agent must still know which port was chosen for the container. Flushing the ruleset also
  // removes Docker's rules, so Docker's proxy handles the connections afterwards.
  await tier.signal('db-1', 'USR2', 1)
  await agent.process.exited
  agent = tier.startAgain('db-1', 1)
  await untilReady()
  const on = (line: string) => machines.processes(1).exec('bash', '-ec', line)
  await on('nft flush ruleset')
  await until(async () => (await on('nft list tables')).includes('muster_ports'))
  await expectClosed()
})
