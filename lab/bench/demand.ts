/** How soon replicas follow the traffic: after a step, and for the first request at `min: 0`. */
import type { ScaleTier } from '../harness/scale-tier.ts'
import { loadOn, readyIn, type TierAgent } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'
import type { Bench } from './bench.ts'
import { askReplica, pauseAbout, ReplicaWatch, startMsOf, startTier } from './replicas.ts'
import { head, row } from './table.ts'

const STEP = {
  rounds: 3,
  min: 2,
  /** The balancer learns the cost of a request in this time. */
  calmMs: 10_000,
  calmPerSecond: 15,
  factor: 8,
  /** The replicas that 120 requests a second fill. */
  needed: 6,
  aimMs: 3000,
}
/** The aim is `aimMs` and the application's own start time. */
const WAKE = { rounds: 5, aimMs: 200 }

export async function stepTable(bench: Bench): Promise<void> {
  const rounds = []
  while (rounds.length < STEP.rounds) {
    bench.note(`round ${rounds.length + 1}`)
    rounds.push(await stepRound())
  }
  bench.each('step', rounds)
  const [first, all] = [rounds.map(({ firstMs }) => firstMs), rounds.map(({ allMs }) => allMs)]
  const starts = rounds.map(({ startMs }) => startMs)
  console.log(head(`eightfold traffic to …, ms (n=${STEP.rounds})`, 'aim'))
  console.log(row('start of the first new replica', first, [STEP.aimMs]))
  console.log(row(`start of all ${STEP.needed - STEP.min} that are needed`, all, []))
  console.log(row("… the application's own start", starts, []))
}

async function stepRound(): Promise<{ firstMs: number; allMs: number; startMs: number }> {
  await using tier = await startTier({ min: STEP.min, max: 12 })
  await untilServers(tier, count => count === STEP.min)
  await using load = loadOn(tier, { url: `${tier.site}work`, ratePerSecond: STEP.calmPerSecond })
  await pauseAbout(STEP.calmMs)
  const stepAtMs = Date.now()
  load.rateFactor = STEP.factor
  await untilServers(tier, count => count >= STEP.needed)
  await load.stop()
  using watch = new ReplicaWatch(tier.site) // only now, because its requests would count as traffic
  await watch.first((await readyIn(balancerOf(tier))).length)
  const replicas = watch.seen.toSorted((a, b) => a.startedAtMs - b.startedAtMs)
  const [first, last] = [replicas[STEP.min], replicas[STEP.needed - 1]]
  if (first === undefined || last === undefined || first.startedAtMs < stepAtMs)
    throw new Error('the number of replicas has changed without the step')
  return {
    firstMs: first.startedAtMs - stepAtMs,
    allMs: last.startedAtMs - stepAtMs,
    startMs: startMsOf(first),
  }
}

export async function wakeTable(bench: Bench): Promise<void> {
  await using tier = await startTier({ min: 0, max: 3, down_after: '1s' })
  await eventually(() => askReplica(tier.site), Boolean) // the hosts have booted
  const rounds: Record<'answerMs' | 'beforeMs' | 'startMs' | 'afterMs', number>[] = []
  while (rounds.length < WAKE.rounds) {
    bench.note(`round ${rounds.length + 1}`)
    await eventually(() => tier.hosts.every(host => tier.replicasOn(host) === 0), Boolean)
    await pauseAbout(1000)
    const askedAtMs = Date.now()
    const replica = await askReplica(tier.site)
    rounds.push({
      answerMs: replica.seenAtMs - askedAtMs,
      beforeMs: replica.startedAtMs - askedAtMs,
      startMs: startMsOf(replica),
      afterMs: replica.seenAtMs - replica.listeningAtMs,
    })
  }
  bench.each('wake', rounds)
  const all = (key: keyof (typeof rounds)[number]) => rounds.map(round => round[key])
  const aims = all('startMs').map(startMs => startMs + WAKE.aimMs)
  console.log(head(`a first request at min: 0, ms (n=${WAKE.rounds})`, 'aim'))
  console.log(row('until its answer', all('answerMs'), aims))
  console.log(row('… until the process starts', all('beforeMs'), []))
  console.log(row("… the application's own start", all('startMs'), []))
  console.log(row('… from listening to the answer', all('afterMs'), []))
}

async function untilServers(tier: ScaleTier, isEnough: (count: number) => boolean): Promise<void> {
  await eventually(async () => (await readyIn(balancerOf(tier))).length, isEnough, 500)
}

function balancerOf(tier: ScaleTier): TierAgent {
  return tier.balancers[0]?.agent as TierAgent
}
