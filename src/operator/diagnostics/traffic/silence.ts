import type { RequestAlert } from '../alerts/request-alert.ts'

/**
 * A site counts as busy if it averages `rateMin` requests a second over `seconds`, and has requests in
 * at least `activeSecondsMin` of these seconds.
 */
const BUSY = { rateMin: 10, seconds: 60, activeSecondsMin: 55 }
/**
 * Traffic counts as real visitors if it has lasted `msMin`, and came from at least `addressesMin`
 * addresses in a minute. A load test or a scanner does not meet both limits.
 */
const VISITORS = { msMin: 15 * 60_000, addressesMin: 10 }
const SILENT_SECONDS = 5
/** The time after which a silence counts as the site's normal state. */
const SILENCE_MS_MAX = 3_600_000

/** Traffic that has stopped suddenly. `rate` is the number of requests a second before the stop. */
export interface EndedTraffic {
  readonly atMs: number
  readonly rate: number
  readonly addresses: number
}

/**
 * Detects that a busy site suddenly gets no requests. Raises an alert only if the traffic came from real
 * visitors.
 */
export class Silence {
  /**
   * The traffic of each recent second: one minute, plus the seconds that are needed to detect a silence.
   */
  #seconds: readonly { readonly rate: number; readonly addresses: number }[] = []
  #busySinceMs: number | undefined
  #silence: (EndedTraffic & { readonly wereVisitors: boolean }) | undefined
  #news: EndedTraffic | undefined

  /**
   * True if a busy site has had no request for two seconds. The traffic may have moved to another
   * balancer.
   */
  get isBeginning(): boolean {
    return this.#rateBefore(2) !== undefined
  }

  /** Call this each second. @param otherRate requests a second on other balancers */
  add(atMs: number, rate: number, addresses: number, otherRate: number): void {
    this.#seconds = [...this.#seconds, { rate, addresses }].slice(-BUSY.seconds - SILENT_SECONDS)
    const rateBefore = this.#rateBefore(SILENT_SECONDS)
    if (rateBefore !== undefined && otherRate === 0 && this.#silence === undefined) {
      const most = Math.max(...this.#seconds.map(second => second.addresses))
      const hasLasted = atMs - (this.#busySinceMs ?? atMs) >= VISITORS.msMin
      const wereVisitors = hasLasted && most >= VISITORS.addressesMin
      this.#silence = { atMs, rate: rateBefore, addresses: most, wereVisitors }
      if (!wereVisitors) this.#news = this.#silence
    }
    const active = this.#seconds.slice(-BUSY.seconds).filter(second => second.rate > 0).length
    this.#busySinceMs =
      active > BUSY.seconds / 2 ? (this.#busySinceMs ?? atMs - active * 1_000) : undefined
    // A single request of a scanner does not end a silence.
    const recent = this.#seconds.slice(-2 * SILENT_SECONDS).filter(second => second.rate > 0).length
    const isBack = otherRate > 0 || (rate > 0 && recent >= 3)
    if (isBack || atMs - (this.#silence?.atMs ?? atMs) >= SILENCE_MS_MAX) this.#silence = undefined
  }

  alerts(): RequestAlert[] {
    return this.#silence?.wereVisitors ? [{ code: 'no-requests', rate: this.#silence.rate }] : []
  }

  /** Returns the last sudden stop of traffic that has raised no alert. Returns each stop only once. */
  takeNews(): EndedTraffic | undefined {
    const news = this.#news
    this.#news = undefined
    return news
  }

  /**
   * If the last `seconds` had no request, and the minute before them was busy, returns that minute's
   * mean rate.
   */
  #rateBefore(seconds: number): number | undefined {
    const rates = this.#seconds.map(({ rate }) => rate)
    const before = rates.slice(-BUSY.seconds - seconds, -seconds)
    const rate = Math.round(before.reduce((sum, requests) => sum + requests, 0) / BUSY.seconds)
    const wasBusy = rate >= BUSY.rateMin && before.filter(Boolean).length >= BUSY.activeSecondsMin
    return wasBusy && !rates.slice(-seconds).some(Boolean) ? rate : undefined
  }
}
