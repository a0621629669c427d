// A reporter for Vitest that prints one line for each file that was slow or has failed, also without a terminal. At the
// end it prints the failures and the counts. Vitest's own reporters print either a line for each slow test, or nothing.
import { relative } from 'node:path'
import { MinimalReporter } from 'vitest/node'

/** A quicker file gets a line only if nothing else was printed for `SILENCE_MS_MAX`. */
const SLOW_FILE_MS = 5_000
const SILENCE_MS_MAX = 15_000

export default class ProgressReporter extends MinimalReporter {
  #total = 0
  #done = 0
  #startedAtMs = performance.now()
  #printedAtMs = performance.now()

  onTestRunStart(files) {
    this.#total = files.length
    this.log(`running ${files.length} test files`)
    return super.onTestRunStart(files)
  }

  onTestModuleEnd(file) {
    super.onTestModuleEnd(file)
    this.#done++
    const [nowMs, tookMs] = [performance.now(), file.diagnostic().duration]
    if (file.ok() && tookMs < SLOW_FILE_MS && nowMs - this.#printedAtMs < SILENCE_MS_MAX) return
    this.#printedAtMs = nowMs
    const clock = new Date(nowMs - this.#startedAtMs).toISOString().slice(11, 19)
    const result = `${file.ok() ? 'passed' : 'FAILED'} in ${Math.round(tookMs / 1_000)} s`
    this.log(`${clock} [${this.#done}/${this.#total}] ${relative('.', file.moduleId)} ${result}`)
  }
}
