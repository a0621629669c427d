/** Tests a virtual IP on hosts and networks that are misconfigured or faulty. */
// @module-tag slow
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { WebSocket } from 'ws'
import { AddressTier } from '../../harness/address-tier.ts'
import type { Machine } from '../../harness/machine-tier.ts'
import { ask } from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'
import { apiRequest, RefusedError } from '../../../src/cluster/api/index.ts'
import { toNftTableName, forwardingTableText } from '../../../src/balancer/vip/config-text.ts'

async function untilSaid(machine: Machine, sentence: RegExp): Promise<void> {
  await eventually(
    async () => JSON.stringify(await machine.agent.status()),
    status => sentence.test(status),
  )
}

function on(tier: AddressTier, host: number, script: string): Promise<string> {
  return tier.machines.processes(host).exec('sh', '-ec', script)
}

/**
 * Hides a program in `/usr/sbin` on one machine.
 * @returns A function that restores the program.
 */
async function hide(tier: AddressTier, host: number, program: string) {
  const real = join(tier.directory, 'sbin')
  await on(tier, host, `mkdir ${real}; mount --bind /usr/sbin ${real}; mount -t tmpfs tmpfs /usr/sbin`)
  await on(tier, host, `ln -s ${real}/* /usr/sbin; rm /usr/sbin/${program}`)
  return () => on(tier, host, `ln -s ${real}/${program} /usr/sbin`)
}

function otherThan(tier: AddressTier, machine: Machine): Machine {
  return tier.balancers.find(balancer => balancer !== machine) as Machine
}

function move(tier: AddressTier, from: Machine, to: Machine) {
  return apiRequest(from.agent.socket, 'POST /v1/move-address', { address: tier.address, to: to.name })
}

/** Opens a WebSocket. The returned `echo` function rejects if the connection has broken. */
async function openSocket(tier: AddressTier) {
  const socket = new WebSocket(tier.site.replace('http', 'ws'))
  const broken = once(socket, 'close').then(() =>
    Promise.reject(new Error('the connection has broken')),
  )
  broken.catch(() => undefined)
  await once(socket, 'open')
  const echo = async () => {
    socket.send('hello')
    await Promise.race([once(socket, 'message'), broken])
  }
  return { echo, [Symbol.dispose]: () => socket.terminate() }
}

async function setAddresses(tier: AddressTier, machine: Machine, addresses: readonly string[]) {
  const path = join(machine.agent.directory, 'muster.yaml')
  const config = JSON.parse(readFileSync(path, 'utf8')) as { balancer: object }
  writeFileSync(
    path,
    JSON.stringify({ ...config, balancer: { ...config.balancer, address: addresses } }),
  )
  await tier.signal(machine.name, 'HUP', machine.host)
}

test("a load balancer doesn't take a virtual IP that another machine is using until that machine releases it", async () => {
  await using tier = await AddressTier.lay({ balancers: 1 })
  await on(tier, 11, `ip address add ${tier.address}/24 dev data`)
  const balancer = tier.addBalancer()
  tier.addServer()
  await untilSaid(
    balancer,
    new RegExp(`hardware address ${tier.machines.network.mac(11)} is already using`),
  )
  expect(tier.moves).toEqual([])
  await on(tier, 11, `ip address del ${tier.address}/24 dev data`)
  await tier.untilSteady()
  expect(await ask(tier.site)).toBe('web-1')
})

test("the operator's own keepalived keeps its address, and Muster reports the conflicts over the address and the router ID", async () => {
  await using tier = await AddressTier.lay({ balancers: 1 })
  const file = join(tier.directory, 'own.conf')
  const instance = `interface data\nvirtual_router_id 50\nadvert_int 1\npriority 255\nvirtual_ipaddress {\n${tier.address}\n}`
  writeFileSync(file, `vrrp_instance own {\n${instance}\n}\n`)
  tier.run('own', ['keepalived', '-nP', '-f', file, '-p', `${file}.1`, '-r', `${file}.2`])
  await until(() => tier.hasAddress(1))
  const balancer = tier.addBalancer()
  await untilSaid(balancer, /another program on this host is already using/)
  await untilSaid(balancer, /another keepalived on this host uses virtual_router_id 50/)
  await tier.signal(balancer.name, 'TERM')
  await balancer.agent.process.exited
  expect(await tier.hasAddress(1)).toBe(true)
})

test('a load balancer reports a missing keepalived and a virtual IP outside its subnets, keeps serving, and needs no restart', async () => {
  const settings = ({ address }: AddressTier) => ({ balancer: { address: [address, '192.0.2.7'] } })
  await using tier = await AddressTier.lay({ balancers: 1, settings })
  const install = await hide(tier, 1, 'keepalived')
  const balancer = tier.addBalancer()
  tier.addServer()
  await untilSaid(balancer, /the program keepalived is missing/)
  await untilSaid(balancer, /none of this host's interfaces has 192.0.2.7/)
  await tier.untilServing()
  expect(await ask(tier.siteAt(tier.ip(1)))).toBe('web-1')
  await install()
  await tier.untilActive()
})

test('without nft, a switchover is refused because it would break connections, but SIGTERM still moves the virtual IP', async () => {
  await using tier = await AddressTier.lay()
  await hide(tier, 2, 'nft')
  const first = tier.addBalancer()
  tier.addServer()
  await tier.untilActive()
  const second = tier.addBalancer()
  await tier.untilSteady()
  await untilSaid(first, /would break open connections, because .*nft/)
  await expect(move(tier, first, second)).rejects.toThrow(/nft/)
  await tier.signal(first.name, 'TERM')
  expect(await tier.untilActive(tier.address, first)).toBe(second)
})

test("a new load balancer whose VRRP packets are blocked doesn't take the virtual IP, but a switchover to it works", async () => {
  await using tier = await AddressTier.lay()
  const first = tier.addBalancer()
  tier.addServer()
  await tier.untilActive()
  await tier.untilServing()
  using socket = await openSocket(tier)
  await tier.cutVrrp([first, { ...first, host: 2 }])
  const second = tier.addBalancer()
  await untilSaid(first, /lb-2 is not receiving VRRP packets/)
  expect(tier.moves.map(({ to }) => to)).toEqual(['lb-1'])
  await tier.untilServing()
  await eventually(() => move(tier, first, second), Boolean)
  expect(await tier.untilActive(tier.address, first)).toBe(second)
  await socket.echo()
  await tier.cutPower(second)
  expect(await tier.untilActive()).toBe(first)
})

test("a member that claims to be a load balancer but lacks the balancer key doesn't become a VRRP peer", async () => {
  const otherKey = { cluster: { balancer_key: Buffer.alloc(32, 7).toString('base64') } }
  await using tier = await AddressTier.lay({ settings: (_, name) => (name === 'lb-2' ? otherKey : {}) })
  const first = tier.addBalancer()
  await tier.untilActive()
  tier.addBalancer()
  await untilSaid(first, /balancer lb-2 is not responding to this load balancer/)
  expect(readFileSync(join(first.agent.directory, 'r/vip/keepalived.conf'), 'utf8')).not.toContain(
    tier.ip(2),
  )
  expect(tier.moves.map(({ to }) => to)).toEqual(['lb-1'])
})

test('a frozen keepalived is replaced, and a host whose HAProxy died releases the virtual IP even without an agent', async () => {
  await using tier = await AddressTier.start()
  const first = await tier.untilSteady()
  await tier.kill(first, 'keepalived', 'STOP')
  await untilSaid(first, /keepalived failed on this load balancer.*frozen/)
  const active = await tier.untilSteady()
  // Forge a socket that looks like HAProxy's in `/proc/net/unix`. Any user can open such a socket.
  const name = JSON.stringify(`\0\n${active.agent.directory}/r/haproxy-master.sock`)
  const code = `net.createServer().listen(${name}, () => console.log('listens'))`
  const forger = tier.spawn([process.execPath, '-e', code], {}, active.host)
  await forger.untilOutput('listens')
  await tier.kill(active, 'agent')
  await tier.kill(active, 'haproxy')
  await tier.untilActive(tier.address, active)
})

test('a standby that can reach only the clients leaves them to the load balancer that can reach the servers', async () => {
  await using tier = await AddressTier.start()
  const active = await tier.untilSteady()
  const cutOff = otherThan(tier, active)
  await fetch(tier.site)
  await Promise.all([tier.cutServers(cutOff), tier.cutBalancers()])
  await until(() => tier.hasAddress(cutOff.host))
  // Watch for 11 s, because if both load balancers announced the virtual IP, the ARP cache would switch
  // between them every 5 s.
  let sinceMs = performance.now()
  await until(async () => {
    if ((await tier.balancerInArpCache()) !== active.name) sinceMs = performance.now()
    return performance.now() - sinceMs > 11_000
  })
  await tier.heal()
  expect(await tier.untilSteady()).toBe(active)
})

test("a handover doesn't move the virtual IP, even if the old agent is still waiting for a log sink", async () => {
  const settings = (tier: AddressTier) => ({ log: { ship: { syslog: `relp://${tier.ip(99)}` } } })
  await using tier = await AddressTier.start({ settings })
  const active = await tier.untilSteady()
  const movesBefore = tier.moves.length
  for (let round = 0; round < 3; round++) {
    await tier.kill(active, 'agent', 'USR2')
    await active.agent.process.exited
    active.agent = tier.startAgain(active.name, active.host)
    await tier.untilSteady()
  }
  expect(tier.moves).toHaveLength(movesBefore)
})

test('a connection survives agent restarts, a flushed firewall and SYN cookies, and a second switchover waits for it to close', async () => {
  await using tier = await AddressTier.start({ balancers: 3 })
  const first = await tier.untilSteady()
  const [second, third] = tier.balancers.filter(balancer => balancer !== first) as [Machine, Machine]
  using oldest = await openSocket(tier)
  await on(tier, second.host, 'echo 2 > /proc/sys/net/ipv4/tcp_syncookies')
  await move(tier, first, second)
  await Promise.all([oldest.echo(), ask(tier.site)])
  await expect(move(tier, second, third)).rejects.toThrow(RefusedError)

  const movesBefore = tier.moves.length
  for (const balancer of [second, first]) {
    await tier.kill(balancer, 'agent')
    await balancer.agent.process.exited
    balancer.agent = tier.startAgain(balancer.name, balancer.host)
    await tier.untilSteady()
    await oldest.echo()
  }
  expect(tier.moves).toHaveLength(movesBefore)
  await on(tier, second.host, 'nft flush ruleset')
  await until(async () => (await on(tier, second.host, 'nft list tables')) !== '')
  await oldest.echo()

  const args = ['move-address', third.name, '--socket', third.agent.socket]
  const command = tier.spawn([tier.node, tier.program, ...args], {}, third.host)
  await command.untilOutput(`${first.name} still has 1 connection`)
  await oldest.echo()
  expect(tier.moves).toHaveLength(movesBefore)
  oldest[Symbol.dispose]()
  expect(await command.exited, command.output).toBe(0)
  expect(await tier.untilActive()).toBe(third)
  for (const { host } of tier.balancers)
    await until(async () => (await on(tier, host, 'nft list tables')) === '')
})

test('an operator can spread two virtual IPs over two load balancers, and remove one without a restart', async () => {
  await using tier = await AddressTier.start({ families: [4, 4] })
  const [kept, removed] = tier.addresses as [string, string]
  await tier.untilSteady()
  const leaving = otherThan(tier, await tier.untilActive(kept))
  await tier.askOn(leaving, 'move-address', leaving.name, '--address', removed)
  expect(await tier.untilActive(removed)).toBe(leaving)
  expect(await tier.untilSteady()).not.toBe(leaving)

  const client = connect(tier.ports.site, removed)
  await once(client, 'connect')
  await setAddresses(tier, leaving, [kept])
  const last = await tier.untilActive(removed, leaving)
  client.write('GET / HTTP/1.0\r\n\r\n')
  expect(String((await once(client, 'data'))[0])).toMatch(/^HTTP\/1.\d 200/)
  client.destroy()
  await setAddresses(tier, last, [kept])
  for (const { host } of tier.balancers)
    await until(async () => !(await on(tier, host, 'ip address')).includes(` ${removed}/`))
  expect(await ask(tier.site)).toBe('web-1')
})

test("a stray packet doesn't loop forever while the virtual IP moves back, and two connections can share a client port", async () => {
  const frontends = { a: { bind: ':8080', pool: 'web' }, b: { bind: ':8081', pool: 'web' } }
  await using tier = await AddressTier.start({ settings: () => ({ balancer: { frontends } }) })
  const first = await tier.untilSteady()
  const second = otherThan(tier, first)
  const from = { host: tier.address, localPort: 21_000 }
  const old = connect({ ...from, port: 8080 })
  await once(old, 'connect')
  await move(tier, first, second)
  const young = connect({ ...from, port: 8081 })
  await once(young, 'connect')
  old.write('GET / HTTP/1.0\r\n\r\n')
  expect(String((await once(old, 'data'))[0])).toMatch(/^HTTP\/1.\d 200/)
  old.destroy()
  young.destroy()

  // Give both load balancers the nftables table that they briefly have while the virtual IP moves back.
  const tableFor = ({ host }: Machine) =>
    forwardingTableText(tier.address, { interface: 'data', source: tier.ip(host) }).replaceAll(
      'muster_',
      'loop_',
    )
  await on(tier, first.host, `nft '${tableFor(second)}'`)
  await on(tier, second.host, `nft '${tableFor(first)}'`)
  await on(
    tier,
    first.host,
    `nft 'insert rule ${toNftTableName(tier.address).replace('muster_', 'loop_')} unknown counter'`,
  )
  using socket = await openSocket(tier)
  await on(
    tier,
    second.host,
    `nft 'flush set ${toNftTableName(tier.address).replace('muster_', 'loop_')} opened'`,
  )
  await on(
    tier,
    second.host,
    `nft 'add table ip mute; add chain ip mute out { type filter hook output priority 0; }; add rule ip mute out tcp flags rst drop'`,
  )
  await on(tier, second.host, `ss -K src ${tier.address} >/dev/null`)
  socket.echo().catch(() => undefined)
  const count = async () =>
    Number(/packets (\d+)/.exec(await on(tier, first.host, 'nft list ruleset'))?.[1])
  expect(await eventually(count, packets => packets > 0)).toBeLessThan(1_000)
})

test('a host that is no longer a load balancer stops keepalived and releases the virtual IP', async () => {
  await using tier = await AddressTier.start({ balancers: 1 })
  const host = await tier.untilSteady()
  await tier.kill(host, 'agent')
  await host.agent.process.exited
  const path = join(host.agent.directory, 'muster.yaml')
  const config = JSON.parse(readFileSync(path, 'utf8')) as object
  writeFileSync(path, JSON.stringify({ ...config, balancer: undefined }))
  tier.startAgain(host.name, host.host)
  await until(async () => !(await on(tier, host.host, 'ip address')).includes(` ${tier.address}/`))
  expect(tier.pidsOf(host, 'keepalived')).toEqual([])
})

test('a standby whose interface is recreated can still take over, and removes a virtual IP that was added manually', async () => {
  await using tier = await AddressTier.lay()
  const active = tier.addBalancer()
  tier.addServer()
  await tier.untilActive()
  const makeInterface = `ip link add lan link data address 02:77:00:00:09:02 type macvlan; ip address add ${tier.ip(2)}/24 dev lan; ip link set lan up`
  await on(tier, 2, `ip -4 address flush dev data; ip link set data arp off; ${makeInterface}`)
  await on(tier, 1, `ip neighbour replace ${tier.ip(2)} lladdr 02:77:00:00:09:02 dev data`)
  const backup = tier.addBalancer()
  await tier.untilSteady()
  await on(tier, 2, `ip link del lan; ${makeInterface}; ip address add ${tier.address}/32 dev lan`)
  await untilSaid(backup, /something other than Muster added/)
  await tier.untilSteady()
  await tier.cutPower(active)
  await until(async () => (await on(tier, 2, 'ip address show dev lan')).includes(` ${tier.address}/`))
})

test('an active load balancer that loses its own address releases the virtual IP, and never uses it for gossip', async () => {
  await using tier = await AddressTier.start({ balancers: 1 })
  const active = await tier.untilSteady()
  await on(tier, 1, `ip address del ${tier.ip(1)}/24 dev data`)
  await until(async () => !(await tier.hasAddress(1)))
  await on(tier, 1, `ip address add ${tier.ip(1)}/24 dev data`)
  await tier.untilSteady()
  expect(active.agent.process.output).not.toContain('restarting the agent')
})

test('an IPv6 virtual IP has a standby that receives VRRP packets, and its connections survive a switchover', async () => {
  await using tier = await AddressTier.start({ families: [6] })
  const first = await tier.untilSteady()
  const second = otherThan(tier, first)
  using socket = await openSocket(tier)
  await move(tier, first, second)
  await socket.echo()
  expect(await tier.untilSteady()).toBe(second)
})
