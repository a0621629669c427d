/** A process that is a load on URL for some seconds, for `prover.ts`: `tsx bench/proved.ts URL RATE`. Its figures are a line of JSON. */
import { setTimeout as pause } from 'node:timers/promises'
import { systemClock, systemRandom } from '../src/base/tools/index.ts'
import { KINDS, formatLagWarning, startLoad } from '../src/load/index.ts'
import { cpuMs } from './cpu.ts'

export interface ProverCost {
  /** The load's warning that it was late itself; none: it kept its schedule. */
  readonly objection?: string
  readonly sent: number
  readonly good: number
  readonly lagP99Ms: number
  /** Microseconds of CPU time for each request, the site's not included. */
  readonly requestUs: number
}

const SECONDS = 4

async function costOf(url: string, rate: number): Promise<ProverCost> {
  const rates = Object.fromEntries(KINDS.map(kind => [kind, rate]))
  await run(url, rates) // a young process is slow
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
