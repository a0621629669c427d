/**
 * The load generator that `prover.ts` runs as `tsx bench/proved.ts URL RATE`. It sends requests to URL
 * for a few seconds, and prints its results as one line of JSON.
 */
import { setTimeout as pause } from 'node:timers/promises'
import { systemClock, systemRandom } from '../src/base/tools/index.ts'
import { KINDS, formatLagWarning, startLoad } from '../src/load/index.ts'
import { cpuMs } from './cpu.ts'

export interface ProverCost {
  /** The load generator's warning that it fell behind. Undefined if it kept to its schedule. */
  readonly objection?: string
  readonly sent: number
  readonly good: number
  readonly lagP99Ms: number
  /** The load generator's CPU time per request, in microseconds. It excludes the server's CPU time. */
  readonly requestUs: number
}

const SECONDS = 4

async function costOf(url: string, rate: number): Promise<ProverCost> {
  const kinds = KINDS.filter(kind => kind !== 'upload' && kind !== 'http2')
  const rates = Object.fromEntries(kinds.map(kind => [kind, rate]))
  await run(url, rates) // warm-up, because a new process is slow
  return await run(url, rates)
}

async function run(url: string, rates: Readonly<Record<string, number>>): Promise<ProverCost> {
  const before = cpuMs(process.pid)
  const load = startLoad({ url, rates, echo: true }, { clock: systemClock, random: systemRandom })
  await pause(SECONDS * 1_000)
  const stats = await load.stop()
  const used = cpuMs(process.pid) - before
  const objection = formatLagWarning(stats, load.processLag())
  const { sent, good } = stats
  const cost = { sent, good, lagP99Ms: load.processLag().p99Ms, requestUs: (used * 1_000) / sent }
  return objection === undefined ? cost : { ...cost, objection }
}

const [url = '', rate = ''] = process.argv.slice(2)
console.log(JSON.stringify(await costOf(url, Number(rate))))
