/** A service that writes as many numbered lines as a test allows, even while its agent is down. */
import { renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { linesOf, type Tier } from '../harness/tier.ts'
import { until } from '../harness/wait.ts'

const PROGRAM = `
const fs = require('node:fs')
const [name, file, linesPerTick] = process.argv.slice(1)
let written = 0
setInterval(() => {
  const last = Math.min(Number(fs.readFileSync(file, 'utf8')), written + Number(linesPerTick))
  if (written === last) return
  while (written < last) fs.writeSync(1, name + ' line ' + ++written + '\\n')
  fs.appendFileSync(file + '.written', written + '\\n')
}, 20)`

/** Controls a service that writes `NAME line 1`, `NAME line 2` and so on. */
export class LineWriter {
  readonly name: string
  readonly command: readonly string[]
  readonly #file: string
  #allowed = 0

  /** @param linesPerSecond Must be at least 50. */
  constructor(tier: Tier, name: string, linesPerSecond: number) {
    this.name = name
    this.#file = join(tier.directory, `${name}.allowed`)
    this.command = [process.execPath, '-e', PROGRAM, name, this.#file, String(linesPerSecond / 50)]
    this.allow(0)
  }

  /** All the lines that the service has been allowed to write so far. */
  get lines(): string[] {
    return Array.from({ length: this.#allowed }, (_, i) => `${this.name} line ${i + 1}`)
  }

  /** Lets the service write `count` more lines. */
  allow(count: number): void {
    this.#allowed += count
    writeFileSync(`${this.#file}.new`, String(this.#allowed))
    renameSync(`${this.#file}.new`, this.#file)
  }

  /** Like `allow`, but also waits until the lines are in the log. */
  async write(count: number): Promise<void> {
    this.allow(count)
    await until(() => Number(linesOf(`${this.#file}.written`).at(-1)) === this.#allowed)
  }
}
