/**
 * Tests `muster restart --all-hosts`. The tests with images and a registry are in
 * restart-containers.test.ts.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFailed, test } from 'vitest'
import {
  askMany,
  loadOn,
  LONG_TIMEOUT_CHECK,
  readyIn,
  Tier,
  type TierAgent,
  verdictOn,
} from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

const cluster = { encrypt: Buffer.alloc(32, 9).toString('base64') }
const RESTART = ['restart', 'web', '--all-hosts']
const BROKEN = 'echo no database; exit 1'

/**
 * A load balancer and some hosts that all run the service `web`. Each response includes the server's
 * host name and version.
 */
class Cluster {
  readonly tier: Tier
  readonly lb: TierAgent
  readonly hosts: TierAgent[] = []
  readonly #settings: object
  readonly #app: string

  constructor(tier: Tier, hosts: number, settings: object) {
    this.tier = tier
    this.#settings = settings
    this.#app = join(tier.directory, 'app.sh')
    this.putVersion('v1')
    this.lb = tier.balancer(cluster, {}, LONG_TIMEOUT_CHECK)
    while (this.hosts.length < hosts) this.addHost()
    onTestFailed(() => {
      for (const { name, process } of [this.lb, ...this.hosts])
        console.error(`${name}:\n${process.output.slice(-4_000)}`)
    })
  }

  addHost(): TierAgent {
    const name = `host-${this.hosts.length + 1}`
    const host = this.hosts.length + 2
    const { web } = this.tier.services(name, host) as { web: { env: object } }
    const env = { ...web.env, PORT: undefined }
    const agent = this.tier.muster(name, host, {
      cluster: { ...cluster, join: [this.tier.gossip(1)] },
      services: { web: { ...web, env, command: ['sh', this.#app], port: 'auto', ...this.#settings } },
    })
    this.hosts.push(agent)
    return agent
  }

  putVersion(version: string): void {
    const start = `SERVER_NAME=$SERVER_NAME-${version} exec ${process.execPath} ${this.tier.webapp}`
    this.putScript(start)
  }

  putScript(script: string): void {
    writeFileSync(this.#app, script)
  }

  /**
   * Waits until all hosts know each other, and exactly `number` replicas are running and in rotation.
   */
  async untilServing(number: number): Promise<void> {
    const { hosts } = this
    for (const host of hosts)
      await until(async () => (await host.status()).members.alive > hosts.length)
    await eventually(
      async () => [(await readyIn(this.lb)).length, (await pidsOn(...hosts)).length],
      counts => counts.every(count => count === number),
    )
  }

  async versions(): Promise<string[]> {
    const names = await askMany(this.tier.site)
    return [...new Set(names.map(name => name.replace(/^host-\d-/, '')))]
  }

  /**
   * Starts counting the servers in rotation. Returns a function that stops counting and returns the
   * lowest count.
   */
  countServing(): () => Promise<number> {
    let fewest = Number.POSITIVE_INFINITY
    let isOver = false
    const count = async () => {
      fewest = Math.min(fewest, (await readyIn(this.lb)).length)
    }
    const counting = eventually(count, () => isOver, 100)
    counting.catch(() => undefined) // avoids an unhandled rejection if the test has already failed
    return async () => {
      isOver = true
      await counting
      return fewest
    }
  }
}

/** Waits for a condition, polling with `eventually` because each check makes work for the agents. */
async function until(isSo: () => boolean | Promise<boolean>): Promise<void> {
  await eventually(isSo, Boolean)
}

async function pidsOn(...hosts: readonly TierAgent[]): Promise<number[]> {
  const all = await Promise.all(hosts.map(host => host.status()))
  return all.flatMap(({ services }) => services.flatMap(({ pid }) => pid ?? []))
}

function edit({ directory }: TierAgent, change: (services: Record<string, object>) => object): void {
  const path = join(directory, 'muster.yaml')
  const config = JSON.parse(readFileSync(path, 'utf8'))
  writeFileSync(path, JSON.stringify({ ...config, services: change(config.services) }))
}

test('a rolling restart of three hosts loses no request, and a version that fails to start reaches only the first host', async () => {
  await using tier = await Tier.open()
  const fleet = new Cluster(tier, 3, { port: tier.ports.web })
  await fleet.untilServing(3)
  await using load = loadOn(tier)

  fleet.putVersion('v2')
  await tier.ask(fleet.lb, ...RESTART)
  expect(await askMany(tier.site)).toEqual(['host-1-v2', 'host-2-v2', 'host-3-v2'])

  const others = await pidsOn(...fleet.hosts.slice(1))
  fleet.putScript(BROKEN)
  await expect(tier.ask(fleet.lb, ...RESTART)).rejects.toThrow(
    /exit code 1[^]*host-1 failed: [^]*no database[^]*not restarted: host-2, host-3/,
  )
  expect(await pidsOn(...fleet.hosts.slice(1))).toEqual(others)
  expect(await askMany(tier.site)).toEqual(['host-2-v2', 'host-3-v2'])
  const verdict = await verdictOn(tier, load)
  expect(verdict).toMatchObject({ lost: 0, doubled: 0, unknown: 0 })
  expect(verdict.posts).toBeGreaterThan(0)
})

test('with all replicas on one host, a version that fails to start replaces none of them, even in a second restart', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const variables = join(tier.directory, 'env')
  writeFileSync(variables, 'VERSION=v1')
  const fleet = new Cluster(tier, 1, { scale: 3, env_file: variables })
  await fleet.untilServing(3)
  const before = await pidsOn(...fleet.hosts)
  await using load = loadOn(tier)
  fleet.putScript(BROKEN)
  for (const version of ['v2', 'v3']) {
    writeFileSync(variables, `VERSION=${version}`)
    await expect(tier.ask(fleet.lb, ...RESTART)).rejects.toThrow(/host-1 failed: [^]*no database/)
    expect(await pidsOn(...fleet.hosts)).toEqual(expect.arrayContaining(before))
    expect(await readyIn(fleet.lb)).toHaveLength(3)
  }

  fleet.putVersion('$VERSION')
  await tier.ask(fleet.lb, ...RESTART)
  expect(await fleet.versions()).toEqual(['v3'])
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0 })
})

test('a restart replaces all replicas, starts the new ones first, and handles a host without replicas last', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const fleet = new Cluster(tier, 3, { scale: 2 })
  await fleet.untilServing(2)
  fleet.putVersion('v2')
  const load = loadOn(tier)
  const fewestServing = fleet.countServing()

  const output = await tier.ask(fleet.lb, ...RESTART)
  expect(await fewestServing()).toBe(2)
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0 })
  expect(output).toMatch(
    /: ready, and in rotation[^]*: no replica is currently running on this host.*$/,
  )
  expect(await fleet.versions()).toEqual(['v2'])
  await fleet.untilServing(2)
})

test('with a fixed port, a restart warns that the service is one replica short, and no other host starts a replacement', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const fleet = new Cluster(tier, 3, { scale: 2, port: tier.ports.web })
  await fleet.untilServing(2)
  const before = await readyIn(fleet.lb)
  fleet.putVersion('v2')
  const load = loadOn(tier)
  const output = await tier.ask(fleet.lb, ...RESTART)
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0 })
  expect(output.match(/the old one stops first, and the service is one replica short/g)).toHaveLength(2)
  expect(await askMany(tier.site)).toEqual(before.map(name => `${name}-v2`))
})

test('with no replicas running, a restart rereads env_file and says that nothing was restarted', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const variables = join(tier.directory, 'env')
  writeFileSync(variables, 'VERSION=v1')
  const fleet = new Cluster(tier, 2, { scale: { min: 0, max: 2 }, env_file: variables })
  fleet.putVersion('$VERSION')
  await fleet.untilServing(0)
  writeFileSync(variables, 'VERSION=v2')
  expect(await tier.ask(fleet.lb, ...RESTART)).toContain('nothing was restarted')
  expect(await tier.ask(fleet.hosts[0] as TierAgent, 'restart', 'web')).toMatch(
    /web: no replica is currently running on this host.*\n.*nothing was restarted/,
  )
  writeFileSync(variables, 'VERSION=v3')
  await until(async () => (await fleet.versions()).join() === 'v2')
})

test('plan and apply correctly describe a scaled service that is new, changed or removed', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const fleet = new Cluster(tier, 2, { scale: 1 })
  await fleet.untilServing(1)
  const isFirstBusy = (await pidsOn(fleet.hosts[0] as TierAgent)).length > 0
  const [busy, idle] = (isFirstBusy ? fleet.hosts : fleet.hosts.toReversed()) as [TierAgent, TierAgent]
  const before = await pidsOn(busy)

  edit(busy, ({ web }) => ({ web: { ...web, scale: { min: 1, max: 1, max_per_host: 3 } } }))
  expect(await tier.ask(busy, 'apply')).not.toContain('web: re')
  expect(await pidsOn(busy)).toEqual(before)

  for (const host of fleet.hosts)
    edit(host, ({ web }) => ({ web: { ...web, environment: { A: 'b' } } }))
  expect(await tier.ask(idle, 'plan')).toContain('web: no replica runs here; future replicas')
  expect(await tier.ask(idle, 'apply')).toContain('web: no replica is currently running on this host')
  expect(await tier.ask(busy, 'apply')).toMatch(
    /the new instance starts first[^]*web: ready, and in rotation/,
  )
  await until(async () => !(await pidsOn(busy)).includes(before[0] as number))

  edit(idle, () => ({ worker: { command: 'sleep 600', scale: 2 } }))
  const output = await tier.ask(idle, 'apply')
  expect(output).toContain('web: removed; no replica runs here')
  expect(output).toMatch(/worker: new; this host runs some of the replicas[^]*worker: ready/)
  const workers = await pidsOn(idle)
  expect(workers).toHaveLength(2)
  expect(await tier.ask(idle, 'restart', 'worker')).not.toContain('stops first')
  expect((await pidsOn(idle)).filter(pid => !workers.includes(pid))).toHaveLength(2)
})

test('while HAProxy runs without its agent, a restart keeps the only server that it knows, and says why', async () => {
  await using tier = await Tier.open()
  const fleet = new Cluster(tier, 1, {})
  const [host] = fleet.hosts as [TierAgent]
  await fleet.untilServing(1)
  await using load = loadOn(tier)
  await tier.signal('lb', 'STOP')
  await until(async () => (await host.status()).members.failed === 1)

  fleet.putVersion('v2')
  const restart = tier.ask(host, 'restart', 'web')
  restart.catch(() => undefined)
  await until(() => /web keeps running, because HAProxy on lb may still send/.test(host.process.output))
  expect(await askMany(tier.site)).toEqual(['host-1-v1'])

  await tier.signal('lb', 'CONT')
  await restart
  await eventually(
    () => fleet.versions(),
    versions => versions.join() === 'v2',
  )
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0, unknown: 0 })
})

test('a load balancer that is gone with its HAProxy does not hold up a restart', async () => {
  await using tier = await Tier.open()
  const fleet = new Cluster(tier, 1, {})
  const [host] = fleet.hosts as [TierAgent]
  await fleet.untilServing(1)
  const [before] = await pidsOn(host)
  const haproxy = (await fleet.lb.status()).balancer?.haproxy.pid as number
  await tier.signal('lb', 'KILL')
  await tier.signal(haproxy, 'TERM')
  await until(async () => (await host.status()).members.failed === 1)

  await tier.ask(host, 'restart', 'web')
  await eventually(
    () => pidsOn(host),
    pids => pids.length === 1 && pids[0] !== before,
  )
})
