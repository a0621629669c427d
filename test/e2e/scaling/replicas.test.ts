/**
 * Checks how the replicas of a service with `scale` are spread over its hosts. Failures of whole
 * machines are tested in `host-faults.test.ts`.
 */
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { get, type IncomingMessage } from 'node:http'
import { join } from 'node:path'
import { describe, expect, test } from 'vitest'
import {
  loadOn,
  LONG_TIMEOUT_CHECK,
  readyIn,
  Tier,
  type TierAgent,
  verdictOn,
} from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { wantedOn } from '../../support/wanted.ts'

/** Starts the host `web-N`, whose service `web` has these settings. */
function startHost(tier: Tier, host: number, web: object): TierAgent {
  const name = `web-${host}`
  const usual = (tier.services(name, host) as { web: { env: object } }).web
  const services = { web: { ...usual, env: { ...usual.env, PORT: undefined }, port: 'auto', ...web } }
  return tier.muster(name, host, { cluster: { join: [tier.gossip(1)] }, services })
}

async function replicasOn(host: TierAgent) {
  return (await host.status()).services.filter(({ state }) => state === 'ready')
}

/**
 * Waits until each host runs exactly the number of ready replicas given in `wanted`, and all of them
 * are in rotation.
 */
async function untilSpread(
  balancer: TierAgent,
  hosts: readonly TierAgent[],
  wanted: readonly number[],
) {
  const look = async () => ({
    states: await Promise.all(
      hosts.map(async host => (await host.status()).services.map(({ state }) => state)),
    ),
    inTraffic: (await readyIn(balancer)).length,
  })
  const states = wanted.map(count => Array.from({ length: count }, () => 'ready'))
  const expected = JSON.stringify({ states, inTraffic: wanted.reduce((sum, count) => sum + count) })
  await eventually(look, seen => JSON.stringify(seen) === expected)
}

/**
 * Returns the lowest number of servers that were in rotation since `sinceMs`, according to the load
 * balancer's event log.
 */
async function fewestSince(tier: Tier, balancer: TierAgent, sinceMs: number): Promise<number> {
  const { records } = JSON.parse(
    await tier.ask(balancer, 'history', '--kind', 'receipt', '-o', 'json', '-n', '1000'),
  ) as {
    records: { at: string; changes: { address: string; after: { state: string } | null }[] }[]
  }
  const inTraffic = new Set<string>()
  const counts = records.flatMap(({ at, changes }) => {
    for (const { address, after } of changes)
      if (after?.state === 'ready') inTraffic.add(address)
      else inTraffic.delete(address)
    return Date.parse(at) < sinceMs ? [] : inTraffic.size
  })
  expect(counts).not.toEqual([])
  return Math.min(...counts)
}

function edit(
  agent: TierAgent,
  change: (config: { services: Record<string, object | undefined> }) => void,
): void {
  const path = join(agent.directory, 'muster.yaml')
  const config = JSON.parse(readFileSync(path, 'utf8')) as Parameters<typeof change>[0]
  change(config)
  writeFileSync(path, JSON.stringify(config))
}

async function twoHosts(tier: Tier, web: object = { scale: 2 }, other = web) {
  const balancer = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  const hosts = [startHost(tier, 2, web), startHost(tier, 3, other)] as const
  return { balancer, hosts }
}

describe('with scale', { tags: 'slow' }, () => {
  test("when a host is drained, shuts down or leaves, its replicas' replacements start first", async () => {
    await using tier = await Tier.open()
    const {
      balancer,
      hosts: [first, second],
    } = await twoHosts(tier)
    await untilSpread(balancer, [first, second], [1, 1])
    await using load = loadOn(tier)
    const sinceMs = Date.now()

    expect(await tier.ask(balancer, 'drain', 'web-2', '--timeout', '2m')).toContain('web-2 is drained')
    await untilSpread(balancer, [first, second], [0, 2])
    await expect(tier.ask(balancer, 'drain', 'web-3')).rejects.toThrow(
      'web cannot run on any other host',
    )
    await tier.signal('web-2', 'TERM')
    await first.process.exited
    const rebooted = tier.startAgain('web-2', 2)
    await untilSpread(balancer, [rebooted, second], [0, 2])
    await tier.ask(balancer, 'drain', '--undo', 'web-2')
    await untilSpread(balancer, [rebooted, second], [1, 1])
    await tier.signal('web-3', 'TERM')
    await second.process.exited
    await untilSpread(balancer, [rebooted], [2])
    const returned = tier.startAgain('web-3', 3)
    await untilSpread(balancer, [rebooted, returned], [1, 1])
    expect(await tier.ask(rebooted, 'leave')).toContain('other hosts replace')
    await untilSpread(balancer, [returned], [2])

    expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0, unknown: 0 })
    expect(await fewestSince(tier, balancer, sinceMs)).toBe(2)
  })

  test("commands on a load balancer accept a replica's server name, such as HOST:PORT", async () => {
    await using tier = await Tier.open()
    const balancer = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
    const host = startHost(tier, 2, { scale: 2 })
    await untilSpread(balancer, [host], [2])
    const [first, second] = await replicasOn(host)
    const name = `web-2:${second?.port}`

    expect(await tier.ask(host, 'status')).toMatch(new RegExp(`^web\\.2 .* ${name}`, 'm'))
    await eventually(
      () => tier.ask(balancer, 'why', 'web.2').catch(String),
      text => text.includes(name),
    )
    expect(await tier.ask(balancer, 'logs', name, '-o', 'json')).toContain('"service":"web.2"')
    await expect(tier.ask(balancer, 'restart', `web-2:${first?.port}`)).rejects.toThrow('--on web-2')
    await tier.ask(balancer, 'restart', name)
    await untilSpread(balancer, [host], [2])
    const pids = (await replicasOn(host)).map(({ pid }) => pid)
    expect(pids).toContain(first?.pid)
    expect(pids).not.toContain(second?.pid)
  })

  test('the next agent adopts the replicas, and changing `scale` keeps the running instances', async () => {
    await using tier = await Tier.open()
    const balancer = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
    const host = startHost(tier, 2, {})
    await untilSpread(balancer, [host], [1])
    const [{ pid } = {}] = await replicasOn(host)
    edit(host, ({ services }) => Object.assign(services['web'] ?? {}, { scale: 3 }))
    await tier.ask(host, 'apply')
    await untilSpread(balancer, [host], [3])
    const pids = (await replicasOn(host)).map(replica => replica.pid)
    expect(pids).toContain(pid)

    await tier.signal('web-2', 'KILL')
    await host.process.exited
    const next = tier.startAgain('web-2', 2)
    edit(next, ({ services }) => Object.assign(services['web'] ?? {}, { scale: 4 }))
    await eventually(
      () => tier.ask(next, 'apply'),
      () => true,
    )
    await untilSpread(balancer, [next], [4])
    expect((await replicasOn(next)).map(replica => replica.pid)).toEqual(expect.arrayContaining(pids))
  })

  test('when a service is removed from a host, its replicas are replaced on other hosts first', async () => {
    await using tier = await Tier.open()
    const { balancer, hosts } = await twoHosts(tier)
    await untilSpread(balancer, hosts, [1, 1])
    const sinceMs = Date.now()
    edit(hosts[0], ({ services }) => delete services['web'])
    await tier.ask(hosts[0], 'apply')
    await untilSpread(balancer, hosts, [0, 2])
    expect(await fewestSince(tier, balancer, sinceMs)).toBe(2)
  })

  test('a renamed service keeps serving under its old name until the new replicas are in rotation', async () => {
    await using tier = await Tier.open()
    const balancer = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
    const host = startHost(tier, 2, { scale: 2 })
    await untilSpread(balancer, [host], [2])
    const sinceMs = Date.now()
    edit(host, config => (config.services = { shop: config.services['web'] }))
    await tier.ask(host, 'apply')
    await eventually(
      () => host.status(),
      ({ services }) => services.map(({ name }) => name).join() === 'shop,shop.2',
    )
    expect(await fewestSince(tier, balancer, sinceMs)).toBe(2)
  })

  test("scaling down doesn't cut off a long request, but a shutdown doesn't wait for that request", async () => {
    await using tier = await Tier.open()
    const balancer = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
    const app = `require('http').createServer((q, s) => q.url === '/' ? s.end() : s.write('.')).listen(process.env.PORT, process.env.HOST)`
    const host = startHost(tier, 2, {
      scale: 2,
      command: [process.execPath, '-e', app],
      stop: { drain: '1s' },
    })
    await untilSpread(balancer, [host], [2])
    // With `leastconn`, each replica gets one of the two streams.
    const open = async () =>
      ((await once(get(`${tier.site}stream`), 'response')) as [IncomingMessage])[0]
    const streams = [await open(), await open()].map(stream =>
      stream.on('error', () => undefined).resume(),
    )

    await tier.ask(balancer, 'scale', 'web', '1')

    // Wait for the second progress message, which comes 10 s after the first.
    await eventually(
      () => host.process.output,
      output => output.split('for 1 open request on lb').length > 2,
    )
    expect(streams.map(({ destroyed }) => destroyed)).toEqual([false, false])
    edit(host, ({ services }) => Object.assign(services['web'] ?? {}, { scale: 3 }))
    expect(await tier.ask(host, 'apply')).toContain('stays at 1, because it was set manually')
    await tier.signal('web-2', 'TERM')
    await eventually(
      () => host.process.child.exitCode,
      code => code === 0,
    )
  })

  test('an overloaded service is scaled up, even though its health checks are queued behind the requests', async () => {
    await using tier = await Tier.open()
    const balancer = tier.balancer()
    // The application handles one request at a time, for 200 ms each. Health checks wait in the same
    // queue.
    const app = `let last = Promise.resolve(); require('http').createServer((q, s) => { last = last.then(() => new Promise(r => setTimeout(r, 200))).then(() => s.end()) }).listen(process.env.PORT, process.env.HOST)`
    const web = { command: [process.execPath, '-e', app], scale: { min: 2, max: 8, concurrency: 1 } }
    await untilSpread(balancer, [startHost(tier, 2, web), startHost(tier, 3, web)], [1, 1])
    await using load = loadOn(tier, { ratePerSecond: 24, echo: false, timeoutMs: 60_000 })
    await eventually(
      () => wantedOn(balancer, 'web'),
      wanted => (wanted ?? 0) >= 6,
    )
    load.rateFactor = 0.1
  })

  test('a replica that hangs is replaced, even though its agent still responds', async () => {
    await using tier = await Tier.open()
    const balancer = tier.balancer({}, {}, { http: '/', timeout: '2s' })
    const web = { scale: 2, stop: { timeout: '1s' } }
    const hosts = [startHost(tier, 2, web), startHost(tier, 3, web)] as const
    await untilSpread(balancer, hosts, [1, 1])
    const [{ pid = 0 } = {}] = await replicasOn(hosts[0])
    await tier.signal(pid, 'STOP')
    await eventually(
      async () => ({
        pids: (await Promise.all(hosts.map(replicasOn))).flat().map(replica => replica.pid),
        inTraffic: await readyIn(balancer),
      }),
      ({ pids, inTraffic }) => !pids.includes(pid) && pids.length === 2 && inTraffic.length === 2,
    )
  })

  test('workers without a pool are spread over the hosts, and draining a host waits until its worker has exited', async () => {
    await using tier = await Tier.open()
    const balancer = tier.balancer()
    const services = { jobs: { command: `trap 'sleep 4; exit' TERM; sleep 1000 & wait`, scale: 2 } }
    const hosts = [2, 3].map(host =>
      tier.muster(`web-${host}`, host, { cluster: { join: [tier.gossip(1)] }, services }),
    )
    const untilCounts = (wanted: string) =>
      eventually(
        () => Promise.all(hosts.map(replicasOn)),
        all => all.map(({ length }) => length).join() === wanted,
      )
    await untilCounts('1,1')
    await tier.ask(balancer, 'drain', 'web-3', '--timeout', '2m')
    expect((await hosts[1]?.status())?.services).toEqual([])
    await untilCounts('2,0')
  })
})
