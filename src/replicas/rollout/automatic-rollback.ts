import type { RolloutReport } from '../../cluster/api/index.ts'
import { type Clock, sleep } from '../../base/tools/index.ts'

interface RollbackDeps {
  readonly clock: Clock
  /**
   * Returns the progress of a service's rollout.
   * @throws `NotFoundError` if the service doesn't exist.
   */
  readonly rolloutOf: (service: string) => Promise<RolloutReport>
  /** True while an instance with the old settings still exists. */
  readonly hasOutdated: () => boolean
  /** Activates the previous configuration again. Never rejects. */
  readonly undo: (reason: string) => Promise<void>
}

const POLL_MS = 500
/**
 * The rollout stages in which the new instances already work. In these stages, the rollout only waits
 * for load balancers or other hosts, which can take indefinitely long.
 */
const WAITS_FOR_OTHERS = ['rollout-entering', 'rollout-placing']

/**
 * Watches a configuration change that replaces working services. If a new instance fails, the whole
 * change is rolled back.
 */
export class AutomaticRollback {
  /** The new and the changed services. */
  readonly services: readonly string[]
  readonly #deps: RollbackDeps
  #isWatching = true
  #failure: Promise<RolloutReport> | undefined

  constructor(services: readonly string[], deps: RollbackDeps) {
    this.services = services
    this.#deps = deps
    void this.#watchRollouts()
  }

  get isWatching(): boolean {
    return this.#isWatching
  }

  /** Stops watching. No rollback starts after this call. */
  stopWatching(): void {
    this.#isWatching = false
  }

  /**
   * Returns the progress of a service's rollout. A failure is reported only after the rollback has
   * finished. Later calls still report that failure, although the old version works again.
   */
  async reportRollout(service: string): Promise<RolloutReport> {
    const report = await (this.#failure ?? this.#deps.rolloutOf(service))
    if (this.#isWatching && hasFailed(report)) this.#failure = this.#undo(report)
    const failure = await this.#failure
    if (failure === undefined) return report
    const cause =
      failure.service === service ? failure.sentence : `${failure.service} failed: ${failure.sentence}`
    return { ...failure, service, sentence: `${cause}. The previous configuration is active again` }
  }

  async #undo(report: RolloutReport): Promise<RolloutReport> {
    this.stopWatching()
    await this.#deps.undo(`${report.service} failed with the new configuration: ${report.sentence}`)
    return report
  }

  async #watchRollouts(): Promise<void> {
    while (this.#isWatching) {
      await sleep(this.#deps.clock, POLL_MS)
      if (!this.#isWatching) return
      // Ignore errors, because the supervisor no longer knows any service once the agent has stopped.
      const reports = this.services.map(service => this.reportRollout(service).catch(() => undefined))
      const isSettled = (report: RolloutReport | undefined) =>
        report?.state !== 'running' || WAITS_FOR_OTHERS.includes(report.why.code)
      if ((await Promise.all(reports)).every(isSettled) && !this.#deps.hasOutdated())
        this.stopWatching()
    }
  }
}

/**
 * Returns true if the rollout failed because of this host's configuration. A pool that doesn't exist on
 * the load balancers yet doesn't count as a failure.
 */
function hasFailed({ state, why }: RolloutReport): boolean {
  return state === 'failed' && why.code !== 'rollout-no-pool'
}
