/** Runs the command `failover.hook`, which tells a provider or a router where an address is. */
import { type Clock, type Log, messageOf, runScript, type Timer } from '../base/index.ts'
import type { AddressStatus, SharedAddresses } from './status.ts'

interface HookDeps {
  readonly clock: Clock
  readonly log: Log
  readonly node: string
  readonly addresses: Pick<SharedAddresses, 'status' | 'onMove'>
  /** The setting that is in force. */
  readonly command: () => string | null
}

/** The last call of the hook for an address has failed. */
export interface HookFailure {
  readonly code: 'failover-hook-fails'
  readonly ip: string
  readonly isHolder: boolean
  /** Undefined if the command was killed, or has not started. */
  readonly exitStatus: number | undefined
  /** The last line of its output. */
  readonly output: string
}

/** The news for the hook about one address, and how far it is told. */
interface News {
  readonly command: string
  /** Empty if this balancer has given the address up, and no other one has it. */
  readonly holder: string
  /** The time of the next call. Undefined: none is needed. */
  dueMs: number | undefined
  /** True if the last call has succeeded. */
  isTold: boolean
  failures: number
}

interface Call {
  readonly news: News
  readonly ended: Promise<void>
  kill(): void
}

const RUN_MS_MAX = 30_000
/** The pause after the first failure. It doubles with each further one. */
const RETRY_MS = 1_000
const RETRY_MS_MAX = 30_000
/**
 * The holder repeats its call. The call of an earlier holder may reach the provider last, or another balancer
 * may have held the address during a cut that this one has never noticed (keepalived#100).
 */
const REPEAT_MS = 10_000
/** Only a new holder is reported at once. A lost address and a changed setting are found in this time. */
const LOOK_MS = 500

/** Runs one call at a time for each address, and only with the newest holder. */
export class FailoverHook {
  readonly #deps: HookDeps
  readonly #news = new Map<string, News>()
  readonly #calls = new Map<string, Call>()
  readonly #failures = new Map<string, HookFailure>()
  readonly #stopListening: () => void
  #timer: Timer | undefined
  #isStopped = false

  constructor(deps: HookDeps) {
    this.#deps = deps
    this.#stopListening = deps.addresses.onMove(() => this.#look())
    this.#look()
  }

  failures(): HookFailure[] {
    return [...this.#failures.values()]
  }

  /** Tells the hook that this balancer holds no address any more. Tries that once, for at most 30 s. */
  async release(): Promise<void> {
    if (this.#isStopped) return
    this.#stopLooking()
    const release = async (ip: string) => {
      this.#update(ip, undefined)
      await this.#calls.get(ip)?.ended
      const news = this.#news.get(ip)
      if (news?.isTold === false) await this.#call(ip, news).ended
    }
    await Promise.all([...this.#news.keys()].map(release))
  }

  /** Kills the calls that run. The next agent calls the hook again. */
  stop(): void {
    this.#stopLooking()
    this.#news.clear()
    for (const call of this.#calls.values()) call.kill()
  }

  #stopLooking(): void {
    this.#isStopped = true
    this.#stopListening()
    this.#timer?.cancel()
  }

  #look(): void {
    if (this.#isStopped) return
    const { addresses, clock, node } = this.#deps
    const statuses = new Map(addresses.status().map(status => [status.ip, status]))
    for (const ip of new Set([...statuses.keys(), ...this.#news.keys()])) {
      const status = statuses.get(ip)
      this.#update(ip, status)
      const news = this.#news.get(ip)
      if (news === undefined || this.#calls.has(ip)) continue
      // A balancer that is cut off must not take the address from the others again and again.
      const isAlone = status?.balancers.some(
        ({ name, usefulness }) => name === node && usefulness === 'alone',
      )
      const isDue = news.dueMs !== undefined && news.dueMs <= clock.nowMs()
      if (isDue && !(isAlone && news.isTold)) this.#call(ip, news)
      else if (status === undefined && news.isTold) this.#news.delete(ip)
    }
    this.#timer?.cancel()
    if (statuses.size + this.#news.size > 0) this.#timer = clock.after(LOOK_MS, () => this.#look())
  }

  /** Replaces outdated news. @param status undefined: this balancer does not share the address any more */
  #update(ip: string, status: AddressStatus | undefined): void {
    const { clock, node } = this.#deps
    const command = this.#deps.command()
    const before = this.#news.get(ip)
    if (command === null) {
      this.#news.delete(ip)
      this.#failures.delete(ip)
      return
    }
    const holders = status?.holders ?? []
    const lastKnown = before?.holder === node ? '' : before?.holder
    const holder = holders.includes(node) ? node : (holders[0] ?? lastKnown)
    if (holder === undefined || (before?.holder === holder && before.command === command)) return
    this.#news.set(ip, { command, holder, dueMs: clock.nowMs(), isTold: false, failures: 0 })
    // A call that says the opposite is harmful now, and would hold up the right one.
    const call = this.#calls.get(ip)
    if (call !== undefined && (call.news.holder === node) !== (holder === node)) call.kill()
  }

  #call(ip: string, news: News): Call {
    const { clock, node } = this.#deps
    const isHolder = news.holder === node
    const env = {
      MUSTER_ADDRESS: ip,
      MUSTER_HOLDER: news.holder.replaceAll(/\p{C}/gu, '?'),
      MUSTER_NODE: node,
      MUSTER_IS_HOLDER: isHolder ? 'yes' : 'no',
    }
    const script = runScript({ script: news.command, env, input: new Uint8Array() })
    const kill = () => script.kill('SIGKILL')
    const timer = clock.after(RUN_MS_MAX, kill)
    const ended = script.ended
      .then(
        ({ exitStatus, output }) => ({ exitStatus, output: lastLine(output) }),
        (failure: unknown) => ({ exitStatus: undefined, output: messageOf(failure) }),
      )
      .then(result => {
        timer.cancel()
        this.#calls.delete(ip)
        if (this.#news.get(ip) === news) this.#record(news, { ip, isHolder, ...result })
        this.#look()
      })
    const call = { news, ended, kill }
    this.#calls.set(ip, call)
    return call
  }

  #record(news: News, result: Omit<HookFailure, 'code'>): void {
    const { clock, log } = this.#deps
    const { ip, isHolder, exitStatus, output } = result
    if (exitStatus === 0) {
      if (!news.isTold) log.info({ ip, holder: news.holder }, 'failover.hook has run')
      news.isTold = true
      news.failures = 0
      news.dueMs = isHolder ? clock.nowMs() + REPEAT_MS : undefined
      this.#failures.delete(ip)
      return
    }
    if (news.failures === 0)
      log.error(
        { ip, exitStatus, output },
        'failover.hook has failed; visitors may not reach the holder',
      )
    news.isTold = false
    news.dueMs = clock.nowMs() + Math.min(RETRY_MS * 2 ** news.failures++, RETRY_MS_MAX)
    this.#failures.set(ip, { code: 'failover-hook-fails', ...result })
  }
}

function lastLine(output: Uint8Array): string {
  return new TextDecoder().decode(output).trim().split('\n').at(-1) ?? ''
}
