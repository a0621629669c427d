// A Vitest reporter that shows progress as plain lines, even without a terminal. It prints a line for
// each test file that was slow or failed. Vitest's built-in reporters either print a line for each slow
// test, or print nothing until the end.
import { relative } from 'node:path'
import { MinimalReporter } from 'vitest/node'

const SLOW_FILE_MS = 5_000
/**
 * If nothing was printed for this long, the number of finished tests is printed when the next test
 * finishes.
 */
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
    // Print failures immediately. Vitest only reports them at the end, so they would be lost if the run
    // is interrupted.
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

  /**
   * Omits Vitest's summary, which would count the tests of other suites as skipped. scripts/test.mjs
   * prints the counts instead.
   */
  reportTestSummary() {}

  #print(text) {
    this.#printedAtMs = performance.now()
    const clock = new Date(this.#printedAtMs - this.#startedAtMs).toISOString().slice(11, 19)
    this.log(`${clock} [${this.#done}/${this.#total} files] ${text}`)
  }
}
