/** Runs the command `failover.hook`, which tells a provider or a router where an address is. */
import { backoffMs, type Clock, type Log, runHook, type Timer } from '../../base/tools/index.ts'
import type { AddressStatus, SharedAddresses } from './status.ts'

interface HookDeps {
  readonly clock: Clock
  readonly log: Log
  readonly node: string
  readonly addresses: Pick<SharedAddresses, 'status' | 'onMove'>
  /** Returns the current value of the setting `failover.hook`. */
  readonly command: () => string | null
}

/** The last call of the hook for an address has failed. */
export interface HookFailure {
  readonly code: 'failover-hook-fails'
  readonly ip: string
  readonly isActive: boolean
  /** The way in which the command has ended, with the last line of its output. */
  readonly detail: string
}

/** The news for the hook about one address, and the progress of the calls that deliver the news. */
interface News {
  readonly command: string
  /**
   * The name of the active balancer. Empty if this balancer has given the address up, and no other
   * balancer has taken it.
   */
  readonly active: string
  /** The time of the next call. It is undefined if none is needed. */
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

const RETRY = { minMs: 1_000, maxMs: 30_000 }
/**
 * The active balancer repeats its call of the hook at this interval, because another balancer may have
 * undone the call:
 * - A late call of the former active balancer may have reached the hosting provider.
 * - Another balancer may have been active during an unnoticed network partition (keepalived#100).
 */
const REPEAT_MS = 10_000
/**
 * The interval of the checks for a lost address or a changed setting. A new active balancer needs no
 * such check: `onMove` reports it at once.
 */
const LOOK_MS = 500

/**
 * Runs `failover.hook`, one call at a time for each address. Each call names the newest active balancer,
 * so outdated changes are skipped.
 */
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
      const isAlone = status?.balancers.some(({ name, health }) => name === node && health === 'alone')
      const isDue = news.dueMs !== undefined && news.dueMs <= clock.nowMs()
      if (isDue && !(isAlone && news.isTold)) this.#call(ip, news)
      else if (status === undefined && news.isTold) this.#news.delete(ip)
    }
    this.#timer?.cancel()
    if (statuses.size + this.#news.size > 0) this.#timer = clock.after(LOOK_MS, () => this.#look())
  }

  /**
   * Schedules a new call of the hook if the active balancer or the command has changed.
   * @param status undefined if this balancer no longer shares the address
   */
  #update(ip: string, status: AddressStatus | undefined): void {
    const { clock, node } = this.#deps
    const command = this.#deps.command()
    const before = this.#news.get(ip)
    if (command === null) {
      this.#news.delete(ip)
      this.#failures.delete(ip)
      return
    }
    const names = status?.active ?? []
    const lastKnown = before?.active === node ? '' : before?.active
    const active = names.includes(node) ? node : (names[0] ?? lastKnown)
    if (active === undefined || (before?.active === active && before.command === command)) return
    this.#news.set(ip, { command, active, dueMs: clock.nowMs(), isTold: false, failures: 0 })
    // A call that says the opposite is harmful now, and would hold up the right one.
    const call = this.#calls.get(ip)
    if (call !== undefined && (call.news.active === node) !== (active === node)) call.kill()
  }

  #call(ip: string, news: News): Call {
    const { clock, node } = this.#deps
    const isActive = news.active === node
    const env = {
      MUSTER_ADDRESS: ip,
      MUSTER_ACTIVE: news.active,
      MUSTER_NODE: node,
      MUSTER_IS_ACTIVE: isActive ? 'yes' : 'no',
    }
    const abort = new AbortController()
    const ended = runHook({ command: news.command, env, signal: abort.signal }, clock).then(problem => {
      this.#calls.delete(ip)
      if (this.#news.get(ip) === news) this.#record(ip, news, problem)
      this.#look()
    })
    const call = { news, ended, kill: () => abort.abort() }
    this.#calls.set(ip, call)
    return call
  }

  #record(ip: string, news: News, detail: string | undefined): void {
    const { clock, log, node } = this.#deps
    const isActive = news.active === node
    if (detail === undefined) {
      if (!news.isTold) log.info({ ip, active: news.active }, 'failover.hook has run')
      news.isTold = true
      news.failures = 0
      news.dueMs = isActive ? clock.nowMs() + REPEAT_MS : undefined
      this.#failures.delete(ip)
      return
    }
    if (news.failures === 0)
      log.error({ ip, detail }, 'failover.hook has failed; visitors may not reach the active balancer')
    news.isTold = false
    news.dueMs = clock.nowMs() + backoffMs(RETRY, news.failures++)
    this.#failures.set(ip, { code: 'failover-hook-fails', ip, isActive, detail })
  }
}
