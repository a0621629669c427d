/**
 * Tests that an application can't use the firewall to block another program. The test process plays the
 * outside client.
 */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { connect } from 'node:net'
import { expect, test } from 'vitest'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { eventually, until } from '../../harness/wait.ts'

const echoOn = (ports: readonly number[]) => `for (const port of [${ports.join()}]) {
  const socket = dgram.createSocket({ type: 'udp4', reuseAddr: true }).on('error', () => {})
  socket.on('message', (text, from) => socket.send(text, from.port, from.address)).bind(port)
}`

/**
 * Starts a single host, and returns helpers that deploy applications and run scripts on it. In these
 * tests, `blog` is the compromised application and `shop` is its neighbor.
 */
async function openHost() {
  const fleet = await DeployTier.open([1])
  const { tier, machines } = fleet
  const ip = tier.ip(1)
  const on = (line: string) => machines.processes(1).exec('bash', '-ec', line)
  /** Starts a script as a user, and waits until it calls `done`. */
  const runAs = async (user: string, script: string) => {
    const code = `const done = () => console.log('done'); ${script}`
    const started = tier.spawn(['setpriv', `--reuid=${user}`, tier.node, '-e', code], {}, 1)
    await started.untilOutput('done')
    return started
  }
  const deploy = async (application: string, services: object) => {
    fleet.configure(application, [1], services)
    fleet.commit(application, 'v1')
    expect(await fleet.muster(application, ['deploy', '--canary-time', '0'])).toMatchObject({
      status: 0,
    })
  }
  return {
    fleet,
    ip,
    on,
    runAs,
    deploy,
    closedUdpPorts: async () =>
      /udp dport .* fib daddr type != unicast goto refuse/.exec(await on('nft -t list ruleset'))?.[0] ??
      '',
    [Symbol.asyncDispose]: () => fleet[Symbol.asyncDispose](),
  }
}

/** Returns the address from which this process reaches a host. */
async function addressToward(host: string): Promise<string> {
  await using socket = createSocket('udp4')
  socket.connect(9, host)
  await once(socket, 'connect')
  return socket.address().address
}

async function untilAllEcho(host: string, ports: readonly number[]): Promise<void> {
  await using socket = createSocket('udp4')
  const silent = new Set(ports)
  socket.on('message', (_, from) => silent.delete(from.port))
  const ask = () => {
    for (const port of silent) socket.send('x', port, host)
    return [...silent]
  }
  await eventually(ask, left => left.length === 0)
}

test("an application that floods the nftables table doesn't break its neighbor's DNS lookups", {
  tags: 'slow',
}, async () => {
  await using host = await openHost()
  const { ip, on, runAs, deploy, closedUdpPorts } = host
  for (const application of ['shop', 'blog'])
    await deploy(application, { idle: { command: 'sleep 999' } })
  await using resolver = createSocket('udp4')
  resolver.on('message', (text, from) => resolver.send(text, from.port, from.address))
  await once(resolver.bind(0), 'listening')
  const stranger = await addressToward(ip)

  await on(
    'ip link add void type veth; ip link set void arp off up; ip route add 198.18.0.0/15 dev void',
  )
  await runAs(
    'muster-blog',
    `const socket = dgram.createSocket('udp4')
      const send = n => n < 20000 ? socket.send('x', 9, '198.18.' + (n >> 8) + '.' + (n & 255), () => send(n + 1)) : done()
      send(0)`,
  )
  // The client waits for SIGUSR2, so that it sends its first query only after the agent has closed its
  // port.
  const client = await runAs(
    'muster-shop',
    `const socket = dgram.createSocket('udp4').bind(4000, done); let left = 3
      const ask = () => left-- > 0 ? socket.send('x', ${resolver.address().port}, '${stranger}') : console.log('resolved')
      socket.on('message', ask); process.on('SIGUSR2', ask); console.log('pid', process.pid)`,
  )
  await eventually(closedUdpPorts, ports => ports.includes('4000'))
  await on(`kill -USR2 ${/\d+/.exec(client.output)?.[0]}`)
  await client.untilOutput('resolved')
})

test("an application can't make the firewall open its neighbor's UDP port", {
  tags: 'slow',
}, async () => {
  await using host = await openHost()
  const { ip, on, runAs, deploy, closedUdpPorts } = host
  for (const application of ['shop', 'blog'])
    await deploy(application, { idle: { command: 'sleep 999' } })
  const stranger = await addressToward(ip)
  const server = await runAs(
    'muster-shop',
    `dgram.createSocket('udp4').on('message', text => console.log('got ' + text)).bind(4000, '${ip}', done)`,
  )
  await eventually(closedUdpPorts, ports => ports.includes('4000'))
  await on(
    `ip link add void type veth; ip link set void arp off up; ip addr add 198.18.0.1/15 dev void`,
  )
  // `blog` fills its sets, sends from the same port at another address, and then floods the socket list.
  await runAs(
    'muster-blog',
    `const socket = dgram.createSocket('udp4').bind(4000, '198.18.0.1'); dgram.createSocket('udp4').bind(7001)
      const send = n => socket.send('x', 9, n < 66000 ? '198.' + (18 + (n >> 16)) + '.' + (n >> 8 & 255) + '.' + (n & 255) : '${stranger}', () => n < 66000 ? send(n + 1) : done())
      send(2)`,
  )
  await eventually(closedUdpPorts, ports => ports.includes('7001'))
  await runAs(
    'muster-blog',
    `for (let n = 0; n < 6000; n++) dgram.createSocket('udp4').bind(0, '127.0.0.1'); setTimeout(done)`,
  )
  await eventually(closedUdpPorts, ports => !ports.includes('7001'))
  await using socket = createSocket('udp4')
  await new Promise(resolve => socket.send('from outside', 4000, ip, resolve))
  await runAs('root', `dgram.createSocket('udp4').send('from root', 4000, '${ip}', done)`)
  await server.untilOutput('got from root')
  expect(server.output).not.toContain('from outside')
})

test("a datagram to an application's port doesn't block the requests of the next program that uses the port", {
  tags: 'slow',
}, async () => {
  await using host = await openHost()
  const { ip, runAs, deploy } = host
  for (const application of ['shop', 'blog'])
    await deploy(application, { idle: { command: 'sleep 999' } })
  const stranger = await addressToward(ip)
  for (const [from, to] of [
    [40_000, 123],
    [4_000, 53],
  ]) {
    await using server = createSocket('udp4')
    server.on('message', (text, peer) => server.send(text, peer.port, peer.address))
    await once(server.bind(to, stranger), 'listening')
    // The agent does not close the port of a connected socket.
    const first = await runAs(
      'muster-blog',
      `dgram.createSocket('udp4').on('message', () => process.exit()).bind(${from}).connect(${to}, '${stranger}', done)`,
    )
    const timer = setInterval(() => server.send('x', from, ip), 50)
    await first.exited
    clearInterval(timer)
    const next = await runAs(
      'muster-shop',
      `const socket = dgram.createSocket('udp4').on('message', () => process.exit()).bind(${from}, done)
        socket.send('x', ${to}, '${stranger}', failure => failure && process.exit(1))`,
    )
    expect(await next.exited).toBe(0)
  }
})

test("an application can't make the firewall close its neighbor's public UDP port, or the port of another program", {
  tags: 'slow',
}, async () => {
  await using host = await openHost()
  const { ip, runAs, deploy, closedUdpPorts } = host
  const game = { command: ['node', '-e', echoOn([5354])], public_ports: ['5354/udp'] }
  await deploy('shop', { game })
  await deploy('blog', { idle: { command: 'sleep 999' } })
  const ofRoot = [6001, 6002, 6003, 6004, 6005, 6006, 6007, 6008]
  const ports = [5354, ...ofRoot]
  await runAs('root', `${echoOn(ofRoot)}; setTimeout(done)`)
  await untilAllEcho(ip, ports)

  // First attack: `blog` sends to the outside client from the same ports. Its sockets are connected, so
  // they don't take the datagrams that are meant for the ports' owners.
  await runAs(
    'muster-blog',
    `for (const port of [${ports.join()}]) {
        const socket = dgram.createSocket({ type: 'udp4', reuseAddr: true }).on('error', () => {}).bind(port)
        socket.connect(9, '${await addressToward(ip)}', () => setInterval(() => socket.send('x', done), 100))
      }
      dgram.createSocket('udp6').bind(7001)`,
  )
  const before = await eventually(closedUdpPorts, closed => closed.includes('7001'))
  await untilAllEcho(ip, ports)

  // Second attack: `blog` listens on the same ports over IPv6, and hides the ports' real owners by
  // opening more sockets than the agent reads.
  await runAs(
    'muster-blog',
    `for (let n = 0; n < 12000; n++) dgram.createSocket('udp4').bind(0, '127.0.0.1')
      for (const port of [${ports.join()}]) dgram.createSocket({ type: 'udp6', ipv6Only: true }).bind(port, done)`,
  )
  await eventually(closedUdpPorts, closed => closed !== before)
  await untilAllEcho(ip, ports)
})

test('a public TCP port stays open for its owner after a neighbor has listened on it', {
  tags: 'slow',
}, async () => {
  await using host = await openHost()
  const { ip, on, runAs, deploy } = host
  await deploy('shop', { idle: { command: 'sleep 999', public_ports: [2222] } })
  await deploy('blog', { idle: { command: 'sleep 999' } })
  const server = "net.createServer(peer => peer.on('error', () => {})).listen(2222, done)"
  const neighbour = await runAs('muster-blog', `${server}; console.log(process.pid)`)
  const first = connect(2222, ip).on('error', () => undefined)
  await until(async () => (await on('nft list ruleset')).includes(`${ip} . 2222`))
  first.destroy()
  await on(`kill ${/\d+/.exec(neighbour.output)?.[0]}`)
  await neighbour.exited
  await runAs('muster-shop', server)
  const second = connect(2222, ip)
  await once(second, 'connect')
  second.destroy()
})

test("a user who takes a stopped database's port gets no connection", { tags: 'slow' }, async () => {
  await using host = await openHost()
  const { ip, on, runAs, deploy } = host
  const server = "net.createServer(peer => peer.on('error', () => {})).listen(6379"
  const command = `[ ! -e $TMPDIR/ran ] || exec sleep 999; touch $TMPDIR/ran; exec node -e "${server})"`
  await deploy('shop', { cache: { command, port: 6379 } })
  await deploy('blog', { idle: { command: 'sleep 999' } })
  const connectToCache = () => on(`timeout 5 bash -c ': </dev/tcp/${ip}/6379'`)
  await connectToCache()
  await on('kill -KILL $(pgrep -u muster-shop node)')
  for (const user of ['muster-blog', 'nobody']) {
    const thief = await runAs(user, `${server}, done); console.log(process.pid)`)
    await expect(connectToCache(), user).rejects.toThrow()
    await on(`kill ${/\d+/.exec(thief.output)?.[0]}`)
    await thief.exited
  }
})

test('a server with a full backlog is reachable through SYN cookies, but a process that steals its port is not', {
  tags: 'slow',
}, async () => {
  await using host = await openHost()
  const { fleet, ip, on, runAs, deploy } = host
  const server = 'http.createServer((_, response) => response.end()).listen({ port: 3000, backlog: 2 })'
  const slow = `${fleet.tier.directory}/slow`
  const command = `until [ ! -e ${fleet.onHosts(slow)} ]; do sleep 0.1; done; exec node -e '${server}'`
  await deploy('shop', { web: { command, port: 3000, domains: '*' } })
  const isOpen = () =>
    on(`timeout 2 bash -c ': </dev/tcp/${ip}/3000'`).then(
      () => true,
      () => false,
    )
  const cookiesSent = () => on("grep ^TcpExt /proc/net/netstat | tail -1 | cut -d' ' -f2")
  // Make handshakes from 127.0.0.9 stay half-open, so that they fill the backlog. The kernel would
  // start pruning them if there were more than four.
  await on(`echo 20 >/proc/sys/net/ipv4/tcp_synack_retries
      nft 'table ip lost { chain lost { type filter hook input priority -200; ip daddr 127.0.0.9 drop; }; }'`)
  const fillBacklog = async () => {
    const before = await cookiesSent()
    const options = `{ host: '${ip}', port: 3000, localAddress: '127.0.0.9' }`
    await runAs(
      'root',
      `for (let n = 0; n < 8; n++) net.connect(${options}).on('error', () => {}); done()`,
    )
    await eventually(cookiesSent, count => count !== before)
  }
  await fillBacklog()
  await until(isOpen)

  // With this setting, every handshake uses a SYN cookie, including the readiness check of the new
  // instance.
  const status = async () =>
    (await fleet.agent(1).status()).services.find(({ name }) => name === 'shop_web')
  await on(`echo 2 >/proc/sys/net/ipv4/tcp_syncookies; kill -KILL ${(await status())?.pid}`)
  const restarted = await eventually(status, found => found?.state === 'ready' && found.restarts === 1)

  await on(`echo 1 >/proc/sys/net/ipv4/tcp_syncookies`)
  const hasRule = async (rule: string) => (await on('nft -t list ruleset')).includes(rule)
  await until(() => hasRule('tcp sport 3000 return'))
  await on(`touch ${slow}; kill -KILL ${restarted?.pid}`)
  await until(async () => !(await hasRule('tcp sport 3000 return')))
  // Muster's table would reset the half-open handshakes with the process that stole the port, so an
  // earlier chain changes their source port to hide them from that table.
  await on(
    `nft 'table ip lost { chain early { type filter hook output priority -200; ip daddr 127.0.0.9 tcp sport set 1; }; }'`,
  )
  await runAs('nobody', `${server}.on('listening', done)`)
  await fillBacklog()
  expect(await isOpen()).toBe(false)
})
