/**
 * Tests who can connect to the ports of servers. Host 1 is a load balancer, host 2 runs the servers,
 * and host 3 is a neighbor on the same network but outside the cluster.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { HostEngines } from '../../harness/host-engines.ts'
import { Machines } from '../../harness/machines.ts'
import {
  ask,
  linesOf,
  loadOn,
  LONG_TIMEOUT_CHECK,
  type MusterConfig,
  poolOf,
  Tier,
  type TierAgent,
  untilReady,
  verdictOn,
} from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'
import { Scope } from '../../../src/base/tools/index.ts'
import { alertText } from '../../../src/base/tools/index.ts'
import { apiRequest } from '../../../src/cluster/api/index.ts'

const firewall = { enabled: true }

async function openSite() {
  const machines = await Machines.open([1, 2, 3], 'lan')
  const tier = await Tier.open(machines)
  const on = (host: number, line: string) => machines.processes(host).exec('bash', '-ec', line)
  return {
    tier,
    machines,
    on,
    /**
     * Connects from `host` to a TCP port. Returns `open`, `refused`, or the message of any other error.
     */
    connect: (host: number, ip: string, port: number) =>
      on(host, `LC_ALL=C timeout 30 bash -c ': </dev/tcp/${ip}/${port}'`).then(
        () => 'open',
        ({ message }: Error) => (message.includes('Connection refused') ? 'refused' : message),
      ),
    /** Returns the settings of a server that listens on all addresses. */
    server: (more: object = {}) => ({
      command: [tier.node, tier.webapp],
      env: {
        HOST: '::',
        SERVER_IP: tier.ip(2),
        SERVER_NAME: 'web-2',
        SERVER_LEDGER: join(tier.directory, 'web-2.ledger'),
      },
      pool: 'web',
      port: 3000,
      ...more,
    }),
    startHost: (config: MusterConfig) =>
      tier.muster('web-2', 2, { cluster: { join: [tier.gossip(1)] }, firewall, ...config }),
    [Symbol.asyncDispose]: () => tier[Symbol.asyncDispose](),
  }
}

async function end(tier: Tier, agent: TierAgent, host: number, signal: string): Promise<void> {
  await tier.signal(agent.name, signal, host)
  await agent.process.exited
}

function change({ directory }: TierAgent, sections: MusterConfig): void {
  const path = join(directory, 'muster.yaml')
  writeFileSync(path, JSON.stringify({ ...JSON.parse(readFileSync(path, 'utf8')), ...sections }))
}

/** Waits until `muster doctor` has an alert with this reason or code, and returns the alert's text. */
async function untilAlert({ socket }: TierAgent, reason: string): Promise<string | undefined> {
  const find = async () => {
    const { alerts } = await apiRequest(socket, 'GET /v1/why')
    return alerts.filter(({ code, labels }) => (labels.reason ?? code) === reason).map(alertText)[0]
  }
  return await eventually(find, Boolean)
}

test('only the load balancer and the host itself reach a server, until the setting that doctor suggests lets a neighbor in', async () => {
  await using site = await openSite()
  const { tier, machines, on, connect, server } = site
  const ip = tier.ip(2)
  const ip6 = machines.network.ip6(2)
  const balancer = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  const host = site.startHost({
    services: {
      web: server(),
      db: server({ pool: undefined, port: 5432 }),
      ssh: server({ pool: undefined, port: 2222, public_ports: [2222] }),
    },
  })
  await untilReady(balancer, ['web-2'])
  expect(await ask(tier.site)).toBe('web-2')
  expect(await connect(2, ip, 3000)).toBe('open')
  expect([await connect(3, ip, 3000), await connect(3, ip6, 3000)]).toEqual(['refused', 'refused'])
  await until(async () => (await connect(3, ip, 2222)) === 'open')
  await until(async () => (await connect(1, ip, 5432)) === 'open')
  expect(await connect(3, ip, 5432)).toBe('refused')

  const allow = [tier.ip(3), machines.network.ip6(3)]
  await until(async () =>
    Boolean((await untilAlert(host, 'ports-refused'))?.endsWith(JSON.stringify(allow))),
  )
  change(host, { firewall: { ...firewall, allow } })
  await tier.ask(host, 'apply')
  for (const address of [ip, ip6]) await until(async () => (await connect(3, address, 3000)) === 'open')

  await end(tier, host, 2, 'TERM')
  expect(await on(2, 'nft list tables')).toBe('')
})

test('a port is protected before its process starts, even with port: auto and after a reboot', {
  tags: 'slow',
}, async () => {
  await using site = await openSite()
  const { tier, machines, server } = site
  const seen = join(tier.directory, 'seen')
  const command = `nft list chain $(nft list tables | cut -d' ' -f2-) first | grep -c -e "dport $PORT" -e "saddr ${tier.ip(1)} " >> ${seen}; exec ${tier.node} ${tier.webapp}`
  const balancer = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  site.startHost({ services: { web: server({ command, port: 'auto' }) } })
  await untilReady(balancer, ['web-2'])
  await until(() => readFileSync(join(tier.directory, 'web-2/s/firewall.json'), 'utf8').includes('lb'))
  await machines.cutPower(2)
  await machines.boot(2)
  tier.startAgain('web-2', 2)
  await until(() => linesOf(seen).length === 2)
  expect(linesOf(seen)).toEqual(['1', '2']) // after the reboot, the table also allows the load balancer
})

test('the nftables table outlives its agent, is restored after a flush, and allows a load balancer whose agent is dead', {
  tags: 'slow',
}, async () => {
  await using site = await openSite()
  const { tier, on, connect, server } = site
  const balancer = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  let host = site.startHost({ services: { web: server() }, firewall: { enabled: false } })
  await untilReady(balancer, ['web-2'])
  const neighbour = () => connect(3, tier.ip(2), 3000)
  const request = `printf 'GET / HTTP/1.0\\r\\n\\r\\n' >&3; cat <&3`
  const early = tier.spawn(
    [
      'bash',
      '-c',
      `exec 3<>/dev/tcp/${tier.ip(2)}/3000; echo open; until [ -e ${tier.directory}/go ]; do sleep 0.1; done; ${request}`,
    ],
    {},
    3,
  )
  await early.untilOutput('open')
  await using load = loadOn(tier)
  await end(tier, balancer, 1, 'KILL')

  change(host, { firewall })
  await end(tier, host, 2, 'USR2')
  host = tier.startAgain('web-2', 2)
  await until(async () => (await neighbour()) === 'refused')
  writeFileSync(join(tier.directory, 'go'), '')
  await early.exited
  expect(early.output).toContain('200 OK')

  for (const signal of ['USR2', 'KILL']) {
    await end(tier, host, 2, signal)
    expect([await neighbour(), await connect(1, tier.ip(2), 3000)]).toEqual(['refused', 'open'])
    host = tier.startAgain('web-2', 2)
    await eventually(() => host.status(), Boolean)
  }
  for (const command of ['flush ruleset', 'flush $(nft list tables)']) {
    await on(2, `nft ${command}`)
    await until(async () => (await neighbour()) === 'refused')
  }
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, failures: [] })

  await end(tier, host, 2, 'KILL')
  change(host, { firewall: { enabled: false } })
  tier.startAgain('web-2', 2)
  await until(async () => (await on(2, 'nft list tables')) === '')
})

test('a load balancer that left the cluster is still allowed, because it uses its saved servers after a reboot', {
  tags: 'slow',
}, async () => {
  await using site = await openSite()
  const { tier, connect, server } = site
  const balancer = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  const host = site.startHost({ services: { web: server() } })
  await untilReady(balancer, ['web-2'])
  await end(tier, balancer, 1, 'TERM')
  await until(async () => (await host.status()).members.left === 1)
  // Lets the test see when the table was rewritten.
  change(host, { firewall: { ...firewall, allow: tier.ip(3) } })
  await tier.ask(host, 'apply')
  await until(async () => (await connect(3, tier.ip(2), 3000)) === 'open')
  expect(await connect(1, tier.ip(2), 3000)).toBe('open')
  await tier.ask(host, 'force-leave', '--prune', 'lb')
  await until(async () => (await connect(1, tier.ip(2), 3000)) === 'refused')
})

test("a server that refuses the load balancer's address stays out of rotation, even though its health check port responds", {
  tags: 'slow',
}, async () => {
  await using site = await openSite()
  const { tier, on, server } = site
  const source = tier.ip(101)
  await on(1, `ip address add ${source}/24 dev data; ip route add ${tier.ip(2)} dev data src ${source}`)
  const balancer = tier.balancer({}, {}, { ...LONG_TIMEOUT_CHECK, port: 9000 })
  const host = site.startHost({
    services: { web: server(), health: server({ pool: undefined, port: 9000, public_ports: [9000] }) },
  })
  expect(await untilAlert(host, 'ports-refused')).toContain(source)
  expect(await poolOf(balancer)).toMatchObject([{ state: 'entering' }])
  change(host, { firewall: { ...firewall, allow: [`${source}/30`, source] } })
  await tier.ask(host, 'apply')
  await untilReady(balancer, ['web-2'])
  expect(await ask(tier.site)).toBe('web-2')
})

test("doctor reports the ports that stay open: those announced to a registry, and all of them if nft doesn't work", {
  tags: 'slow',
}, async () => {
  await using site = await openSite()
  const { tier, on, connect, server } = site
  const shop = server({ port: 3001, register: { consul: 'shop' } })
  let host = site.startHost({ services: { web: server(), shop } })
  expect(await untilAlert(host, 'ports-announced')).toContain('shop')
  for (const port of [3000, 3001]) await until(async () => (await connect(2, '::1', port)) === 'open')
  expect([await connect(3, tier.ip(2), 3000), await connect(3, tier.ip(2), 3001)]).toEqual([
    'refused',
    'open',
  ])

  await end(tier, host, 2, 'TERM')
  await on(2, 'mount --bind /dev/null "$(command -v nft)"')
  host = tier.startAgain('web-2', 2)
  expect(await untilAlert(host, 'ports-open')).toContain('(3000)')
  await until(async () => (await connect(3, tier.ip(2), 3000)) === 'open')
})

test("a neighbor can reach neither a container's published port nor its IP address, but containers can reach the port", {
  tags: 'slow',
}, async () => {
  await using hosts = new Scope()
  const site = await openSite()
  const { tier, on, connect, server } = site
  const engines = hosts.use(new HostEngines(tier))
  hosts.use(site)
  await engines.start(2)
  const balancer = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  const web = engines.containerOf(server({ networks: ['shop'] }))
  const host = site.startHost({ docker: { socket: engines.socketOf(2) }, services: { web } })
  await untilReady(balancer, ['web-2'])
  expect(await ask(tier.site)).toBe('web-2')
  const port = Number((await poolOf(balancer))[0]?.address.split(':')[1])
  const id = (await engines.docker(2, 'ps', '--quiet')).trim()
  const inside = (
    await engines.docker(2, 'inspect', '--format', '{{.NetworkSettings.Networks.shop.IPAddress}}', id)
  ).trim()
  await on(3, `ip route add ${inside} via ${tier.ip(2)}`)
  await on(2, 'iptables -t raw -F') // removes the rule with which Docker 28 and later drop such packets
  const neighbour = async () => [await connect(3, tier.ip(2), port), await connect(3, inside, 3000)]
  expect(await neighbour()).toEqual(['refused', 'refused'])
  await engines.docker(2, 'exec', id, '/usr/bin/bash', '-c', `: </dev/tcp/${tier.ip(2)}/${port}`)

  change(host, { firewall: { enabled: false } })
  await tier.ask(host, 'apply')
  await until(async () => (await neighbour()).join() === 'open,open')
})
