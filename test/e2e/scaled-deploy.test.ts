/** Deploys of a service with `scale`. scaled-deploy-containers.test.ts has images and a registry. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFailed, test } from 'vitest'
import { MUSTER } from '../../lab/harness/programs.ts'
import {
  askMany,
  loadOn,
  LONG_TIMEOUT_CHECK,
  poolOf,
  readyIn,
  Tier,
  type TierAgent,
  verdictOn,
} from '../../lab/harness/tier.ts'
import { eventually } from '../../lab/harness/wait.ts'

const cluster = { encrypt: Buffer.alloc(32, 9).toString('base64') }
const EVERYWHERE = ['restart', 'web', '--everywhere', '--watch-for']
/** Passes its checks, and answers the requests of the load with an error. */
const BAD_APP = `require('node:http').createServer((request, response) => {
  response.writeHead(request.headers['x-ledger-id'] ? 500 : 200).end()
}).listen(process.env.PORT, process.env.HOST)`

/** A balancer and hosts that share the service `web`. A server names its host and version in each answer. */
class Ring {
  readonly tier: Tier
  readonly lb: TierAgent
  readonly hosts: TierAgent[] = []
  readonly #settings: object
  readonly #app: string

  constructor(tier: Tier, hosts: number, settings: object, check: object = LONG_TIMEOUT_CHECK) {
    this.tier = tier
    this.#settings = settings
    this.#app = join(tier.directory, 'app.sh')
    this.putVersion('v1')
    this.lb = tier.balancer(cluster, {}, check)
    while (this.hosts.length < hosts) this.addHost()
    onTestFailed(() => {
      for (const { name, process } of [this.lb, ...this.hosts])
        console.error(`${name}:\n${process.output.slice(-4_000)}`)
    })
  }

  addHost(): TierAgent {
    const [name, host] = [`host-${this.hosts.length + 1}`, this.hosts.length + 2]
    const { web } = this.tier.services(name, host) as { web: { env: object } }
    const env = { ...web.env, PORT: undefined }
    const agent = this.tier.muster(name, host, {
      cluster: { ...cluster, join: [this.tier.gossip(1)] },
      services: { web: { ...web, env, command: ['sh', this.#app], port: 'auto', ...this.#settings } },
    })
    this.hosts.push(agent)
    return agent
  }

  putVersion(version: string, before = 'true'): void {
    const start = `SERVER_NAME=$SERVER_NAME-${version} exec ${process.execPath} ${this.tier.webapp}`
    this.putScript(`${before}; ${start}`)
  }

  putBadVersion(): void {
    const path = join(this.tier.directory, 'bad.cjs')
    writeFileSync(path, BAD_APP)
    this.putScript(`exec ${process.execPath} ${path}`)
  }

  putScript(script: string): void {
    writeFileSync(this.#app, script)
  }

  /** Waits until all hosts know each other, and have exactly this many replicas in traffic. */
  async untilServing(number: number, hosts = this.hosts): Promise<void> {
    for (const host of hosts)
      await until(async () => (await host.status()).members.alive > hosts.length)
    await eventually(
      async () => [(await readyIn(this.lb)).length, (await pidsOn(...hosts)).length],
      counts => counts.every(count => count === number),
    )
  }

  async untilRunning(number: number): Promise<void> {
    await until(async () => (await pidsOn(...this.hosts)).length === number)
  }

  async versions(): Promise<string[]> {
    const names = await askMany(this.tier.site)
    return [...new Set(names.map(name => name.replace(/^host-\d-/, '')))]
  }

  deploy(watchFor: string) {
    const argv = [...EVERYWHERE, watchFor, '--socket', this.lb.socket]
    return this.tier.run('deploy', [process.execPath, MUSTER, ...argv])
  }

  /** Stops or continues a host's agent and its replicas. */
  async signal(host: TierAgent, pids: readonly number[], signal: 'STOP' | 'CONT' | 'KILL') {
    for (const target of [...pids, host.name]) await this.tier.signal(target, signal)
  }

  /** @returns a function that ends the count, and returns the fewest servers that were in traffic */
  countServing(): () => Promise<number> {
    let [fewest, isOver] = [Number.POSITIVE_INFINITY, false]
    const count = async () => {
      fewest = Math.min(fewest, (await readyIn(this.lb)).length)
    }
    const counting = eventually(count, () => isOver, 100)
    counting.catch(() => undefined) // the test has failed earlier
    return async () => {
      isOver = true
      await counting
      return fewest
    }
  }
}

/** Waits for a condition that costs the agents some work. */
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

test('a deploy replaces all replicas, new ones first, and a host without a replica comes last', async () => {
  await using tier = await Tier.open()
  const ring = new Ring(tier, 3, { scale: 2 })
  await ring.untilServing(2)
  ring.putVersion('v2')
  const [load, fewestServing] = [loadOn(tier), ring.countServing()]

  const output = await tier.ask(ring.lb, ...EVERYWHERE, '1s')
  expect(await fewestServing()).toBe(2)
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0 })
  expect(output).toMatch(/ready; watching it for 1 s\n[^]*: no replica runs on this host now.*$/)
  expect(await ring.versions()).toEqual(['v2'])
  await ring.untilServing(2)
})

test('a host that freezes during a deploy gets no requests afterwards, until its own restart', {
  tags: 'long',
}, async () => {
  await using tier = await Tier.open()
  const ring = new Ring(tier, 3, { scale: 3, ready: { http: '/', timeout: '2m' } }, { http: '/' })
  const [, , frozen] = ring.hosts as [TierAgent, TierAgent, TierAgent]
  await eventually(
    () => readyIn(ring.lb),
    names => names.join() === 'host-1,host-2,host-3',
  )
  await ring.untilServing(3)
  const gate = join(tier.directory, 'gate')
  ring.putVersion('v2', `until [ -e ${gate} ]; do sleep 0.1; done`)
  const pids = await pidsOn(frozen)
  const command = ring.deploy('1s')
  await until(() => command.output.includes('host-1: starting'))
  await ring.signal(frozen, pids, 'STOP')
  await until(async () => (await ring.lb.status()).members.failed === 1)
  writeFileSync(gate, '')
  expect(await command.exited, command.output).toBe(0)
  expect(command.output).toMatch(/host-3: the host is lost[^]*host-3 has missed the deploy/)
  await ring.untilServing(3, ring.hosts.slice(0, 2))

  await ring.signal(frozen, pids, 'CONT')
  await until(async () => {
    expect.soft(await ring.versions()).toEqual(['v2'])
    return (await pidsOn(frozen)).length === 0
  })
  expect(await tier.ask(frozen, 'members')).toMatch(/host-3.*scale\.web=\w*O/)

  expect(await tier.ask(frozen, 'restart', 'web')).toMatch(
    /web: no replica runs on this host now.*\n.*nothing was restarted/,
  )
  await until(async () => (await askMany(tier.site)).includes('host-3-v2'))
  await ring.untilServing(3)
})

test('a host that has missed a deploy serves its old version when no other host is left', {
  tags: 'long',
}, async () => {
  await using tier = await Tier.open()
  const ring = new Ring(tier, 2, { scale: { min: 2, max: 2, max_per_host: 1 } }, { http: '/' })
  const [current, outdated] = ring.hosts as [TierAgent, TierAgent]
  await ring.untilServing(2)
  await tier.signal(outdated.name, 'KILL') // its replica runs on
  await until(async () => (await ring.lb.status()).members.failed === 1)
  ring.putVersion('v2')
  expect(await tier.ask(ring.lb, ...EVERYWHERE, '0')).toContain('host-2 has missed the deploy')
  await until(async () => (await poolOf(ring.lb)).some(({ why }) => why?.code === 'outdated'))
  const back = tier.startAgain(outdated.name, 3)
  await until(async () => {
    expect.soft(await ring.versions()).toEqual(['v2'])
    return /host-2.*scale\.web=\w*O/.test(await tier.ask(back, 'members'))
  })

  await ring.signal(current, await pidsOn(current), 'KILL')
  await until(async () => (await ring.versions()).join() === 'v1')
  expect(await tier.ask(back, 'restart', 'web')).toContain('web: ready, and gets requests')
  expect(await ring.versions()).toEqual(['v2'])
})

test('after a version that answers with errors, the good replicas stay, and a missing one is started', {
  tags: 'long',
}, async () => {
  await using tier = await Tier.open()
  const ring = new Ring(tier, 2, { scale: 2 })
  const [first, second] = ring.hosts as [TierAgent, TierAgent]
  await until(async () => (await pidsOn(first)).length === 1 && (await pidsOn(second)).length === 1)
  await ring.untilServing(2)
  const good = await pidsOn(second)
  ring.putBadVersion()
  const load = loadOn(tier, { ratePerSecond: 20 })
  await expect(tier.ask(ring.lb, ...EVERYWHERE, '1m')).rejects.toThrow(/host-1 failed: .* error/)
  await load.stop()
  expect(await pidsOn(second)).toEqual(good)

  ring.putVersion('v3')
  await tier.ask(ring.lb, 'scale', 'web', '3')
  await until(async () => (await ring.versions()).includes('v3'))

  await tier.ask(ring.lb, ...EVERYWHERE, '0')
  await ring.untilServing(3)
  expect(await ring.versions()).toEqual(['v3'])
})

test('with all replicas on one host, a bad version replaces only one, also in a second deploy', async () => {
  await using tier = await Tier.open()
  const variables = join(tier.directory, 'env')
  writeFileSync(variables, 'VERSION=v1')
  const ring = new Ring(tier, 1, { scale: 3, env_file: variables })
  await ring.untilServing(3)
  const before = await pidsOn(...ring.hosts)
  const oldOnes = async () => (await pidsOn(...ring.hosts)).filter(pid => before.includes(pid))
  ring.putBadVersion()
  const load = loadOn(tier, { ratePerSecond: 20 })
  for (const version of ['v2', 'v3']) {
    writeFileSync(variables, `VERSION=${version}`) // a new variable must not replace the others either
    await expect(tier.ask(ring.lb, ...EVERYWHERE, '1m')).rejects.toThrow(/host-1 failed: .* error/)
    await ring.untilRunning(3)
    expect(await oldOnes()).toHaveLength(2)
  }
  await load.stop()

  ring.putVersion('$VERSION')
  await tier.ask(ring.lb, ...EVERYWHERE, '0')
  expect(await ring.versions()).toEqual(['v3'])
})

test('a deploy starts its canary on the host that has too few, and ends with an even spread', async () => {
  await using tier = await Tier.open()
  // Workers never move by themselves, so each move here is the deploy's.
  const ring = new Ring(tier, 1, { scale: 4, pool: undefined })
  await ring.untilRunning(4)
  const [first, second] = [ring.hosts[0] as TierAgent, ring.addHost()]
  await until(async () => /host-2.*scale\.web=\w*f1/.test(await tier.ask(ring.lb, 'members')))
  const before = await pidsOn(first)

  ring.putScript('echo no database; exit 1')
  await expect(tier.ask(ring.lb, ...EVERYWHERE, '0')).rejects.toThrow(/host-2 failed: /)
  expect(await pidsOn(first)).toEqual(before)

  ring.putVersion('v2')
  await tier.ask(ring.lb, ...EVERYWHERE, '0')
  expect(await pidsOn(second)).toHaveLength(2)
  await ring.untilRunning(4)
  expect((await pidsOn(first)).filter(pid => !before.includes(pid))).toHaveLength(2)
})

test('a deploy ends with an even spread on new hosts, right after a power cut and a drain', {
  tags: 'long',
}, async () => {
  await using tier = await Tier.open()
  const ring = new Ring(tier, 3, { scale: 3 })
  await ring.untilServing(3)
  const [first, second, third] = ring.hosts as [TierAgent, TierAgent, TierAgent]
  await ring.signal(first, await pidsOn(first), 'KILL')
  await until(async () => (await pidsOn(second, third)).length === 3)
  const booted = tier.startAgain(first.name, 2)
  await tier.ask(ring.lb, 'drain', second.name, '--timeout', '2m')
  await tier.signal(second.name, 'TERM')
  await second.process.exited
  const hosts = [booted, tier.startAgain(second.name, 3), third]
  await tier.ask(ring.lb, 'drain', '--undo', second.name)
  await ring.untilServing(3, hosts)

  ring.putVersion('v2')
  await tier.ask(ring.lb, ...EVERYWHERE, '0')
  await ring.untilServing(3, hosts)
  expect(await Promise.all(hosts.map(async host => (await pidsOn(host)).length))).toEqual([1, 1, 1])
})

test('a version that does not start replaces nothing, and no replica moves until a deploy is complete', {
  tags: 'long',
}, async () => {
  await using tier = await Tier.open()
  const ring = new Ring(tier, 1, { scale: 2 })
  await ring.untilServing(2)
  ring.putScript('echo no database; exit 1')
  await expect(tier.ask(ring.lb, ...EVERYWHERE, '0')).rejects.toThrow(/no database[^]*no replica moves/)
  expect(await tier.ask(ring.lb, 'members')).toMatch(/host-1.*scale\.web=\w*V/)
  expect(await readyIn(ring.lb)).toHaveLength(2)
  expect(await ring.versions()).toEqual(['v1'])

  const second = ring.addHost()
  await until(async () => (await ring.lb.status()).members.alive === 3)
  ring.putVersion('v3')
  await tier.ask(ring.lb, ...EVERYWHERE, '0')
  await until(async () => (await pidsOn(second)).length === 1)
  await ring.untilServing(2)
  expect(await ring.versions()).toEqual(['v3'])
})

test('with a fixed port the command says that one replica is missing, and no other host starts one', {
  tags: 'long',
}, async () => {
  await using tier = await Tier.open()
  const ring = new Ring(tier, 3, { scale: 2, port: tier.ports.web })
  await ring.untilServing(2)
  const before = await readyIn(ring.lb)
  ring.putVersion('v2')
  const load = loadOn(tier)
  const output = await tier.ask(ring.lb, ...EVERYWHERE, '0')
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0 })
  expect(output.match(/the old one stops first, and one is missing meanwhile/g)).toHaveLength(2)
  expect(await askMany(tier.site)).toEqual(before.map(name => `${name}-v2`))
})

test('without any replica, a deploy runs the release, reads env_file again, and says that nothing was tried', {
  tags: 'long',
}, async () => {
  await using tier = await Tier.open()
  const variables = join(tier.directory, 'env')
  writeFileSync(variables, 'VERSION=v1')
  const settings = { scale: { min: 0, max: 2 }, env_file: variables, release: 'echo migrated $VERSION' }
  const ring = new Ring(tier, 2, settings)
  ring.putVersion('$VERSION')
  await ring.untilServing(0)
  writeFileSync(variables, 'VERSION=v2')
  expect(await tier.ask(ring.lb, ...EVERYWHERE, '1h')).toMatch(
    /migrated v2[^]*the new version was not tried/,
  )
  writeFileSync(variables, 'VERSION=v3')
  await until(async () => (await ring.versions()).join() === 'v2')
})

test('the number does not fall while a deploy runs', { tags: 'long' }, async () => {
  await using tier = await Tier.open()
  const ring = new Ring(tier, 1, { scale: { min: 0, max: 1, down_after: '1s' } })
  await until(async () => (await ring.lb.status()).members.alive === 2)
  const load = loadOn(tier, { ratePerSecond: 10 })
  await ring.untilServing(1)
  const command = ring.deploy('15s')
  await until(() => command.output.includes('watching it'))
  await load.stop()
  expect(await command.exited).toBe(0)
  expect(command.output).toMatch(/host-1: ready, and gets requests of pool web\n$/)
  await ring.untilServing(0)
})

test('plan and apply tell the truth about a new, a changed and a removed service with scale', {
  tags: 'long',
}, async () => {
  await using tier = await Tier.open()
  const ring = new Ring(tier, 2, { scale: 1 })
  await ring.untilServing(1)
  const isFirstBusy = (await pidsOn(ring.hosts[0] as TierAgent)).length > 0
  const [busy, idle] = (isFirstBusy ? ring.hosts : ring.hosts.toReversed()) as [TierAgent, TierAgent]
  const before = await pidsOn(busy)

  edit(busy, ({ web }) => ({ web: { ...web, scale: { min: 1, max: 1, max_per_host: 3 } } }))
  expect(await tier.ask(busy, 'apply')).not.toContain('web: re')
  expect(await pidsOn(busy)).toEqual(before)

  for (const host of ring.hosts) edit(host, ({ web }) => ({ web: { ...web, environment: { A: 'b' } } }))
  expect(await tier.ask(idle, 'plan')).toContain('web: no replica runs here; the next one')
  expect(await tier.ask(idle, 'apply')).toContain('web: no replica runs on this host now')
  expect(await tier.ask(busy, 'apply')).toMatch(/the new instance starts first[^]*web: ready, and gets/)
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
