/** Measures how long a site takes no new connections. */
import { connect } from 'node:net'
import { sumOf, systemClock } from '../../src/base/tools/index.ts'

/** A request that needs longer belongs to the gap. Linux repeats a lost SYN only after a second. */
const RESPONSE_MS_MAX = 200

/** One request. It stands for the time since the request before it. */
interface Sample {
  readonly atMs: number
  readonly spanMs: number
  isGood?: boolean
}

/** Opens new connections at a fixed rate, whether earlier ones are answered or not. */
export class GapMeter implements Disposable {
  readonly #url: URL
  readonly #timer: NodeJS.Timeout
  #samples: Sample[] = []
  #lastAtMs = systemClock.nowMs()

  /** @param everyMs the pause between two connections, and so the precision */
  constructor(site: string, everyMs: number) {
    this.#url = new URL(site)
    this.#timer = setInterval(() => this.#ask(), everyMs)
  }

  /** Starts a new measurement. */
  reset(): void {
    this.#samples = []
  }

  /** The time since `reset` in which requests have failed or were late, ms. */
  gapMs(): number {
    return sumOf(
      this.#samples.filter(sample => sample.isGood === false),
      'spanMs',
    )
  }

  /** Tells whether a request that was sent after `sinceMs` has been answered, and no later one has failed. */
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
    // A response that waits for this process is read before the immediate.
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
