/** Measures the CPU time per request of Muster, plain HAProxy, Traefik and Caddy. */
import { median } from '../test/harness/median.ts'
import { eventually } from '../test/harness/wait.ts'
import type { Bench } from './bench.ts'
import { CostTier, pidsOf } from './cost-tier.ts'
import { cpuMs } from './cpu.ts'
import { startCaddy, startHaproxy, startTraefik } from './proxies.ts'
import { wrk, type WrkLoad } from './wrk.ts'

const PER_SECOND = 1_000
const ROUNDS = 5
const SECONDS = 3
const PARTS = ['proxy', 'agent', 'tunnel', 'application'] as const
const PEERS = {
  'plain HAProxy': (tier, site, servers) => startHaproxy(tier, site, servers, ['option forwardfor']),
  Traefik: startTraefik,
  Caddy: startCaddy,
} satisfies Record<string, typeof startCaddy>
/** The settings of Muster's pool. */
const POOLS = { Muster: {}, 'Muster with reuse_unsafe': { reuse_unsafe: true } }

/** The CPU time per request, in microseconds. */
type Cost = Record<(typeof PARTS)[number], number>

interface Make {
  readonly name: string
  readonly url: string
  readonly pids: Partial<Record<keyof Cost, number>>
}

export async function requestTable(bench: Bench): Promise<void> {
  await using tier = new CostTier(bench)
  const makes = await startMakes(tier)
  for (const method of ['GET', 'POST'] as const) {
    for (const { url } of makes)
      await eventually(() => wrk(tier.directory, { url, method, seconds: 2 }), Boolean)
    const costs = new Map(makes.map(({ name }) => [name, [] as Cost[]]))
    for (let round = 1; round <= ROUNDS; round++) {
      bench.note(`${method}, round ${round} of ${ROUNDS}`)
      for (const make of makes) costs.get(make.name)?.push(await costOf(bench, make, method))
    }
    bench.each(method, [...costs])
    report(bench, method, costs)
  }
}

async function startMakes(tier: CostTier): Promise<Make[]> {
  const { pid: application, addresses, from } = tier.startServers()
  const makes: Make[] = []
  const nextSite = () => `${tier.ip(makes.length + 1)}:${tier.ports.site}`
  const far = await tier.startFarServer()
  const ours = [
    ...Object.entries(POOLS).map(([name, pool]) => ({ name, pool, pids: { application } })),
    { name: 'Muster through wireguard-go', pool: { from: far.from }, pids: far.pids },
  ]
  for (const { name, pool, pids } of ours) {
    const bind = nextSite()
    const host = makes.length + 1
    const balancer = {
      stats: false,
      frontends: { http: { bind, pool: 'web' } },
      pools: { web: { from, ...pool } },
    }
    const { agent, worker } = await pidsOf(tier.muster(`lb-${host}`, host, { balancer }))
    makes.push({ name, url: `http://${bind}/`, pids: { proxy: worker, agent, ...pids } })
  }
  for (const [name, start] of Object.entries(PEERS)) {
    const site = nextSite()
    const proxy = start(tier, site, addresses).identity.pid
    makes.push({ name, url: `http://${site}/`, pids: { proxy, application } })
  }
  return makes
}

async function costOf(
  { directory }: Bench,
  { url, pids }: Make,
  method: WrkLoad['method'],
): Promise<Cost> {
  const usedMs = () => costWith(part => (pids[part] === undefined ? 0 : cpuMs(pids[part])))
  const before = usedMs()
  const requests = await wrk(directory, { url, method, seconds: SECONDS, perSecond: PER_SECOND })
  const after = usedMs()
  return costWith(part => ((after[part] - before[part]) * 1_000) / requests)
}

/** The total for a POST includes the application, because a new connection also costs it CPU time. */
function report(bench: Bench, method: WrkLoad['method'], costs: ReadonlyMap<string, Cost[]>): void {
  const print = (name: string, cells: readonly (string | number)[]) =>
    console.log(name.padEnd(42) + cells.map(cell => String(cell).padStart(12)).join(''))
  const sums: Record<string, number> = {}
  console.log()
  print(`a ${method} at ${PER_SECOND} a second, µs`, [...PARTS, 'compared'])
  for (const [name, rounds] of costs) {
    const { proxy, agent, tunnel, application } = costWith(part =>
      Math.round(median(rounds.map(cost => cost[part]))),
    )
    sums[name] = proxy + agent + tunnel + (method === 'POST' ? application : 0)
    print(name, [proxy, agent, tunnel, application, sums[name]])
  }
  for (const name of method === 'POST' ? Object.keys(POOLS) : ['Muster'])
    for (const peer of Object.keys(PEERS))
      bench.ratio(`${method}: ${name} / ${peer}`, Number(sums[name]) / Number(sums[peer]))
}

function costWith(valueOf: (part: keyof Cost) => number): Cost {
  return Object.fromEntries(PARTS.map(part => [part, valueOf(part)])) as Cost
}
