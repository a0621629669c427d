/**
 * Measures the time from a host's power loss until all replicas are in rotation again, and compares it
 * with Docker Swarm.
 */
import { readFileSync } from 'node:fs'
import { programPath } from '../test/harness/programs.ts'
import type { Bench } from './bench.ts'
import { pauseAbout, ReplicaWatch, startMsOf, startTier } from './replicas.ts'
import { Swarm, WORKER_HOSTS } from './swarm.ts'
import { head, row } from './table.ts'

const ROUNDS = 3
const REPLICAS = 3
const SETTLE_MS = 2000
/** The target is this time plus the application's own startup time. */
const AIM_MS = 2000

interface Round {
  readonly healedMs: number
  readonly startMs: number
}

export async function healTable(bench: Bench): Promise<void> {
  const processes = await musterRounds(bench, 'processes')
  console.log(head(`power loss to N in rotation, ms (n=${ROUNDS})`, 'aim'))
  printBesideAim('processes', processes)
  const obstacle = dockerObstacle()
  if (obstacle !== undefined) return console.log(`Containers and Swarm are left out: ${obstacle}.`)
  const containers = await musterRounds(bench, 'containers')
  printBesideAim('containers', containers)
  const swarm = await swarmRounds(bench)
  console.log(head('… beside Docker Swarm', 'swarm'))
  console.log(row('containers', healed(containers), healed(swarm)))
  console.log(row('… of which application startup', starts(containers), starts(swarm)))
}

function printBesideAim(name: string, rounds: readonly Round[]): void {
  const aims = starts(rounds).map(startMs => AIM_MS + startMs)
  console.log(row(name, healed(rounds), aims))
  console.log(row('… of which application startup', starts(rounds), []))
}

/**
 * Each round uses a new cluster, because a host that reboots repeatedly counts as flapping and becomes
 * the last choice for a replica.
 */
async function musterRounds(bench: Bench, kind: 'processes' | 'containers'): Promise<Round[]> {
  const rounds: Round[] = []
  while (rounds.length < ROUNDS) {
    bench.note(`Muster with ${kind}, round ${rounds.length + 1}`)
    await using tier = await startTier({ min: REPLICAS, max: REPLICAS }, kind === 'containers')
    using watch = new ReplicaWatch(tier.site)
    await watch.first(REPLICAS)
    await pauseAbout(SETTLE_MS)
    const victim = tier.hosts.find(host => tier.replicasOn(host) === 1)
    const known = watch.seen.length
    if (victim === undefined) throw new Error('no host has exactly one replica')
    const cutAtMs = Date.now()
    await tier.cutPower(victim)
    for (const replica of (await watch.first(known + 1)).slice(known))
      rounds.push({ healedMs: replica.seenAtMs - cutAtMs, startMs: startMsOf(replica) })
  }
  bench.each(kind, rounds)
  return rounds
}

/** Swarm runs without a load balancer here, so its time ends when the new replica starts listening. */
async function swarmRounds(bench: Bench): Promise<Round[]> {
  await using swarm = await Swarm.start(REPLICAS)
  const rounds: Round[] = []
  for (let round = 0; round < ROUNDS; round++) {
    bench.note(`Swarm, round ${round + 1}`)
    // The replacement goes to the worker that has just come back, or to the manager.
    const victim = WORKER_HOSTS[round % WORKER_HOSTS.length] as number
    await swarm.untilComplete()
    await pauseAbout(SETTLE_MS)
    const cutAtMs = Date.now()
    await swarm.machines.cutPower(victim)
    const replica = (await swarm.untilComplete()).find(({ startedAtMs }) => startedAtMs > cutAtMs)
    if (replica === undefined) throw new Error(`Swarm had no replica on host ${victim}`)
    rounds.push({ healedMs: replica.listeningAtMs - cutAtMs, startMs: startMsOf(replica) })
    if (round + 1 < ROUNDS) await swarm.boot(victim)
  }
  bench.each('swarm', rounds)
  return rounds
}

/** Returns the reason why Docker can't run here, or undefined if it can. */
function dockerObstacle(): string | undefined {
  try {
    for (const program of ['dockerd', 'docker']) programPath(program)
  } catch {
    return 'Docker is missing (apt-get install docker.io)'
  }
  const isRealRoot = /^\s*0\s+0\s/.test(readFileSync('/proc/self/uid_map', 'utf8'))
  return isRealRoot ? undefined : 'Docker needs root'
}

const healed = (rounds: readonly Round[]) => rounds.map(({ healedMs }) => healedMs)
const starts = (rounds: readonly Round[]) => rounds.map(({ startMs }) => startMs)
