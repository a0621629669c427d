/** Measures a balancer with 5,000 endpoints in one pool, behind the real API server of Kubernetes. */
import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { Kubernetes, SERVICES, SLICES } from '../harness/kubernetes.ts'
import { median } from '../harness/median.ts'
import { programPath } from '../harness/programs.ts'
import type { TierAgent } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'
import type { Bench } from './bench.ts'
import { command } from './haproxy.ts'
import { CostTier } from './cost-tier.ts'
import { cpuMs, statusMib } from './cpu.ts'
import { head, row } from './table.ts'

const SLICE_COUNT = 50
/** The controller of Kubernetes fills slices in the same way. */
const PER_SLICE = 100
const ENDPOINTS = SLICE_COUNT * PER_SLICE
const CHANGES = 10
/** Each change meets another moment of the agent's periodic work. */
const BETWEEN_MS = 730
const IDLE_MS = 10_000
const AIM_MS = 250
/** Slices refuse loopback addresses. These lead to the one listener, inside the benchmark's network. */
const PODS_NET = '10.100.0.0/16'
/** Takes connections and closes them. Node would be too slow for the checks of all servers. */
const LISTENER = 'global\n nbthread 1\n maxconn 4000\nfrontend pods\n bind :3000\n timeout client 5s\n'

export async function largePoolTable(bench: Bench): Promise<void> {
  execFileSync(programPath('ip'), ['route', 'replace', 'local', PODS_NET, 'dev', 'lo'])
  await using tier = new CostTier(bench)
  writeFileSync(join(bench.directory, 'pods.cfg'), LISTENER)
  tier.spawn([programPath('haproxy'), '-f', join(bench.directory, 'pods.cfg')])
  bench.note('the API server starts')
  const cluster = await Kubernetes.start(tier, { hasControllers: false })
  const service = await Service.create(cluster)
  bench.note(`a balancer finds ${ENDPOINTS} endpoints`)
  const providers = { kubernetes: { kubeconfig: cluster.kubeconfig('admin') } }
  // All checks reach one listener on this machine, so they are rarer than by default.
  const web = { from: { kubernetes: 'web' }, check: { tcp: true, interval: '10s', timeout: '10s' } }
  const balancer = tier.balancer({}, { providers }, undefined, { pools: { web } })
  await measure(bench, service, balancer)
}

async function measure(bench: Bench, service: Service, balancer: TierAgent): Promise<void> {
  const { pid } = balancer.process.identity
  const untilActive = (count: number, pauseMs = 5) =>
    timeOf(() =>
      eventually(
        () => activeIn(balancer),
        active => active === count,
        pauseMs,
      ),
    )
  const startMs = await untilActive(ENDPOINTS, 200)
  bench.note('nothing changes')
  await pause(IDLE_MS)
  const idleBeganMs = cpuMs(pid)
  await pause(IDLE_MS)
  const idleMsPerS = (cpuMs(pid) - idleBeganMs) / (IDLE_MS / 1_000)
  const idleMib = statusMib(pid, 'VmRSS')

  bench.note('single changes')
  const times = { add: [] as number[], drain: [] as number[], remove: [] as number[] }
  const changesBeganMs = cpuMs(pid)
  for (let slice = 0; slice < CHANGES; slice++)
    for (const kind of ['add', 'drain', 'remove'] as const) {
      // The new endpoint is drained, and then removed together with an old one.
      const count = { add: PER_SLICE + 1, drain: PER_SLICE + 1, remove: PER_SLICE - 1 }[kind]
      await service.set(slice, count, kind === 'drain' ? 1 : 0)
      times[kind].push(await untilActive(ENDPOINTS - slice + { add: 1, drain: 0, remove: -1 }[kind]))
      await pause(BETWEEN_MS)
    }
  const perChangeMs = (cpuMs(pid) - changesBeganMs) / (3 * CHANGES)
  bench.each('changes', times)

  bench.note('all slices change')
  for (let slice = 0; slice < SLICE_COUNT; slice++) await service.set(slice, PER_SLICE, 10)
  const burstMs = await untilActive(ENDPOINTS - 10 * SLICE_COUNT)
  const statusMs = await timeOf(() => balancer.status())
  const check = ['-c', '-q', '-f', join(balancer.directory, 's/haproxy.cfg')]
  const checkMs: number[] = []
  while (checkMs.length < 3)
    checkMs.push(await timeOf(async () => execFileSync(programPath('haproxy'), check)))
  bench.ratio(
    "large pool: one change / HAProxy's check of the file",
    median(Object.values(times).flat()) / median(checkMs),
  )

  console.log(head(`${ENDPOINTS.toLocaleString('en')} endpoints in one pool`, 'aim'))
  console.log(row(`a new one takes requests, ms (n=${CHANGES})`, times.add, [AIM_MS]))
  console.log(row('one that terminates is drained, ms', times.drain, [AIM_MS]))
  console.log(row('one that is removed is drained, ms', times.remove, [AIM_MS]))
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

  static async create(cluster: Kubernetes): Promise<Service> {
    await cluster.ask('POST', SERVICES, { metadata: { name: 'web' }, spec: { ports: [{ port: 80 }] } })
    for (let slice = 0; slice < SLICE_COUNT; slice++)
      await cluster.ask('POST', SLICES, {
        metadata: { name: `web-${slice}`, labels: { 'kubernetes.io/service-name': 'web' } },
        addressType: 'IPv4',
        ports: [{ port: 3000 }],
        endpoints: endpointsOf(slice, PER_SLICE, 0),
      })
    return new Service(cluster)
  }

  /** @param terminating how many of the last endpoints terminate */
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

/** Asks HAProxy how many servers take new requests. This response has one line, so the question costs little. */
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
