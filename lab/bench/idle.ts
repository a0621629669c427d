/** Measures an idle agent in clusters of three sizes, and one that hears a thousand events a minute. */
import { execFileSync } from 'node:child_process'
import { join, resolve } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import type { RpcClient } from '../../src/serf/index.ts'
import type { TestProcess } from '../harness/test-process.ts'
import type { Bench } from './bench.ts'
import { processorMs, statusMib } from './processor.ts'
import { MeasuredRing } from './ring.ts'
import { head, row } from './table.ts'

const SIZES = [3, 50, 200]
/** Where an event is sent by one of the others every 60 ms. */
const BUSY = { size: 5, eventsPerMinute: 1000 }
/** Measured agents of each make, as far as the cluster has members; the rest is Serf's. */
const MEASURED = 2
const EVENT_BYTES = 64
/** About 30 s after its start, Node shrinks its heap once. This takes 100 ms of processor time. */
const SETTLE_MS = 45_000
const MEASURE_MS = 30_000

interface IdleCost {
  readonly rssMib: number
  /** The part of it that is shared with nobody and backed by no file. */
  readonly rssAnonMib: number
  /** Milliseconds of processor time per second. */
  readonly cpuMsPerSecond: number
}

export async function idleTable(bench: Bench): Promise<void> {
  for (const size of SIZES) {
    bench.note(`a cluster of ${size}`)
    print(`an idle agent in a cluster of ${size}, ${MEASURE_MS / 1_000} s`, await costsIn(size, bench))
  }
  const [size = 3] = SIZES
  bench.note(`a cluster of ${size}, with the Node of the Debian package`)
  const costs = await costsIn(size, bench, { node: packagedNode() })
  print(`… of ${size}, with the Debian package's Node`, costs)
}

/** Returns the path of the Node that the Debian package brings. The first call needs the network. */
export function packagedNode(): string {
  const script = resolve(import.meta.dirname, '../../scripts/packaged-node.mjs')
  return join(execFileSync(process.execPath, [script], { encoding: 'utf8' }).trim(), 'bin/node')
}

export async function busyTable(bench: Bench): Promise<void> {
  const { size, eventsPerMinute } = BUSY
  const costs = await costsIn(size, bench, { eventsPerMinute })
  print(`an agent that hears ${eventsPerMinute} events/min`, costs)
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
  console.log(line('… of it anonymous (RssAnon), MiB', 'rssAnonMib'))
  console.log(line('processor, ms per s', 'cpuMsPerSecond'))
}

interface Conditions {
  /** Sent by the first agent, which is Serf's and in a cluster this large is not measured. */
  readonly eventsPerMinute?: number
  /** The program that runs Muster's agents, if it is not the Node of this process. */
  readonly node?: string
}

async function costsIn(
  size: number,
  bench: Bench,
  { eventsPerMinute = 0, node }: Conditions = {},
): Promise<Costs> {
  await using ring = new MeasuredRing()
  if (node !== undefined) ring.node = node
  const hosts = Array.from({ length: size }, (_, index) => index + 1)
  const serfs = await ring.startAll('serf', hosts.slice(0, -MEASURED))
  const musters = await ring.startAll('muster', hosts.slice(-MEASURED))
  for (const host of hosts.slice(-2 * MEASURED)) ring.hangUp(host) // an agent that is asked has something to do
  await ring.untilWhole(size)
  ring.hangUp()
  bench.note(`a cluster of ${size}: measuring`)
  const silence = new AbortController()
  const sending =
    eventsPerMinute > 0 ? send(await ring.client(1), eventsPerMinute, silence.signal) : undefined
  const costs = await idleCosts([...musters, ...serfs.slice(-MEASURED)])
  silence.abort()
  await sending
  await ring.client(size)
  const { alive } = await ring.countsOf(size) // of those who were not asked before, as that costs something
  if (alive !== size) throw new Error(`a measured agent knew ${alive} of ${size} members`)
  bench.each(`ring of ${size}`, costs)
  return { ours: costs.slice(0, MEASURED), theirs: costs.slice(MEASURED) }
}

/** Events, each of its own name, until `signal`. */
async function send(client: RpcClient, perMinute: number, signal: AbortSignal): Promise<void> {
  for (let i = 0; !signal.aborted; i++) {
    await client.event(`event-${i}`, new Uint8Array(EVENT_BYTES), false)
    await pause(60_000 / perMinute)
  }
}

/** Measures all of them over the same seconds, after some of rest. */
async function idleCosts(agents: readonly TestProcess[]): Promise<IdleCost[]> {
  await pause(SETTLE_MS)
  const pids = agents.map(agent => agent.child.pid as number)
  const startedAtMs = performance.now()
  const before = pids.map(processorMs)
  await pause(MEASURE_MS)
  const seconds = (performance.now() - startedAtMs) / 1_000
  return pids.map((pid, index) => ({
    rssMib: statusMib(pid, 'VmRSS'),
    rssAnonMib: statusMib(pid, 'RssAnon'),
    cpuMsPerSecond: (processorMs(pid) - (before[index] ?? 0)) / seconds,
  }))
}
