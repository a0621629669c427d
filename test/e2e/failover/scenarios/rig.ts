/** The tier of `muster prove address`, and waits that end with Ctrl-C. */
import { messageOf, sleep, systemClock } from '../../../../src/base/tools/index.ts'
import { AddressTier } from '../../../harness/address-tier.ts'
import type { Machine } from '../../../harness/machine-tier.ts'
import { TRANSFER_APP } from '../../../harness/programs.ts'

/** The setting `failover.drain`. It is well above the life of each connection that ends by itself. */
export const DRAIN_MS = 10_000
/** All hosts share one machine. While an agent starts there, a healthy server can miss the default of 500 ms. */
const CHECK = { http: '/', timeout: '2s' }
const WAIT_MS_MAX = 90_000
const LOOK_EVERY_MS = 100

/** Each method throws the reason of `signal` as soon as that is aborted. */
export class Rig implements AsyncDisposable {
  readonly tier: AddressTier
  readonly signal: AbortSignal

  private constructor(tier: AddressTier, signal: AbortSignal) {
    this.tier = tier
    this.signal = signal
  }

  /** Starts three balancers and two servers, and waits until each balancer could take the address. */
  static async open(signal: AbortSignal): Promise<Rig> {
    const balancer = { failover: { drain: `${DRAIN_MS}ms` }, pools: { web: { check: CHECK } } }
    const config = { balancers: 3, servers: 2, webapp: TRANSFER_APP, settings: () => ({ balancer }) }
    const rig = new Rig(await AddressTier.start(config), signal)
    try {
      await rig.untilSteady()
      return rig
    } catch (cause) {
      await using _ = rig
      signal.throwIfAborted()
      throw new Error(`the hosts did not come up: ${messageOf(cause)}; ${rig.keepLogs()}`, { cause })
    }
  }

  /** @returns a sentence that says where they are */
  keepLogs(): string {
    return `the logs of all agents: ${this.tier.keepLogs()}`
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.tier[Symbol.asyncDispose]()
  }

  /** Waits for `work`. @param what names it in the error, if it takes too long */
  async step<T>(what: string, work: Promise<T>): Promise<T> {
    const done = new AbortController()
    const late = sleep(systemClock, WAIT_MS_MAX, done.signal).then(() => {
      throw new Error(`not within ${WAIT_MS_MAX / 1000} s: ${what}`)
    })
    this.signal.addEventListener('abort', () => done.abort(this.signal.reason), { signal: done.signal })
    if (this.signal.aborted) done.abort(this.signal.reason)
    return await Promise.race([work, late]).finally(() => done.abort())
  }

  /** Runs a command of `muster` on a machine. @throws when it fails */
  ask(machine: Machine, ...args: string[]): Promise<string> {
    return this.step(`muster ${args.join(' ')} ends`, this.tier.askOn(machine, ...args))
  }

  pause(ms: number): Promise<void> {
    return sleep(systemClock, ms, this.signal)
  }

  /** Waits until `problemOf` returns undefined. @throws the last problem, if that takes too long */
  async untilNo(problemOf: () => Promise<string | undefined> | string | undefined): Promise<void> {
    const deadlineMs = systemClock.nowMs() + WAIT_MS_MAX
    for (;;) {
      const problem = await Promise.resolve().then(problemOf).catch(messageOf)
      if (problem === undefined) return
      if (systemClock.nowMs() > deadlineMs) throw new Error(`after ${WAIT_MS_MAX / 1000} s, ${problem}`)
      await this.pause(LOOK_EVERY_MS)
    }
  }

  /** Waits until exactly one balancer has the address, as the kernels say. @param former must not be that balancer */
  async untilActive(former?: Machine): Promise<Machine> {
    let allActive: Machine[] = []
    await this.untilNo(async () => {
      allActive = await this.tier.activeBalancers()
      if (allActive.length === 1 && allActive[0] !== former) return undefined
      return `the address is on ${allActive.map(({ name }) => name).join(' and ') || 'no balancer'}`
    })
    return allActive[0] as Machine
  }

  /** Waits until each balancer could take the address. @returns the active balancer */
  async untilSteady(): Promise<Machine> {
    await this.untilNo(() => this.tier.unsteadiness())
    return await this.untilActive()
  }
}

/** @param moves the balancers that have got the address, in order */
export function movesText(moves: readonly string[]): string {
  return moves.length === 0 ? 'the address stays' : `the address goes to ${moves.join(', then to ')}`
}
