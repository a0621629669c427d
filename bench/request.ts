/**
 * Measures the CPU time that Muster, plain HAProxy, Traefik and Caddy need for a browser's traffic. All
 * of them write an access log.
 */
import { makeSitePem } from '../test/harness/certificates.ts'
import { median } from '../test/harness/median.ts'
import { eventually } from '../test/harness/wait.ts'
import type { Bench } from './bench.ts'
import { CostTier, pidsOf } from './cost-tier.ts'
import { cpuMs } from './cpu.ts'
import { type H2Load, h2load } from './h2load.ts'
import { startCaddy, startHaproxy, startTraefik, write } from './proxies.ts'

/** Runs of three rounds differ by up to 40 %. */
const ROUNDS = 11
const MIB = 2 ** 20
const TRANSFER_MIB = 10
const PARTS = ['proxy', 'agent', 'tunnel', 'application'] as const
const PEERS = {
  'plain HAProxy': (tier, site, servers, options) =>
    startHaproxy(tier, site, servers, ['option forwardfor'], options),
  Traefik: startTraefik,
  Caddy: startCaddy,
} satisfies Record<string, typeof startCaddy>
const WITH_REUSE = 'Muster with reuse_unsafe'
const WITH_TUNNEL = 'Muster through wireguard-go'

/** The CPU time per unit of a workload, in microseconds. */
type Cost = Record<(typeof PARTS)[number], number>

interface Make {
  readonly name: string
  readonly site: string
  readonly pids: Partial<Record<keyof Cost, number>>
}

interface Workload extends H2Load {
  readonly name: string
  readonly responseBytes: number
  /** The cost is per request, unless each request has several units. */
  readonly unitsPerRequest?: number
  /** Set for POSTs, because a new connection also costs the application CPU time. */
  readonly countsApplication?: true
  /** The setups of Muster to measure besides the default. */
  readonly variants?: readonly string[]
}

function listWorkloads(tier: CostTier): Workload[] {
  const steady = { requests: 1_600, connections: 8, perSecond: 125 }
  const transfers = { requests: 12, connections: 2, unitsPerRequest: TRANSFER_MIB }
  const order = JSON.stringify({ items: Array.from({ length: 20 }, (_, id) => ({ id, count: 1 })) })
  const upload = 'u'.repeat(TRANSFER_MIB * MIB)
  return [
    { name: 'GET of a 2 kB page', responseBytes: 2_000, ...steady, variants: [WITH_TUNNEL] },
    { name: 'GET of a 100 kB asset', responseBytes: 100_000, ...steady },
    {
      name: 'JSON POST',
      responseBytes: 200,
      ...steady,
      body: { file: write(tier, 'order.json', order), type: 'application/json' },
      countsApplication: true,
      variants: [WITH_REUSE, WITH_TUNNEL],
    },
    {
      name: 'new TLS connection and one GET',
      responseBytes: 2_000,
      requests: 300,
      connections: 300,
      connectionsPerSecond: 200,
    },
    { name: 'download, per MiB', responseBytes: TRANSFER_MIB * MIB, ...transfers },
    {
      name: 'upload, per MiB',
      responseBytes: 200,
      ...transfers,
      body: { file: write(tier, 'upload', upload), type: 'application/octet-stream' },
    },
  ]
}

export async function requestTable(bench: Bench): Promise<void> {
  await using tier = new CostTier(bench)
  const all = await startMakes(tier)
  for (const workload of listWorkloads(tier)) {
    const wanted = ['Muster', ...(workload.variants ?? []), ...Object.keys(PEERS)]
    const makes = all.filter(({ name }) => wanted.includes(name))
    for (const make of makes) await eventually(() => costOf(make, workload), Boolean)
    const costs = new Map(makes.map(({ name }) => [name, [] as Cost[]]))
    for (let round = 1; round <= ROUNDS; round++)
      for (const make of makes) costs.get(make.name)?.push(await costOf(make, workload))
    bench.each(workload.name, [...costs])
    report(bench, workload, costs)
  }
}

async function startMakes(tier: CostTier): Promise<Make[]> {
  const { pid: application, addresses, from } = tier.startServers()
  const pem = await makeSitePem(tier, '127.0.0.1')
  const makes: Make[] = []
  const nextSite = () => `${tier.ip(makes.length + 1)}:8443`
  const far = await tier.startFarServer()
  const ours = [
    { name: 'Muster', pool: {}, pids: { application } },
    { name: WITH_REUSE, pool: { reuse_unsafe: true }, pids: { application } },
    { name: WITH_TUNNEL, pool: { from: far.from }, pids: far.pids },
  ]
  for (const { name, pool, pids } of ours) {
    const site = nextSite()
    const host = makes.length + 1
    const balancer = {
      stats: false,
      frontends: { https: { tls: { bind: site, certificates: [pem] }, pool: 'web' } },
      pools: { web: { from, ...pool } },
    }
    const { agent, worker } = await pidsOf(tier.muster(`lb-${host}`, host, { balancer }))
    makes.push({ name, site, pids: { proxy: worker, agent, ...pids } })
  }
  for (const [name, start] of Object.entries(PEERS)) {
    const site = nextSite()
    const proxy = start(tier, site, addresses, { pem, hasAccessLog: true }).identity.pid
    makes.push({ name, site, pids: { proxy, application } })
  }
  return makes
}

async function costOf({ site, pids }: Make, workload: Workload): Promise<Cost> {
  const usedMs = () => costWith(part => (pids[part] === undefined ? 0 : cpuMs(pids[part])))
  const before = usedMs()
  await h2load(`https://${site}/bytes/${workload.responseBytes}`, workload)
  const after = usedMs()
  const units = workload.requests * (workload.unitsPerRequest ?? 1)
  return costWith(part => ((after[part] - before[part]) * 1_000) / units)
}

function report(bench: Bench, workload: Workload, costs: ReadonlyMap<string, Cost[]>): void {
  const print = (name: string, cells: readonly (string | number)[]) =>
    console.log(name.padEnd(42) + cells.map(cell => String(cell).padStart(12)).join(''))
  const sums: Record<string, number> = {}
  console.log()
  print(`${workload.name}, µs`, [...PARTS, 'compared'])
  for (const [name, rounds] of costs) {
    const { proxy, agent, tunnel, application } = costWith(part =>
      Math.round(median(rounds.map(cost => cost[part]))),
    )
    sums[name] = proxy + agent + tunnel + (workload.countsApplication ? application : 0)
    print(name, [proxy, agent, tunnel, application, sums[name]])
  }
  for (const name of ['Muster', WITH_REUSE].filter(name => name in sums))
    for (const peer of Object.keys(PEERS))
      bench.ratio(`${workload.name}: ${name} / ${peer}`, Number(sums[name]) / Number(sums[peer]))
}

function costWith(valueOf: (part: keyof Cost) => number): Cost {
  return Object.fromEntries(PARTS.map(part => [part, valueOf(part)])) as Cost
}
