/**
 * Measures the cost of running many applications on two hosts, compared with running one. Each
 * application has a web service, a worker and two domains.
 */
import { execFileSync } from 'node:child_process'
import { chmodSync, mkdirSync, writeFileSync } from 'node:fs'
import { request } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { apiRequest } from '../src/cluster/api/index.ts'
import { JobQueue } from '../src/base/tools/index.ts'
import { DeployTier } from '../test/harness/deploy-tier.ts'
import { TINY_APP } from '../test/harness/programs.ts'
import { eventually } from '../test/harness/wait.ts'
import type { Bench } from './bench.ts'
import { cpuMs, statusMib } from './cpu.ts'
import { head, row } from './table.ts'
import { median } from '../test/harness/median.ts'

const HOSTS = [1, 2]
const SIZES = [1, 50]
const NAMES = Array.from({ length: Math.max(...SIZES) }, (_, index) => `app${index}`)
const ROUNDS = { deploys: 3, crashes: 9 }
/** Node.js shrinks its heap once, after about 30 s of being idle. */
const SETTLE_MS = 45_000
const MEASURE_MS = 30_000
/** In each of these rounds, all 50 applications are deployed. */
const GROWTH_ROUNDS = 4
/** Deploys can overlap, because each one spends most of its time waiting for its worker. */
const DEPLOYS_AT_ONCE = 5

const CRASH = 'crash until out of rotation; ms'
/** Maps the title of each row that `--check` guards to the name of its ratio. */
const GUARDED = new Map([
  [CRASH, 'crash until out of rotation'],
  ["the balancer's agent when idle; % of a core", "the balancer's agent when idle"],
  ["the balancer's agent; MiB", "memory of the balancer's agent"],
])

/** Maps the title of a row to its values. */
type Figures = Map<string, number[]>

export async function applicationsTable(bench: Bench): Promise<void> {
  await using fleet = await openFleet(bench)
  let names: string[] = []
  let first: Figures | undefined
  for (const size of SIZES) {
    bench.note(`${size} applications`)
    await severalAtOnce(NAMES.slice(names.length, size), name => add(fleet, name))
    names = NAMES.slice(0, size)
    const figures: Figures = new Map([
      ['deploy of one application; s', await repeat(ROUNDS.deploys, () => deploy(fleet, 'app0'))],
      [CRASH, await repeat(ROUNDS.crashes, round => crash(fleet, names[round % size] as string))],
      ...(await atRest(fleet)),
      ['boot until all respond; s', [await boot(fleet, names)]],
    ])
    first ??= figures
    console.log(head(`${size} applications on two hosts`, 'with one'))
    for (const [title, values] of figures) console.log(row(title, values, first.get(title) ?? [], 1))
    for (const [title, name] of size === 1 ? [] : GUARDED)
      bench.ratio(
        `${name}: ${size} applications / one`,
        median(figures.get(title) ?? []) / median(first.get(title) ?? []),
      )
  }
}

export async function growthTable(bench: Bench): Promise<void> {
  await using fleet = await openFleet(bench)
  const sizesMib: number[] = []
  console.log(head("the balancer's agent; MiB", 'at first'))
  for (let round = 1; round <= GROWTH_ROUNDS; round++) {
    await severalAtOnce(NAMES, name => add(fleet, name))
    await pause(SETTLE_MS)
    sizesMib.push(statusMib(await agentPid(fleet, 1), 'VmRSS'))
    console.log(
      row(`after ${round * NAMES.length} deploys`, sizesMib.slice(-1), sizesMib.slice(0, 1), 1),
    )
  }
}

/** Opens two hosts. The domains `app0.test` to `app49.test` resolve to the first. */
export async function openFleet({ directory }: Bench): Promise<DeployTier> {
  // The applications' users must be able to traverse this run's private temporary directory.
  chmodSync(tmpdir(), 0o711)
  const fleet = await DeployTier.open(HOSTS)
  mkdirSync(directory, { recursive: true })
  const hostsFile = join(directory, 'hosts')
  writeFileSync(
    hostsFile,
    NAMES.map(name => `${fleet.tier.ip(1)} ${name}.test www.${name}.test\n`).join(''),
  )
  execFileSync('mount', ['--bind', hostsFile, '/etc/hosts']) // only in this mount namespace
  return fleet
}

async function add(fleet: DeployTier, name: string): Promise<void> {
  const domains = [`http://${name}.test`, `http://www.${name}.test`]
  const web = {
    command: 'perl tiny-app.pl web',
    domains,
    env: { NAME: name },
    scale: { min: 2, max: 4 },
  }
  fleet.configure(name, HOSTS, { web, worker: { command: 'perl tiny-app.pl worker' } })
  await deploy(fleet, name)
}

/** Deploys a new commit of an application, and returns the duration in seconds. */
async function deploy(fleet: DeployTier, name: string): Promise<number> {
  fleet.commit(name, String(Date.now()), TINY_APP)
  const startMs = performance.now()
  const { status, output } = await fleet.muster(name, ['deploy'])
  if (status !== 0) throw new Error(output)
  return (performance.now() - startMs) / 1_000
}

/**
 * Kills an application's replica on the host that isn't the load balancer.
 * @returns the milliseconds until the load balancer took the replica out of rotation
 */
async function crash(fleet: DeployTier, name: string): Promise<number> {
  const pool = `${name}_web`
  const isInTraffic = async () => {
    const { hosts } = await apiRequest(fleet.agent(1).socket, 'GET /internal/in-traffic', { pool })
    return hosts.some(host => host.name === 'host-2')
  }
  // A replica that crashes again sooner than this would be replaced on another host.
  await pause(12_000)
  await eventually(isInTraffic, Boolean)
  const { services } = await fleet.agent(2).status()
  const inner = services.find(service => service.pool === pool && service.state === 'ready')?.pid
  if (inner === undefined) throw new Error(`${name} has no ready replica on host-2`)
  const pid = fleet.machines.processes(2).outerPid(inner)
  const startMs = Date.now()
  process.kill(pid, 'SIGKILL')
  // Read the time from the receipt, because polling would slow the agent down, especially with many
  // pools.
  await pause(1_000)
  const history = await apiRequest(fleet.agent(1).socket, 'GET /v1/history', {
    since: startMs,
    kind: ['receipt'],
    what: pool,
  })
  const [receipt] = 'records' in history ? history.records : []
  if (receipt === undefined)
    throw new Error(`the balancer has not taken the replica of ${name} out of rotation`)
  return Date.parse(receipt.at) - startMs
}

async function atRest(fleet: DeployTier): Promise<Figures> {
  await pause(SETTLE_MS)
  const pids = await Promise.all(HOSTS.map(host => agentPid(fleet, host)))
  const before = pids.map(cpuMs)
  await pause(MEASURE_MS)
  return new Map(
    pids.flatMap((pid, index) => {
      const agent = index === 0 ? "the balancer's agent" : 'the other agent'
      return [
        [`${agent}; MiB`, [statusMib(pid, 'VmRSS')]],
        [`${agent} when idle; % of a core`, [(100 * (cpuMs(pid) - (before[index] ?? 0))) / MEASURE_MS]],
      ]
    }),
  )
}

/**
 * Cuts the power to both hosts, and boots them again.
 * @returns the seconds from the boot until every application responds
 */
async function boot(fleet: DeployTier, names: readonly string[]): Promise<number> {
  for (const host of HOSTS) await fleet.machines.cutPower(host)
  const startMs = performance.now()
  await Promise.all(HOSTS.map(host => fleet.boot(host)))
  for (const name of names)
    await eventually(
      () => bodyOf(fleet, name),
      body => body.startsWith(`${name} `),
    )
  const seconds = (performance.now() - startMs) / 1_000
  await pause(20_000) // the second replicas are still starting
  return seconds
}

function bodyOf({ tier }: DeployTier, name: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const options = { agent: false, headers: { host: `${name}.test` } }
    request(tier.site, options, response => response.once('data', body => resolve(String(body))))
      .on('error', reject)
      .end()
  })
}

export async function agentPid(fleet: DeployTier, host: number): Promise<number> {
  return fleet.machines.processes(host).outerPid((await fleet.agent(host).status()).pid)
}

export async function severalAtOnce(
  names: readonly string[],
  act: (name: string) => Promise<unknown>,
): Promise<void> {
  const queue = new JobQueue(DEPLOYS_AT_ONCE)
  await Promise.all(names.map(name => queue.run(() => act(name))))
}

async function repeat(times: number, measure: (round: number) => Promise<number>): Promise<number[]> {
  const values: number[] = []
  for (let round = 0; round < times; round++) values.push(await measure(round))
  return values
}
