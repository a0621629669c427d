/**
 * Disconnects a server's host from the network, and measures the time until HAProxy stops sending it
 * requests and until the cluster marks it as failed.
 */
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { Scope } from '../src/base/tools/index.ts'
import { Machines } from '../test/harness/machines.ts'
import type { TierHosts } from '../test/harness/namespaces.ts'
import type { Bench } from './bench.ts'
import { Chain } from './chain.ts'
import { serving } from './haproxy.ts'
import { head, row } from './table.ts'
import { untilServing } from './traffic.ts'

/**
 * The number of rigs that run in parallel. Each chain of a rig is disconnected only once, because a
 * measurement takes 10 s of waiting and the next one would need an intact cluster.
 */
const RIGS = 4
/** The number of hosts in each chain. Host 1 is the load balancer, and the others are servers. */
const HOSTS = 4
const CUT_HOST = 4
const SETTLE_MS = 5_000
const POLL_MS = 20
const TIMEOUT_MS = 60_000

/** Times in milliseconds since the host was disconnected. */
interface Outcome {
  readonly out: number
  readonly failed: number
}

export async function cutTable(bench: Bench): Promise<void> {
  bench.note(`${RIGS} times ${2 * HOSTS} hosts on separate network links`)
  await using scope = new Scope()
  const rigs = await Promise.all(Array.from({ length: RIGS }, (_, n) => rigOf(n, bench, scope)))
  // In the hand-made setup, servers that join in two batches cause two reloads.
  await pause(SETTLE_MS)
  bench.note('cutting')
  const [ours, theirs] = await Promise.all([
    Promise.all(rigs.map(rig => cut(rig.hosts, rig.muster, CUT_HOST))),
    Promise.all(rigs.map(rig => cut(rig.hosts, rig.handMade, HOSTS + CUT_HOST))),
  ])
  bench.each('cut', { ours, theirs })
  const out = ours.map(times => times.out)
  const failed = ours.map(times => times.failed)
  const serfs = theirs.map(times => times.failed)
  console.log(head(`time after a host is unplugged, ms (n=${RIGS})`, 'hand-made'))
  console.log(
    row(
      'out of rotation',
      out,
      theirs.map(times => times.out),
    ),
  )
  console.log(head('… beside Serf', 'serf'))
  console.log(row("out of rotation, vs. Serf's detection", out, serfs))
  console.log(row('marked as failed on the load balancer', failed, serfs))
}

interface Rig {
  readonly hosts: Machines
  readonly muster: Chain
  readonly handMade: Chain
}

/** Starts Muster and the hand-made setup on the same pair of bridges, as two separate clusters. */
async function rigOf(n: number, bench: Bench, scope: Scope): Promise<Rig> {
  const hosts = scope.use(
    await Machines.open(Array.from({ length: 2 * HOSTS }, (_, index) => index + 1)),
  )
  const muster = scope.use(new Chain('muster', shareOf(hosts, 0), join(bench.directory, `m${n}`)))
  const handMade = scope.use(
    new Chain('hand-made', shareOf(hosts, HOSTS), join(bench.directory, `h${n}`)),
  )
  const servers = Array.from({ length: HOSTS - 1 }, (_, index) => index + 2)
  for (const chain of [muster, handMade]) {
    chain.startBalancer()
    // In the hand-made setup, an agent that starts before the load balancer's agent fails to join.
    await chain.untilBalancing()
    for (const host of servers) {
      chain.webStarting([host])
      chain.agent(host)
    }
  }
  for (const chain of [muster, handMade]) {
    await untilServing(
      chain,
      servers.map(host => chain.ip(host)),
    )
    if ((await chain.failed()) > 0)
      throw new Error(`${chain.make}: a member failed before it was unplugged`)
  }
  return { hosts, muster, handMade }
}

/** @param host the host to disconnect, numbered within the whole rig rather than within the chain */
async function cut(hosts: Machines, chain: Chain, host: number): Promise<Outcome> {
  const startedAtMs = performance.now()
  await hosts.network.cutLink(host)
  const times = { out: Number.NaN, failed: Number.NaN }
  while (Number.isNaN(times.out) || Number.isNaN(times.failed)) {
    const up = await serving(chain.adminSocket)
    const failed = await chain.failed()
    const passedMs = performance.now() - startedAtMs
    if (Number.isNaN(times.out) && up !== undefined && !up.has(hosts.ip(host))) times.out = passedMs
    if (Number.isNaN(times.failed) && failed > 0) times.failed = passedMs
    if (passedMs > TIMEOUT_MS) throw new Error(`${chain.make}: an unplugged host stayed in rotation`)
    await pause(POLL_MS)
  }
  return times
}

/**
 * Returns a subset of the hosts for one chain. Disposing of the chain leaves the hosts running.
 * @param before the number of hosts to skip
 */
function shareOf(hosts: Machines, before: number): TierHosts {
  return {
    ip: host => hosts.ip(before + host),
    siteIp: hosts.siteIp,
    enter: host => hosts.enter(before + host),
    [Symbol.asyncDispose]: () => Promise.resolve(),
  }
}
