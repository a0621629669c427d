// A reporter for Vitest that shows the progress in plain lines, also without a terminal: one for each file that was slow or has
// failed. Vitest's own reporters print either a line for each slow test, or nothing until the end.
import { relative } from 'node:path'
import { MinimalReporter } from 'vitest/node'

const SLOW_FILE_MS = 5_000
/** After this time without a line, the next test that ends prints the count. */
const SILENCE_MS_MAX = 15_000

export default class ProgressReporter extends MinimalReporter {
  #total = 0
  #done = 0
  #tests = 0
  #startedAtMs = performance.now()
  #printedAtMs = performance.now()

  onTestRunStart(files) {
    this.#total = files.length
    this.log(`running ${files.length} test files`)
    return super.onTestRunStart(files)
  }

  onTestCaseResult(test) {
    super.onTestCaseResult(test)
    // Vitest reports failures only at the end. If somebody stops the run, they are lost.
    const { state, errors } = test.result()
    if (state !== 'skipped') this.#tests++
    if (state === 'failed') this.#print(`FAILED: ${test.fullName}\n${errors[0]?.stack ?? ''}`)
    if (performance.now() - this.#printedAtMs > SILENCE_MS_MAX)
      this.#print(`${this.#tests} tests so far`)
  }

  onTestModuleEnd(file) {
    super.onTestModuleEnd(file)
    this.#done++
    const tookMs = file.diagnostic().duration
    if (file.ok() && tookMs < SLOW_FILE_MS) return
    const result = `${file.ok() ? 'passed' : 'FAILED'} in ${Math.round(tookMs / 1_000)} s`
    this.#print(`${relative('.', file.moduleId)} ${result}`)
  }

  /** Vitest would count the tests of other suites as skipped. scripts/test.mjs prints the counts. */
  reportTestSummary() {}

  #print(text) {
    this.#printedAtMs = performance.now()
    const clock = new Date(this.#printedAtMs - this.#startedAtMs).toISOString().slice(11, 19)
    this.log(`${clock} [${this.#done}/${this.#total} files] ${text}`)
  }
}
