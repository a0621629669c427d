/** Measures how long a site fails to serve new connections. */
import { connect } from 'node:net'
import { sumOf, systemClock } from '../../src/base/tools/index.ts'

/**
 * A request that takes longer than this counts as part of the gap. Linux waits a whole second before it
 * retransmits a lost SYN.
 */
const RESPONSE_MS_MAX = 200

/** One request. Its result applies to the whole interval since the previous request. */
interface Sample {
  readonly atMs: number
  readonly spanMs: number
  isGood?: boolean
}

/** Opens new connections at a fixed rate, whether or not earlier ones got a response. */
export class GapMeter implements Disposable {
  readonly #url: URL
  readonly #timer: NodeJS.Timeout
  #samples: Sample[] = []
  #lastAtMs = systemClock.nowMs()

  /**
   * @param everyMs The interval between connections, which is also the precision of the measurement.
   */
  constructor(site: string, everyMs: number) {
    this.#url = new URL(site)
    this.#timer = setInterval(() => this.#ask(), everyMs)
  }

  /** Starts a new measurement. */
  reset(): void {
    this.#samples = []
  }

  /**
   * Returns the total time since `reset` during which requests failed or were late, in milliseconds.
   */
  gapMs(): number {
    return sumOf(
      this.#samples.filter(sample => sample.isGood === false),
      'spanMs',
    )
  }

  /**
   * Returns true if the latest request with a result succeeded, and was sent more than
   * `RESPONSE_MS_MAX` after `sinceMs`.
   */
  isAnswering(sinceMs: number): boolean {
    const last = this.#samples.findLast(sample => sample.isGood !== undefined)
    return last?.isGood === true && last.atMs - RESPONSE_MS_MAX > sinceMs
  }

  [Symbol.dispose](): void {
    clearInterval(this.#timer)
  }

  #ask(): void {
    const atMs = systemClock.nowMs()
    const sample: Sample = { atMs, spanMs: atMs - this.#lastAtMs }
    this.#lastAtMs = atMs
    this.#samples.push(sample)
    const socket = connect(Number(this.#url.port), this.#url.hostname)
    // `setImmediate` lets the event loop first read a response that has already arrived.
    const timer = setTimeout(() => setImmediate(() => socket.destroy()), RESPONSE_MS_MAX)
    socket.write('GET / HTTP/1.1\r\nhost: site\r\nconnection: close\r\n\r\n')
    socket.on(
      'data',
      (head: Buffer) => (sample.isGood ??= head.toString('latin1').startsWith('HTTP/1.1 200')),
    )
    socket.on('error', () => {})
    socket.on('close', () => {
      clearTimeout(timer)
      sample.isGood ??= false
    })
  }
}
