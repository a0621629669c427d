/** Times the commands and API routes on a small site, and on one that is ten times as large. */
import { readFileSync, writeFileSync } from 'node:fs'
import { get, type IncomingMessage } from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { median } from '../test/harness/median.ts'
import { TINY_APP } from '../test/harness/programs.ts'
import { openFleet, severalAtOnce } from './applications.ts'
import type { Bench } from './bench.ts'
import { CostTier, pidsOf } from './cost-tier.ts'
import { h2load } from './h2load.ts'
import { filePools } from './pools.ts'
import { write } from './proxies.ts'

const GROWTH = 10
const SMALL = { pools: 30, services: 3, applications: 1 }
const ROUNDS = 3
const ROUTES =
  `/v1/version /v1/status /v1/host /v1/members /v1/logs /v1/history /v1/why /v1/summary /v1/report
  /v1/traffic /v1/metric-history?range=1h /v1/failures?range=1h /v1/hosts /metrics /v1/drains /v1/addresses
  /v1/scale /v1/rollout?service=service0 /v1/plan /v1/keys`.split(/\s+/)
const HOST_COMMANDS = [
  'status',
  'why',
  'why site7',
  'logs',
  'logs --grep GET',
  'history',
  'members',
  'tags',
  'scale',
  'plan',
  'restart service0',
]
const APPLICATION_COMMANDS = [
  'status',
  'why',
  'logs',
  'run web -- true',
  'restart web',
  'volumes',
  'doctor',
]

/** Maps a command or a route to its median duration, and the size of its output. */
type Timings = Map<string, { readonly ms: number; readonly bytes: number }>

export async function sizesTable(bench: Bench): Promise<void> {
  print(
    `${SMALL.pools} and ${GROWTH * SMALL.pools} pools`,
    await timeHost(bench, 1),
    await timeHost(bench, GROWTH),
  )
  const [small, large] = await timeApplications(bench)
  print(`${SMALL.applications} and ${GROWTH * SMALL.applications} applications`, small, large)
}

async function timeHost(bench: Bench, factor: number): Promise<Timings> {
  await using tier = new CostTier(bench)
  const site = `${tier.ip(1)}:${tier.ports.site}`
  const pools = filePools(tier, factor * SMALL.pools, tier.startServers().addresses)
  write(tier, 'version', '1')
  const service = { command: ['perl', TINY_APP, 'web'], cwd: tier.directory, port: 'auto' }
  const services = Array.from({ length: factor * SMALL.services }, (_, at) => [`service${at}`, service])
  const agent = tier.muster(`lb-${factor}`, 1, {
    balancer: { stats: false, frontends: { http: { bind: site } }, pools },
    services: Object.fromEntries(services),
  })
  await pidsOf(agent)
  for (let at = 0; at < factor * SMALL.services; at++)
    await h2load(`http://${site}/`, { requests: 200, connections: 2, host: `site${at}.example.org` })

  const timings: Timings = new Map()
  const ask = (command: string) => tier.ask(agent, ...command.split(' '))
  for (const path of ROUTES) await time(timings, `GET ${path}`, () => fetchRoute(agent.socket, path))
  for (const command of HOST_COMMANDS) await time(timings, command, () => ask(command))
  await time(
    timings,
    'maintenance on, and off',
    async () => (await ask('maintenance on site7')) + (await ask('maintenance off site7')),
  )
  const path = join(agent.directory, 'muster.yaml')
  await time(timings, 'apply, with a reload', round => {
    const config = JSON.parse(readFileSync(path, 'utf8'))
    config.balancer.pools.site7.timeouts = { server: `${20 + round}s` }
    writeFileSync(path, JSON.stringify(config))
    return ask('apply')
  })
  return timings
}

async function timeApplications(bench: Bench): Promise<[Timings, Timings]> {
  await using fleet = await openFleet(bench)
  const ask = async (application: string, command: string) => {
    const { status, output } = await fleet.muster(application, command.split(' '))
    if (status !== 0 && command !== 'doctor') throw new Error(output) // `doctor` finds the single load balancer
    return output
  }
  const deploy = (name: string) => {
    const web = {
      command: 'perl tiny-app.pl web',
      domains: `http://${name}.test`,
    }
    fleet.configure(name, [1, 2], { web })
    fleet.commit(name, String(Date.now()), TINY_APP)
    return ask(name, 'deploy')
  }
  const timeAll = async () => {
    const timings: Timings = new Map()
    for (const command of APPLICATION_COMMANDS) await time(timings, command, () => ask('app0', command))
    await time(timings, 'deploy', () => deploy('app0'))
    await time(timings, 'rollback', () => ask('app0', 'rollback'), 1)
    return timings
  }
  await deploy('app0')
  const small = await timeAll()
  await severalAtOnce(
    Array.from({ length: GROWTH - 1 }, (_, at) => `app${at + 1}`),
    deploy,
  )
  return [small, await timeAll()]
}

async function time(
  timings: Timings,
  name: string,
  run: (round: number) => Promise<string>,
  rounds = ROUNDS,
) {
  const times: number[] = []
  let bytes = 0
  while (times.length < rounds) {
    const startMs = performance.now()
    bytes = (await run(times.length)).length
    times.push(performance.now() - startMs)
  }
  timings.set(name, { ms: median(times), bytes })
}

async function fetchRoute(socketPath: string, path: string): Promise<string> {
  const response = await new Promise<IncomingMessage>((resolve, reject) =>
    get({ socketPath, path }, resolve).on('error', reject),
  )
  const body = await text(response)
  if (response.statusCode !== 200) throw new Error(`${path}: ${body}`)
  return body
}

function print(title: string, small: Timings, large: Timings): void {
  const line = (name: string, cells: readonly string[]) =>
    console.log(name.padEnd(42) + cells.map(cell => cell.padStart(14)).join(''))
  console.log()
  line(title, ['small, ms', 'large, ms', 'time grows', 'output grows'])
  for (const [name, before] of small) {
    const { ms, bytes } = large.get(name) ?? before
    const growth = [ms / before.ms, (bytes + 1) / (before.bytes + 1)].map(factor => factor.toFixed(1))
    line(name, [before.ms.toFixed(0), ms.toFixed(0), ...growth])
  }
}
