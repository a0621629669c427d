/** `npm run soak -- --status`: random faults on a site under load. `compare.ts` judges what the balancers say each second. */
import { groupBy, messageOf, seededRandom, sleep, systemClock } from '../../../src/base/tools/index.ts'
import {
  hasCostRequests,
  ledgerText,
  objectionsToMessages,
  objectionTo,
  type Statement,
  type Truth,
} from './compare.ts'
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

type Past = Truth['faults'][number]

const SLICE_MS = 10_000
/** The shortest and the longest time of a fault, and of the calm after its last message. */
const FAULT_SECONDS = [30, 36] as const
const CALM_SECONDS = [5, 15] as const
/** The longest wait for the message about a fault's end. It takes a minute if one of its alerts stays. */
const END_SECONDS_MAX = 100

/** @returns the exit status */
export async function checkStatus(options: RunOptions): Promise<number> {
  const { seed, minutes, isVerbose, say } = options
  say(
    `the counts, status and messages of two balancers against the ledger of their load, ${minutes} minutes, seed ${seed}`,
  )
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
  const truth = truthOf(site, faults)
  const untold = objectionsToMessages(site.messages(), truth)
  for (const objection of untold) console.log(objection)
  if (problem !== undefined) say(`the run has ended early: ${problem}`)
  const isGood = slices.size === 0 && untold.length === 0 && problem === undefined
  if (!isGood)
    say(
      `logs: ${site.tier.keepLogs()}; replay: npm run soak -- --status --seed ${seed} --minutes ${minutes}`,
    )
  const total = Math.ceil(((live.at(-1)?.atMs ?? startMs) - startMs) / SLICE_MS)
  const failed = site.requests.filter(({ error }) => error !== undefined).length
  const answered = live.filter(({ summary }) => summary !== undefined).length
  say(
    `seed ${seed}: ${total - slices.size} of ${total} times of 10 s agree; ${faults.length} faults, ${site.requests.length} requests, ` +
      `${failed} failed; ${answered} summaries live, ${live.length} from history; ` +
      `${faults.filter(fault => hasCostRequests(fault, site.requests)).length} long faults cost requests, ${untold.length} with wrong messages`,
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
    const fault = { what, sinceMs: Date.now(), endMs: 0, untilMs: Number.POSITIVE_INFINITY }
    faults.push(fault)
    options.say(what)
    await begin()
    await pause(end === undefined ? [3, 3] : FAULT_SECONDS)
    if (options.isVerbose && end !== undefined) options.say('  the fault ends')
    fault.endMs = Date.now()
    await end?.()
    await site.untilWhole()
    fault.untilMs = Date.now()
    // The next fault must not mix with the messages of this one.
    const isOpen = () => site.messages().findLast(({ atMs }) => atMs > fault.sinceMs)?.firing.length
    for (let second = 0; second < END_SECONDS_MAX && isOpen(); second++) await pause([1, 1])
    await pause(CALM_SECONDS)
  }
}

/** Asks each balancer for its summary, each second. */
async function listen(site: Site, signal: AbortSignal, say?: RunOptions['say']): Promise<Statement[]> {
  const statements: Statement[] = []
  const listeners = site.tier.balancers.map(async machine => {
    for (let last = ''; !signal.aborted; await sleep(systemClock, 1_000)) {
      const { summary, alerts } = await site.summaryOn(machine)
      statements.push({ atMs: Date.now(), balancer: machine.name, source: 'live', summary, alerts })
      const line = summary === undefined ? 'no response' : `${summary.status}: ${summary.headline}`
      const words = `${summary?.status} ${alerts.map(({ id }) => id).join()}`
      if (words !== last)
        say?.(`    ${machine.name}  ${line}  [${alerts.map(({ code }) => code).join()}]`)
      last = words
    }
  })
  await Promise.all(listeners)
  return statements.sort((a, b) => a.atMs - b.atMs)
}

/** Asks about the same moments again. */
async function askHistory(site: Site, live: readonly Statement[]): Promise<Statement[]> {
  const statements: Statement[] = []
  for (const machine of site.tier.balancers)
    for (const { atMs, balancer } of live.filter(said => said.balancer === machine.name)) {
      const { summary, alerts } = await site.historyOn(machine, atMs)
      statements.push({ atMs, balancer, source: 'history', summary, alerts })
    }
  return statements
}

function compare(site: Site, statements: readonly Statement[], faults: readonly Past[]) {
  const truth = truthOf(site, faults)
  const { requests } = truth
  return statements
    .toSorted((a, b) => a.atMs - b.atMs)
    .flatMap(statement => {
      const { atMs, balancer, source, summary } = statement
      const objection = objectionTo(statement, truth)
      if (objection === undefined) return []
      const fault = faults.findLast(({ sinceMs }) => sinceMs <= atMs)
      const lines = [
        `${timeOf(atMs)}  ${balancer}, ${source}: ${objection}`,
        `said:     ${summary === undefined ? 'nothing' : `${summary.status}: ${summary.headline}`}`,
        `alerts:   ${statement.alerts.map(({ id, code }) => `${code} (${id})`).join(', ')}`,
        `fault:    ${fault === undefined ? 'none' : `${fault.what}, from ${timeOf(fault.sinceMs)} to ${timeOf(fault.untilMs)}`}`,
        `before:   ${ledgerText(requests, { sinceMs: atMs - 2 * SLICE_MS, untilMs: atMs - SLICE_MS })}`,
        `last 10s: ${ledgerText(requests, { sinceMs: atMs - SLICE_MS, untilMs: atMs })}`,
      ]
      return [
        { atMs, kind: `${balancer} ${source} ${objection.split(':')[0]}`, text: lines.join('\n    ') },
      ]
    })
}

function truthOf({ requests, gaps, blackouts }: Site, faults: readonly Past[]): Truth {
  return { requests, gaps, blackouts, faults }
}

function timeOf(ms: number): string {
  return Number.isFinite(ms) ? new Date(ms).toISOString().slice(11, 19) : 'the end'
}
