/** Measures an idle agent in clusters of three sizes. */
import { execFileSync } from 'node:child_process'
import { join, resolve } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import type { TestProcess } from '../test/harness/test-process.ts'
import type { Bench } from './bench.ts'
import { cpuMs, statusMib } from './cpu.ts'
import { MeasuredCluster } from './cluster.ts'
import { head, row } from './table.ts'

const SIZES = [3, 50, 200]
/**
 * How many Muster agents and how many Serf agents are measured, if the cluster is large enough. All
 * other members are Serf agents.
 */
const MEASURED = 2
/** About 30 s after its start, Node shrinks its heap once. This takes 100 ms of CPU time. */
const SETTLE_MS = 45_000
const MEASURE_MS = 30_000

interface IdleCost {
  readonly rssMib: number
  /** The part of the resident memory that is neither shared nor backed by a file. */
  readonly rssAnonMib: number
  /** Milliseconds of CPU time per second. */
  readonly cpuMsPerSecond: number
}

export async function idleTable(bench: Bench): Promise<void> {
  for (const size of SIZES) {
    bench.note(`a cluster of ${size}`)
    print(`an idle agent in a cluster of ${size}, ${MEASURE_MS / 1_000} s`, await costsIn(size, bench))
  }
  const [size = 3] = SIZES
  bench.note(`a cluster of ${size}, with the Node of the Debian package`)
  const costs = await costsIn(size, bench, packagedNode())
  print(`… of ${size}, with the Debian package's Node`, costs)
}

/** Returns the path of the Node.js bundled with the Debian package. The first call downloads it. */
export function packagedNode(): string {
  const script = resolve(import.meta.dirname, '../scripts/packaged-node.mjs')
  return join(execFileSync(process.execPath, [script], { encoding: 'utf8' }).trim(), 'bin/node')
}

interface Costs {
  readonly ours: readonly IdleCost[]
  readonly theirs: readonly IdleCost[]
}

function print(title: string, { ours, theirs }: Costs): void {
  const line = (name: string, key: keyof IdleCost) =>
    row(
      name,
      ours.map(cost => cost[key]),
      theirs.map(cost => cost[key]),
      1,
    )
  console.log(head(title, 'serf'))
  console.log(line('resident memory, MiB', 'rssMib'))
  console.log(line('… of which anonymous (RssAnon), MiB', 'rssAnonMib'))
  console.log(line('CPU, ms per s', 'cpuMsPerSecond'))
}

/** @param node the program that runs Muster's agents. Default: the Node of this process */
async function costsIn(size: number, bench: Bench, node?: string): Promise<Costs> {
  await using cluster = new MeasuredCluster()
  if (node !== undefined) cluster.node = node
  const hosts = Array.from({ length: size }, (_, index) => index + 1)
  const serfs = await cluster.startAll('serf', hosts.slice(0, -MEASURED))
  const musters = await cluster.startAll('muster', hosts.slice(-MEASURED))
  // Disconnect from the measured agents, because an agent that answers queries isn't idle.
  for (const host of hosts.slice(-2 * MEASURED)) cluster.hangUp(host)
  await cluster.untilWhole(size)
  cluster.hangUp()
  bench.note(`a cluster of ${size}: measuring`)
  const costs = await idleCosts([...musters, ...serfs.slice(-MEASURED)])
  await cluster.client(size)
  // Check a measured agent only now, because querying it earlier would have added to its cost.
  const { alive } = await cluster.countsOf(size)
  if (alive !== size) throw new Error(`a measured agent knew ${alive} of ${size} members`)
  bench.each(`cluster of ${size}`, costs)
  return { ours: costs.slice(0, MEASURED), theirs: costs.slice(MEASURED) }
}

/** Lets the agents settle, and then measures them all over the same period. */
async function idleCosts(agents: readonly TestProcess[]): Promise<IdleCost[]> {
  await pause(SETTLE_MS)
  const pids = agents.map(agent => agent.child.pid as number)
  const startedAtMs = performance.now()
  const before = pids.map(cpuMs)
  await pause(MEASURE_MS)
  const seconds = (performance.now() - startedAtMs) / 1_000
  return pids.map((pid, index) => ({
    rssMib: statusMib(pid, 'VmRSS'),
    rssAnonMib: statusMib(pid, 'RssAnon'),
    cpuMsPerSecond: (cpuMs(pid) - (before[index] ?? 0)) / seconds,
  }))
}
