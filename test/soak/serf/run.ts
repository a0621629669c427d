/**
 * `npm run soak -- --serf`: ten real Serf agents and ten of ours on twenty hosts (network namespaces), encrypted, under faults drawn from
 * a seed. A minute after each fault, and after its end, every view has to agree with the truth, and every event has to have
 * reached every member that could be reached.
 */
import { seededRandom } from '../../../src/base/tools/index.ts'
import { drawFault, type Fault } from './faults.ts'
import { SoakCluster } from './cluster.ts'
import { discord, unheard } from './truth.ts'

const AGREE_MS = 60_000
const LOOK_MS = 1_000

interface ClusterConfig {
  readonly minutes: number
  readonly seed: number
  readonly each: number
  readonly say: (line: string) => void
}

const pause = (ms: number) => new Promise(done => setTimeout(done, ms))

/** @returns how long it took, ms @throws what still differs after a minute */
async function agreed(cluster: SoakCluster, after: string): Promise<number> {
  const startedAtMs = performance.now()
  for (;;) {
    const found = await discord(cluster).catch((failure: Error) => failure.message)
    const tookMs = performance.now() - startedAtMs
    if (found === undefined) return tookMs
    if (tookMs > AGREE_MS) throw new Error(`a minute after "${after}": ${found}`)
    await pause(LOOK_MS)
  }
}

async function tell(cluster: SoakCluster, event: string): Promise<void> {
  const from = cluster.hosts.find(({ condition }) => condition === 'up')
  if (from === undefined) throw new Error('nobody is up')
  await cluster.ask(from, 'event', '-coalesce=false', event)
  const deadlineMs = performance.now() + AGREE_MS
  for (let missing = unheard(cluster, event); missing.length > 0; missing = unheard(cluster, event)) {
    if (performance.now() > deadlineMs)
      throw new Error(`the event ${event} has not reached ${missing.join(', ')}`)
    await pause(LOOK_MS / 4)
  }
}

async function suffer(
  cluster: SoakCluster,
  { what, begin, end }: Fault,
  number: number,
  say: ClusterConfig['say'],
): Promise<void> {
  await begin()
  const seenMs = await agreed(cluster, what)
  await tell(cluster, `e${number}`)
  await end?.()
  const overMs = await agreed(cluster, `${what}, ended`)
  say(
    `${what}: seen by all after ${(seenMs / 1000).toFixed(1)} s${end === undefined ? '' : `, over after ${(overMs / 1000).toFixed(1)} s`}`,
  )
}

/** @returns the exit status */
export async function soakCluster({ minutes, seed, each, say }: ClusterConfig): Promise<number> {
  const random = seededRandom(seed)
  say(`${each} Serf and ${each} Muster agents, ${minutes} minutes, seed ${seed}`)
  await using cluster = await SoakCluster.open(each)
  const interrupted = new Promise<never>((_, reject) =>
    process.once('SIGINT', () => reject(new Error('interrupted'))),
  )
  interrupted.catch(() => undefined)
  const untilMs = performance.now() + minutes * 60_000
  let faults = 0
  try {
    await Promise.race([agreed(cluster, 'the start'), interrupted])
    for (; performance.now() < untilMs; faults++)
      await Promise.race([suffer(cluster, drawFault(cluster, random), faults, say), interrupted])
  } catch (failure) {
    say(
      `failed after ${faults} faults: ${failure instanceof Error ? failure.message : String(failure)}`,
    )
    say(`replay: npm run soak -- --serf --minutes ${minutes} --seed ${seed} --each ${each}`)
    return 1
  }
  say(
    `${faults} faults; every view agreed with the truth after each, and every event reached whom it could`,
  )
  return 0
}
