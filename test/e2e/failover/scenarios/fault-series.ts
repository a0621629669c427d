/** `muster prove address --faults`: one fault causes at most one move, and leaves one active balancer. */
import {
  messageOf,
  printable,
  seededRandom,
  shuffle,
  systemRandom,
} from '../../../../src/base/tools/index.ts'
import { print, printJson, printMessage } from '../../../../src/cli/output/output.ts'
import { formatTable } from '../../../../src/cli/output/table.ts'
import type { Machine } from '../../../harness/machine-tier.ts'
import { median } from '../../../harness/median.ts'
import { type Fault, type FaultOptions, FAULTS, type Split, SPLITS } from './options.ts'
import { FAULT_TABLE, SPLIT_TABLE, untilAnswering } from './faults.ts'
import { GapMeter } from '../../../harness/gap-meter.ts'
import { movesText, Rig } from './rig.ts'

const ASK_EVERY_MS = 10
/** The longest hold-down of a balancer's health is 10 s. A late move would come within this time. */
const LATE_MOVE_MS = 11_000
/** The cluster has a second to find two active balancers. */
const SPLIT_MS = 3000

interface FaultResult {
  readonly fault: Fault
  readonly host: string
  /** The balancers that have got the address, in order. */
  readonly moves: readonly string[]
  readonly gapMs: number
}

interface SplitResult {
  readonly split: Split
  /** The balancers that had the address. */
  readonly allActive: readonly string[]
  /** The warning of `muster status`. */
  readonly warning: string
}

interface Results {
  readonly faults: FaultResult[]
  readonly splits: SplitResult[]
  readonly objections: string[]
}

/** Causes the faults, and prints the results. @returns whether all promises have held */
export async function proveFaults(options: FaultOptions, signal: AbortSignal): Promise<boolean> {
  const seed = options.seed ?? systemRandom.below(2 ** 32)
  const isChosen = (fault: Fault | Split) => options.faults.includes(fault)
  const faults = FAULTS.filter(isChosen).flatMap(fault => Array<Fault>(options.times).fill(fault))
  printMessage(`address: 3 balancers share one address. The same faults again: --seed ${seed}`)
  const results: Results = { faults: [], splits: [], objections: [] }
  shuffle(faults, seededRandom(seed))
  if (faults.length > 0) await onNewRig(results, signal, rig => performSeries(rig, faults, results))
  // `status` names two active balancers for ten minutes. On new hosts, no earlier fault can be the cause.
  for (const split of SPLITS.filter(isChosen))
    await onNewRig(results, signal, rig => performSplit(rig, split, results))

  const { objections } = results
  const passed = objections.length === 0 && !signal.aborted
  if (options.output === 'json')
    printJson({ passed, interrupted: signal.aborted, scenario: 'address', seed, ...results })
  else if (results.faults.length > 0) print(tableOf(results.faults))
  for (const objection of objections) printMessage(`failed: ${printable(objection)}`)
  if (passed)
    printMessage(
      `proved: ${faults.length + results.splits.length} faults with seed ${seed}, and one active balancer after each`,
    )
  return passed
}

/** A failure of `work` becomes an objection. */
async function onNewRig(
  { objections }: Results,
  signal: AbortSignal,
  work: (rig: Rig) => Promise<void>,
): Promise<void> {
  const before = objections.length
  if (signal.aborted) return
  await using rig = await Rig.open(signal)
  await work(rig).catch((failure: unknown) => signal.aborted || objections.push(messageOf(failure)))
  if (objections.length > before && !signal.aborted) printMessage(rig.keepLogs())
}

/** Each move counts for the fault before it. So a late move back is not missed. */
async function performSeries(rig: Rig, faults: readonly Fault[], results: Results): Promise<void> {
  const { tier } = rig
  using meter = new GapMeter(tier.site, ASK_EVERY_MS)
  for (const [index, fault] of faults.entries()) {
    const { name, movesMax, perform } = FAULT_TABLE[fault]
    const active = await rig.untilActive()
    const title = `${index + 1} ${active.name}: ${name}`
    const movesBefore = tier.moves.length
    meter.reset()
    try {
      await perform(rig, active, meter)
      await untilAnswering(rig, meter)
      await rig.untilSteady()
      await checkArp(rig)
    } catch (cause) {
      throw new Error(`${title}: ${messageOf(cause)}`, { cause })
    }
    const gapMs = Math.round(meter.gapMs())
    if (index === faults.length - 1) await rig.pause(LATE_MOVE_MS)
    const moves = tier.moves.slice(movesBefore).map(move => move.to)
    results.faults.push({ fault, host: active.name, moves, gapMs })
    printMessage(`${title}; ${movesText(moves)}; gap ${gapMs} ms`)
    if (moves.length > movesMax)
      results.objections.push(`${title}: ${moves.length} moves; ${movesText(moves)}`)
  }
}

async function performSplit(rig: Rig, split: Split, results: Results): Promise<void> {
  const { tier } = rig
  const { name, begin, end } = SPLIT_TABLE[split]
  using meter = new GapMeter(tier.site, ASK_EVERY_MS)
  const first = await rig.untilActive()
  const movesBefore = tier.moves.length
  try {
    await begin(rig, first)
    await rig.untilNo(() =>
      tier.moves.length > movesBefore ? undefined : 'no second balancer has taken the address',
    )
    await rig.pause(SPLIT_MS)
    const allActive = [
      ...new Set([first.name, ...tier.moves.slice(movesBefore).map(move => move.to)]),
    ].sort()
    await end(rig, first)
    const last = await rig.untilSteady()
    await untilAnswering(rig, meter)
    await checkArp(rig)
    const warning = await untilNamed(rig, last, allActive)
    results.splits.push({ split, allActive, warning })
    printMessage(
      `${name}: ${allActive.join(' and ')} had the address. Now only ${last.name} has it, and status says: ${printable(warning)}`,
    )
  } catch (cause) {
    throw new Error(`${name}: ${messageOf(cause)}`, { cause })
  }
}

/** Waits until a balancer's status warns of two active balancers, and names at least two of them. @returns the warning */
async function untilNamed(
  rig: Rig,
  { name, agent }: Machine,
  allActive: readonly string[],
): Promise<string> {
  let warning = ''
  await rig.untilNo(async () => {
    const { alerts = [] } = await agent.status()
    warning = alerts.find(({ code }) => code === 'vip-two-active')?.description ?? ''
    const named = allActive.filter(active => warning.includes(active))
    return named.length >= 2 ? undefined : `the status of ${name} does not name two active balancers`
  })
  return warning
}

/** @throws unless the active balancer, and nobody else, answers a client's ARP request */
async function checkArp(rig: Rig): Promise<void> {
  const answering = (await rig.tier.arping()).join(' and ')
  const active = await rig.untilActive()
  if (answering !== active.name)
    throw new Error(
      `${active.name} has the address, but arping is answered by ${answering || 'nobody'}`,
    )
}

function tableOf(results: readonly FaultResult[]): string {
  const rows = FAULTS.flatMap(fault => {
    const own = results.filter(result => result.fault === fault)
    if (own.length === 0) return []
    const [moves, gaps] = [own.map(result => result.moves.length), own.map(result => result.gapMs)]
    const figures = [own.length, Math.max(...moves), median(gaps), Math.min(...gaps), Math.max(...gaps)]
    return [[FAULT_TABLE[fault].name, ...figures.map(figure => figure.toFixed(0))]]
  })
  return formatTable([
    ['FAULT', 'TIMES', 'MOST MOVES', 'MEDIAN GAP MS', 'SHORTEST', 'LONGEST'],
    ...rows,
  ])
}
