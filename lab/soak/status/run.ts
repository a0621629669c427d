/** `npm run soak -- --status`: random faults on a site under load. Each second, the summary must agree with the load's ledger. */
import { summaryLine } from '../../../src/cluster/api/index.ts'
import { groupBy, messageOf, seededRandom, sleep, systemClock } from '../../../src/base/tools/index.ts'
import { ledgerText, objectionTo, objectionToPager, type Span, type Statement } from './compare.ts'
import { drawFaults } from './faults.ts'
import { Site } from './site.ts'

interface RunOptions {
  readonly seed: number
  readonly minutes: number
  /** Leaves out the faults whose words do not match. */
  readonly only: RegExp
  /** Also prints each new summary. */
  readonly isVerbose: boolean
  readonly say: (sentence: string) => void
}

type Past = Span & { readonly what: string }

const SLICE_MS = 10_000
/** The shortest and the longest time of a fault, and of the calm after it. A long calm shows that `outage` ends. */
const FAULT_SECONDS = [12, 32] as const
const CALM_SECONDS = [5, 40] as const

/** @returns the exit status */
export async function checkStatus(options: RunOptions): Promise<number> {
  const { seed, minutes, isVerbose, say } = options
  say(`the summary of two balancers against the ledger of their load, ${minutes} minutes, seed ${seed}`)
  await using site = await Site.open()
  const stop = new AbortController()
  process.once('SIGINT', () => stop.abort())
  const startMs = Date.now()
  const listening = listen(site, stop.signal, isVerbose ? say : undefined)
  const faults: Past[] = []
  const problem = await suffer(site, faults, options, stop.signal).catch(messageOf)
  stop.abort()
  const live = await listening
  // A request that is sent now shows whether the last summaries were right.
  await sleep(systemClock, 1_000)
  await site.stopLoads()
  const disagreements = compare(site, [...live, ...(await askHistory(site, live))], faults)
  const slices = groupBy(disagreements, ({ atMs }) => Math.floor((atMs - startMs) / SLICE_MS))
  for (const found of slices.values())
    for (const [first] of groupBy(found, ({ kind }) => kind).values()) console.log(first?.text)
  if (problem !== undefined) say(`the run has ended early: ${problem}`)
  const isGood = slices.size === 0 && problem === undefined
  if (!isGood)
    say(
      `logs: ${site.tier.keepLogs()}; replay: npm run soak -- --status --seed ${seed} --minutes ${minutes}`,
    )
  const total = Math.ceil(((live.at(-1)?.atMs ?? startMs) - startMs) / SLICE_MS)
  const failed = site.requests.filter(({ error }) => error !== undefined).length
  const answered = live.filter(({ summary }) => summary !== undefined).length
  say(
    `seed ${seed}: ${total - slices.size} of ${total} times of 10 s agree; ${faults.length} faults, ${site.requests.length} requests, ` +
      `${failed} failed; ${answered} summaries live, ${live.length} from history`,
  )
  return isGood ? 0 : 1
}

async function suffer(
  site: Site,
  faults: Past[],
  options: RunOptions,
  signal: AbortSignal,
): Promise<undefined> {
  const random = seededRandom(options.seed)
  const pause = ([min, max]: readonly [number, number]) =>
    sleep(systemClock, (min + random.below(max - min + 1)) * 1_000, signal)
  const untilMs = Date.now() + options.minutes * 60_000
  await pause([5, 5])
  for (const { what, begin, end } of drawFaults(site, random)) {
    if (Date.now() >= untilMs) break
    if (!options.only.test(what)) continue
    const fault = { what, sinceMs: Date.now(), untilMs: Number.POSITIVE_INFINITY }
    faults.push(fault)
    options.say(what)
    await begin()
    await pause(end === undefined ? [3, 3] : FAULT_SECONDS)
    if (options.isVerbose && end !== undefined) options.say('  the fault ends')
    await end?.()
    await site.untilWhole()
    fault.untilMs = Date.now()
    await pause(CALM_SECONDS)
  }
}

/** Asks each balancer for its summary, each second. */
async function listen(site: Site, signal: AbortSignal, say?: RunOptions['say']): Promise<Statement[]> {
  const statements: Statement[] = []
  const listeners = site.tier.balancers.map(async machine => {
    for (let last = ''; !signal.aborted; await sleep(systemClock, 1_000)) {
      const summary = await site.summaryOn(machine)
      statements.push({ atMs: Date.now(), balancer: machine.name, source: 'live', summary })
      const line = summary === undefined ? 'no response' : `${summary.status}: ${summaryLine(summary)}`
      const words = line.replaceAll(/ \d+|^\w+: \d+/g, '')
      if (words !== last) say?.(`    ${machine.name}  ${line}  [${summary?.detail ?? ''}]`)
      last = words
    }
  })
  await Promise.all(listeners)
  return statements.sort((a, b) => a.atMs - b.atMs)
}

/** Asks about the same moments again. Before the last start of an agent, its event log gives the response. */
async function askHistory(site: Site, live: readonly Statement[]): Promise<Statement[]> {
  const statements: Statement[] = []
  for (const machine of site.tier.balancers)
    for (const { atMs, balancer } of live.filter(said => said.balancer === machine.name)) {
      const summary = await site.historyOn(machine, atMs).catch(() => undefined)
      statements.push({ atMs, balancer, source: 'history', summary })
    }
  return statements
}

function compare(site: Site, statements: readonly Statement[], faults: readonly Past[]) {
  const { requests, gaps } = site
  const truth = { requests, gaps, faults }
  const messages = site.messages()
  return statements
    .toSorted((a, b) => a.atMs - b.atMs)
    .flatMap(statement => {
      const { atMs, balancer, source, summary } = statement
      const told = messages.findLast(message => message.atMs <= atMs)?.status ?? 'ok'
      const objection =
        objectionTo(statement, truth) ??
        (source === 'live' ? objectionToPager(atMs, balancer, told, truth) : undefined)
      if (objection === undefined) return []
      const fault = faults.findLast(({ sinceMs }) => sinceMs <= atMs)
      const lines = [
        `${timeOf(atMs)}  ${balancer}, ${source}: ${objection}`,
        `said:     ${summary === undefined ? 'nothing' : `${summary.status}: ${summaryLine(summary)} ${summary.detail}`}`,
        `notify:   ${told}`,
        `fault:    ${fault === undefined ? 'none' : `${fault.what}, from ${timeOf(fault.sinceMs)} to ${timeOf(fault.untilMs)}`}`,
        `before:   ${ledgerText(requests, { sinceMs: atMs - 2 * SLICE_MS, untilMs: atMs - SLICE_MS })}`,
        `last 10s: ${ledgerText(requests, { sinceMs: atMs - SLICE_MS, untilMs: atMs })}`,
      ]
      return [{ atMs, kind: `${balancer} ${source} ${objection}`, text: lines.join('\n    ') }]
    })
}

function timeOf(ms: number): string {
  return Number.isFinite(ms) ? new Date(ms).toISOString().slice(11, 19) : 'the end'
}
