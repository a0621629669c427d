/**
 * Measures a load balancer with 5,000 endpoints, in either one pool or fifty, which it discovers from a
 * real Kubernetes API server.
 */
import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { Kubernetes, SERVICES, SLICES } from '../test/harness/kubernetes.ts'
import { median } from '../test/harness/median.ts'
import { programPath } from '../test/harness/programs.ts'
import type { TierAgent } from '../test/harness/tier.ts'
import { eventually } from '../test/harness/wait.ts'
import type { Bench } from './bench.ts'
import { command } from './haproxy.ts'
import { CostTier, pidsOf } from './cost-tier.ts'
import { cpuMs, statusMib } from './cpu.ts'
import { head, row } from './table.ts'

const SLICE_COUNT = 50
const SLICE_NUMBERS = Array.from({ length: SLICE_COUNT }, (_, slice) => slice)
/** Kubernetes' own controller also puts 100 endpoints in each EndpointSlice. */
const PER_SLICE = 100
const ENDPOINTS = SLICE_COUNT * PER_SLICE
const CHANGES = 10
/** This pause makes each change arrive at a different phase of the agent's periodic work. */
const BETWEEN_MS = 730
const IDLE_MS = 10_000
/** The target for one change, as a fraction of the time that `haproxy -c` takes. */
const AIM_SHARE = 0.1
/**
 * EndpointSlices can't contain loopback addresses, so the benchmark's network namespace routes this
 * range to the single local listener.
 */
const PODS_NET = '10.100.0.0/16'
/**
 * An HAProxy configuration that accepts connections and closes them. Node.js would be too slow to
 * answer the health checks for all the servers.
 */
const LISTENER = 'global\n nbthread 1\n maxconn 4000\nfrontend pods\n bind :3000\n timeout client 5s\n'

export async function largePoolTable(bench: Bench): Promise<void> {
  await using tier = new CostTier(bench)
  const cluster = await startCluster(bench, tier)
  const service = await Service.create(cluster, 'web', SLICE_NUMBERS)
  bench.note(`a balancer finds ${ENDPOINTS} endpoints`)
  await measure(bench, service, startBalancer(tier, cluster, 1, ['web']))
}

/** Each pool has one EndpointSlice. The baseline is a load balancer with only the pool that changes. */
export async function manyPoolsTable(bench: Bench): Promise<void> {
  await using tier = new CostTier(bench)
  const cluster = await startCluster(bench, tier)
  const service = await Service.create(cluster, 'web', [0])
  const others = SLICE_NUMBERS.slice(1)
  for (const slice of others) await Service.create(cluster, `other${slice}`, [slice])
  const timesWith = async (host: number, pools: readonly string[]) => {
    bench.note(`${pools.length} pools`)
    const balancer = startBalancer(tier, cluster, host, pools)
    await pidsOf(balancer)
    await pause(IDLE_MS)
    const times: number[] = []
    for (let round = 0; round < 4 * CHANGES; round++) {
      const count = PER_SLICE + 1 - (round % 2) // alternately add and remove one endpoint
      await service.set(0, count, 0)
      times.push(await untilActive(balancer, count, 1))
      await pause(BETWEEN_MS)
    }
    await balancer.process.killAndWait('SIGTERM')
    return times
  }
  const alone = await timesWith(1, ['web'])
  const among = await timesWith(2, ['web', ...others.map(slice => `other${slice}`)])
  bench.each('changes', { among, alone })
  console.log(head(`${ENDPOINTS.toLocaleString('en')} endpoints in ${SLICE_COUNT} pools`, 'one pool'))
  console.log(row(`one change, ms (n=${alone.length})`, among, alone, 1))
  bench.ratio(`one change: ${SLICE_COUNT} pools / one`, median(among) / median(alone))
}

function startCluster(bench: Bench, tier: CostTier): Promise<Kubernetes> {
  execFileSync(programPath('ip'), ['route', 'replace', 'local', PODS_NET, 'dev', 'lo'])
  writeFileSync(join(bench.directory, 'pods.cfg'), LISTENER)
  tier.spawn([programPath('haproxy'), '-f', join(bench.directory, 'pods.cfg')])
  bench.note('the API server starts')
  return Kubernetes.start(tier, { hasControllers: false })
}

function startBalancer(tier: CostTier, cluster: Kubernetes, host: number, names: readonly string[]) {
  const providers = { kubernetes: { kubeconfig: cluster.kubeconfig('admin') } }
  // All health checks go to one listener on this machine, so they run less often than by default.
  const check = { tcp: true, interval: '10s', timeout: '10s' }
  const pools = Object.fromEntries(names.map(name => [name, { from: { kubernetes: name }, check }]))
  const frontends = { http: { bind: `${tier.ip(host)}:${tier.ports.site}`, pool: 'web' } }
  return tier.muster(`lb-${host}`, host, { providers, balancer: { stats: false, frontends, pools } })
}

/** Returns the milliseconds until exactly `count` servers of the pool `web` are in rotation. */
function untilActive(balancer: TierAgent, count: number, pauseMs = 5): Promise<number> {
  return timeOf(() =>
    eventually(
      () => activeIn(balancer),
      active => active === count,
      pauseMs,
    ),
  )
}

async function measure(bench: Bench, service: Service, balancer: TierAgent): Promise<void> {
  const { pid } = balancer.process.identity
  const startMs = await untilActive(balancer, ENDPOINTS, 200)
  bench.note('nothing changes')
  await pause(IDLE_MS)
  const idleBeganMs = cpuMs(pid)
  await pause(IDLE_MS)
  const idleMsPerS = (cpuMs(pid) - idleBeganMs) / (IDLE_MS / 1_000)
  const idleMib = statusMib(pid, 'VmRSS')

  bench.note('single changes')
  const times = { add: [] as number[], drain: [] as number[], remove: [] as number[] }
  const check = ['-c', '-q', '-f', join(balancer.directory, 's/haproxy.cfg')]
  const checkMs: number[] = []
  let changesCpuMs = 0
  for (let slice = 0; slice < CHANGES; slice++) {
    const cpuBeforeMs = cpuMs(pid)
    for (const kind of ['add', 'drain', 'remove'] as const) {
      // The new endpoint is drained, and then removed together with an old one.
      const count = { add: PER_SLICE + 1, drain: PER_SLICE + 1, remove: PER_SLICE - 1 }[kind]
      await service.set(slice, count, kind === 'drain' ? 1 : 0)
      times[kind].push(
        await untilActive(balancer, ENDPOINTS - slice + { add: 1, drain: 0, remove: -1 }[kind]),
      )
      await pause(BETWEEN_MS)
    }
    changesCpuMs += cpuMs(pid) - cpuBeforeMs
    // Measure the baseline between the changes, because a shared machine's speed varies within a minute.
    checkMs.push(await timeOf(async () => execFileSync(programPath('haproxy'), check)))
  }
  const perChangeMs = changesCpuMs / (3 * CHANGES)
  bench.each('changes', times)

  bench.note('all slices change')
  for (let slice = 0; slice < SLICE_COUNT; slice++) await service.set(slice, PER_SLICE, 10)
  const burstMs = await untilActive(balancer, ENDPOINTS - 10 * SLICE_COUNT)
  const statusMs = await timeOf(() => balancer.status())
  bench.ratio(
    "large pool: one change / HAProxy's check of the file",
    median(Object.values(times).flat()) / median(checkMs),
  )

  console.log(head(`${ENDPOINTS.toLocaleString('en')} endpoints in one pool`, 'aim'))
  console.log(
    row(`added until in rotation, ms (n=${CHANGES})`, times.add, [AIM_SHARE * median(checkMs)]),
  )
  console.log(row('terminating until drained, ms', times.drain, [AIM_SHARE * median(checkMs)]))
  console.log(row('removed until drained, ms', times.remove, [AIM_SHARE * median(checkMs)]))
  console.log(row('500 in 50 slices are drained, ms', [burstMs], []))
  console.log(row('from the first start until all serve, ms', [startMs], []))
  console.log(row('haproxy -c reads the file, ms', checkMs, []))
  console.log(row('status, ms', [statusMs], []))
  console.log(row("the agent's CPU, ms per change", [perChangeMs], []))
  console.log(row('… per s without changes', [idleMsPerS], []))
  console.log(row("the agent's memory without changes, MiB", [idleMib], []))
  console.log(row('… at its peak', [statusMib(pid, 'VmHWM')], []))
}

/** A service without a selector, whose slices the benchmark writes. */
class Service {
  readonly #cluster: Kubernetes

  private constructor(cluster: Kubernetes) {
    this.#cluster = cluster
  }

  static async create(cluster: Kubernetes, name: string, slices: readonly number[]): Promise<Service> {
    await cluster.ask('POST', SERVICES, { metadata: { name }, spec: { ports: [{ port: 80 }] } })
    for (const slice of slices)
      await cluster.ask('POST', SLICES, {
        metadata: { name: `web-${slice}`, labels: { 'kubernetes.io/service-name': name } },
        addressType: 'IPv4',
        ports: [{ port: 3000 }],
        endpoints: endpointsOf(slice, PER_SLICE, 0),
      })
    return new Service(cluster)
  }

  /** @param terminating how many endpoints at the end of the slice are marked as terminating */
  async set(slice: number, count: number, terminating: number): Promise<void> {
    const endpoints = endpointsOf(slice, count, terminating)
    await this.#cluster.ask('PATCH', `${SLICES}/web-${slice}`, { endpoints })
  }
}

function endpointsOf(slice: number, count: number, terminating: number) {
  return Array.from({ length: count }, (_, at) => {
    const isReady = at < count - terminating
    return {
      addresses: [`10.100.${slice}.${at + 1}`],
      conditions: { ready: isReady, serving: true, terminating: !isReady },
      nodeName: `node-${at}`,
      targetRef: { kind: 'Pod', namespace: 'prod', name: `web-5d9c7b6f48-${slice}x${at}` },
    }
  })
}

/**
 * Asks HAProxy how many servers are in rotation. The query is cheap, because it returns only one row.
 */
async function activeIn({ directory }: TierAgent): Promise<number> {
  const response = await command(join(directory, 'r/haproxy.sock'), 'show stat web 2 -1')
  const [names = [], cells = []] = response.split('\n').map(line => line.split(','))
  return Number(cells[names.indexOf('act')])
}

async function timeOf(work: () => Promise<unknown>): Promise<number> {
  const beganMs = performance.now()
  await work()
  return performance.now() - beganMs
}
