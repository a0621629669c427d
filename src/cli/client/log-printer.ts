import { printableLine, systemClock, type Timer } from '../../base/tools/index.ts'
import { formatTime } from '../options/history-time.ts'
import type { HostLine } from './log-source.ts'
import { print } from '../output/output.ts'

/** Prints the log lines of several hosts in timestamp order, even though some lines arrive late. */
export class LogPrinter {
  readonly #formatLine: (line: HostLine) => string
  readonly #holdMs: number
  #held: { readonly line: HostLine; readonly dueMs: number }[] = []
  #timer: Timer | undefined

  /**
   * Creates a printer.
   * @param holdMs how long to buffer each line, in case earlier lines arrive from other hosts
   */
  constructor(formatLine: (line: HostLine) => string, holdMs: number) {
    this.#formatLine = formatLine
    this.#holdMs = holdMs
  }

  print(lines: readonly HostLine[]): void {
    if (lines.length > 0) print(lines.map(this.#formatLine).join('\n'))
  }

  /**
   * Buffers new lines for `holdMs` before printing them, so that earlier lines from other hosts can
   * still be printed first.
   */
  add(lines: readonly HostLine[]): void {
    if (this.#holdMs === 0) return this.print(lines)
    const dueMs = systemClock.nowMs() + this.#holdMs
    for (const line of lines) this.#held.push({ line, dueMs })
    if (lines.length > 0) this.#timer ??= systemClock.after(this.#holdMs, () => this.#printDueLines())
  }

  /** Prints all the lines that are still buffered. */
  flush(): void {
    this.#timer?.cancel()
    this.#printUntil('9') // sorts after every ISO timestamp
  }

  /** Prints the lines that have waited for `holdMs`, and all held lines with an earlier timestamp. */
  #printDueLines(): void {
    const nowMs = systemClock.nowMs()
    const due = this.#held.filter(({ dueMs }) => dueMs <= nowMs)
    this.#printUntil(due.reduce((latest, { line }) => (line.at > latest ? line.at : latest), ''))
    const [next] = this.#held
    this.#timer = next && systemClock.after(next.dueMs - nowMs, () => this.#printDueLines())
  }

  #printUntil(latest: string): void {
    const lines = this.#held.map(({ line }) => line).filter(({ at }) => at <= latest)
    this.#held = this.#held.filter(({ line }) => line.at > latest)
    this.print(lines.sort((a, b) => (a.at < b.at ? -1 : Number(a.at > b.at))))
  }
}

/** Matches the ANSI color escape sequences that many programs print. */
const COLOR_CODES = /\p{Cc}\[[\d;]*m/gu

/** Returns a function that formats lines such as `12:03:07.123  web-1  web  GET / 200`. */
export function createLineFormatter(
  columns: readonly ('node' | 'service')[],
): (line: HostLine) => string {
  const widths = { node: 0, service: 0 }
  return line => {
    const cells = columns.map(column => {
      const text = line[column] ?? ''
      widths[column] = Math.max(widths[column], text.length)
      return text.padEnd(widths[column])
    })
    const time = formatTime(Date.parse(line.at), systemClock.wallMs())
    return printableLine([time, ...cells, line.line.replaceAll(COLOR_CODES, '')].join('  '))
  }
}
