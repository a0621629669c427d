/** `muster prove address`: each balancer is drained, stopped and started again under load, and no connection breaks. */
import { messageOf, systemClock, systemRandom } from '../../../../src/base/tools/index.ts'
import { printMessage } from '../../../../src/cli/output/output.ts'
import type { Machine } from '../../../harness/machine-tier.ts'
import { findObjections, lagWarning, type Load, startLoad } from '../../../../src/load/index.ts'
import type { AddressOptions } from './options.ts'
import { type ActResult, present, showProgress, timeOfDay } from '../../../../src/cli/prove/report.ts'
import { DRAIN_MS, movesText, Rig } from './rig.ts'
import { type Transfer, TRANSFER_KINDS, Transfers } from '../../../harness/transfers.ts'

const LISTED_MAX = 20
/** A WebSocket's last echo can be a little older than its end. */
const ECHO_SLACK_MS = 1000
const clock = systemClock

interface Act {
  readonly name: string
  /** The number of times that the address must move. */
  readonly moves: number
  perform(): Promise<void>
}

/** Performs the rounds under load, and prints the results. @returns whether all promises have held */
export async function proveMaintenance(options: AddressOptions, signal: AbortSignal): Promise<boolean> {
  const { rate, kinds, timeoutMs, socketLifeMs } = options
  printMessage(
    `address: 3 balancers share one address. ${rate} requests a second of each kind (${kinds.join(', ')}), and long connections`,
  )
  await using rig = await Rig.open(signal)
  const { tier } = rig
  const site = { url: tier.site, serverHeader: 'x-backend-name', echo: true, act: 'before' }
  const rates = Object.fromEntries(kinds.map(kind => [kind, rate]))
  await using load = startLoad(
    { ...site, rates, timeoutMs, socketLifeMs },
    { clock, random: systemRandom },
  )
  await using transfers = new Transfers(tier.site, timeoutMs)
  const movesBefore = tier.moves.length
  using progress = showProgress(load, clock)
  const operator = new Operator(rig, transfers)
  const acts = await performAll(rig, load, operator.acts(options.rounds))
  if (!signal.aborted) await Promise.all([load.stop(), transfers.stop()])
  progress[Symbol.dispose]()

  const executed = tier.executed()
  const reconciliation = load.reconcile(executed)
  const [stats, ownLag] = [load.stats(), load.processLag()]
  const movedAtMs = tier.moves.slice(movesBefore).map(move => move.atMs)
  const counts = TRANSFER_KINDS.map(kind =>
    countOf(
      transfers.ended.filter(transfer => transfer.kind === kind),
      movedAtMs,
    ),
  )
  const objections = [
    ...findObjections(stats),
    ...objectionsTo(transfers.ended, executed),
    ...acts.flatMap(({ name, problem }) => (problem === undefined ? [] : [`${name}: ${problem}`])),
  ]
  const { outlived } = operator
  const long = Object.fromEntries(TRANSFER_KINDS.map((kind, index) => [kind, counts[index]]))
  const more = {
    scenario: 'address',
    moves: movedAtMs.length,
    transfers: long,
    outlived,
    ...reconciliation,
  }
  const notes = [lagWarning(stats, ownLag) ?? []].flat()
  present({ stats, ownLag, objections, notes, acts, interrupted: signal.aborted, more }, options.output)
  for (const [index, { all, moved, broken }] of counts.entries())
    printMessage(
      `long ${TRANSFER_KINDS[index]}s: ${all}, ${moved} of them open during a move, ${broken} broken`,
    )
  printMessage(
    `moves of the address: ${movedAtMs.length}. WebSockets that outlived the limit of ${DRAIN_MS / 1000} s: ${outlived}`,
  )
  if (objections.length > 0 && !signal.aborted) printMessage(rig.keepLogs())
  return objections.length === 0
}

/** Ends after an act that has not ended well, because the next one would prove nothing. */
async function performAll(
  { tier, signal }: Rig,
  load: Load,
  acts: AsyncIterable<Act>,
): Promise<ActResult[]> {
  const results: ActResult[] = []
  try {
    for await (const act of acts) {
      const name = `${results.length + 1} ${act.name}`
      const [startedAtMs, movesBefore] = [clock.nowMs(), tier.moves.length]
      load.beginAct(name)
      results.push({ name, followedMs: undefined })
      await act.perform()
      const followedMs = clock.nowMs() - startedAtMs
      const allActive = tier.moves.slice(movesBefore).map(move => move.to)
      const moved = movesText(allActive)
      printMessage(`${name}: ${moved}; done after ${(followedMs / 1000).toFixed(1)} s`)
      const problem = allActive.length > act.moves ? `${moved}, which is more than planned` : undefined
      results[results.length - 1] = { name, followedMs, problem }
    }
  } catch (failure) {
    const name = results.pop()?.name ?? 'before'
    if (!signal.aborted) results.push({ name, followedMs: undefined, problem: messageOf(failure) })
  }
  return results
}

/** Does what an operator does to balancers. */
class Operator {
  /** The number of WebSockets that a stopping balancer has closed at its limit. */
  outlived = 0
  readonly #rig: Rig
  readonly #transfers: Transfers

  constructor(rig: Rig, transfers: Transfers) {
    this.#rig = rig
    this.#transfers = transfers
  }

  /** Looks for the active balancer before each act, so the act before must have ended. */
  async *acts(rounds: number): AsyncGenerator<Act> {
    const rig = this.#rig
    for (let round = 0; round < rounds; round++) {
      for (const balancer of rig.tier.balancers) {
        if ((await rig.untilActive()) !== balancer) yield this.#moveTo(balancer, round % 2 === 0)
        yield* this.#maintain(balancer)
      }
      for (const way of ['SIGTERM', 'muster leave'] as const) {
        const active = await rig.untilActive()
        yield { name: `${way} on ${active.name}`, moves: 1, perform: () => this.#stop(active, way) }
        yield this.#boot(active)
      }
    }
    const active = await rig.untilActive()
    const name = `SIGTERM on ${active.name}, with an endless WebSocket`
    yield { name, moves: 1, perform: () => this.#stopAtLimit(active) }
  }

  /** @param waits false: the drain comes while the former active balancer still has connections, and must wait for them */
  #moveTo(balancer: Machine, waits: boolean): Act {
    const args = ['move-address', balancer.name, ...(waits ? [] : ['--no-wait'])]
    const perform = async () => {
      const former = await this.#rig.untilActive()
      await this.#rig.ask(balancer, ...args)
      await this.#rig.untilActive(former)
    }
    return { name: `muster ${args.join(' ')}`, moves: 1, perform }
  }

  *#maintain(balancer: Machine): Generator<Act> {
    const rig = this.#rig
    const { name } = balancer
    const drain = async () => {
      await rig.ask(balancer, 'drain', name)
      await rig.untilActive(balancer)
    }
    const reboot = async () => {
      await this.#stop(balancer, 'SIGTERM')
      await rig.step(`${name} boots`, rig.tier.boot(balancer))
      await rig.untilNo(() => rig.tier.unsteadiness(balancer))
      await rig.ask(balancer, 'drain', '--undo', name)
      await rig.untilSteady()
    }
    yield { name: `muster drain ${name}`, moves: 1, perform: drain }
    yield { name: `${name} reboots; muster drain --undo`, moves: 0, perform: reboot }
  }

  #boot(balancer: Machine): Act {
    const name = `${balancer.name} boots`
    const perform = async () => {
      await this.#rig.step(name, this.#rig.tier.boot(balancer))
      await this.#rig.untilSteady()
    }
    return { name, moves: 0, perform }
  }

  /** Cuts the power as soon as the agent has ended. */
  async #stop(balancer: Machine, way: 'SIGTERM' | 'muster leave'): Promise<void> {
    const rig = this.#rig
    if (way === 'SIGTERM') await rig.tier.signal(balancer.name, 'TERM', balancer.host)
    else await rig.ask(balancer, 'leave')
    await rig.step(`the agent of ${balancer.name} ends`, balancer.agent.process.exited)
    await rig.tier.cutPower(balancer)
    await rig.untilActive()
  }

  async #stopAtLimit(active: Machine): Promise<void> {
    const { broken } = await this.#rig.step('a WebSocket opens', this.#transfers.openEndless())
    const stoppedAtMs = clock.nowMs()
    await this.#stop(active, 'SIGTERM')
    const livedMs =
      (await this.#rig.step('the client learns that its WebSocket has ended', broken)) - stoppedAtMs
    if (livedMs < DRAIN_MS - ECHO_SLACK_MS)
      throw new Error(`the WebSocket broke after ${(livedMs / 1000).toFixed(1)} s, before the limit`)
    this.outlived++
  }
}

function countOf(
  transfers: readonly Transfer[],
  movedAtMs: readonly number[],
): Record<'all' | 'moved' | 'broken', number> {
  const hasMoved = ({ startedAtMs, endedAtMs }: Transfer) =>
    movedAtMs.some(atMs => startedAtMs < atMs && atMs < endedAtMs)
  return {
    all: transfers.length,
    moved: transfers.filter(hasMoved).length,
    broken: transfers.filter(({ error }) => error !== undefined).length,
  }
}

/** @param executed the servers' ledgers */
function objectionsTo(transfers: readonly Transfer[], executed: readonly string[]): string[] {
  const uploads = executed.filter(id => id.startsWith('upload-'))
  const doubled = uploads.filter((id, index) => uploads.indexOf(id) < index)
  const broken = transfers.filter(({ error }) => error !== undefined)
  return [
    ...doubled.map(id => `${id} ran more than once`),
    ...broken
      .slice(0, LISTED_MAX)
      .map(
        ({ id, startedAtMs, endedAtMs, error }) =>
          `${id} of ${timeOfDay(startedAtMs)} broke after ${((endedAtMs - startedAtMs) / 1000).toFixed(1)} s: ${error}`,
      ),
  ]
}
