/**
 * Reports a deploy's progress to the load balancers, where operators can see the deploy and stop it.
 */
import { setMaxListeners } from 'node:events'
import { type Clock, joinNames, type Log, messageOf, sleep } from '../../base/tools/index.ts'
import type { DeployHosts } from './hosts.ts'
import type { DeployState } from './record.ts'
import type { DeployProgress, ReportedDeploys } from './reported-deploys.ts'

interface ProgressDeps {
  readonly node: string
  readonly hosts: Pick<DeployHosts, 'ask'>
  readonly log: Log
  readonly clock: Clock
  /**
   * This agent's own list of deploys, which receives the progress directly. That way, the local event
   * log records the deploy, and an operator can stop it even without a load balancer.
   */
  readonly reported: ReportedDeploys
}

const REPORT_EVERY_MS = 1_000
/**
 * How long to wait for a load balancer's response. After a timeout, the deploy no longer waits for that
 * load balancer until it responds again.
 */
const SEND_TIMEOUT_MS = 500
const NAMES_MAX = 3
const PROBLEM_CHARACTERS_MAX = 200

/**
 * Reports the progress of one deploy every second. A dead or frozen load balancer doesn't cause the
 * deploy to fail.
 */
export class ProgressReporter implements Disposable {
  /** The user who stopped the deploy, if any. */
  stoppedBy: string | undefined
  readonly #deps: ProgressDeps
  /** The nodes that receive the reports: this node and the load balancers. */
  readonly #nodes: readonly string[]
  readonly #late = new Set<string>()
  readonly #ended = new AbortController()
  #progress: DeployProgress | undefined

  constructor(balancers: readonly string[], deps: ProgressDeps) {
    this.#deps = deps
    setMaxListeners(0, this.#ended.signal) // Each load balancer adds listeners for its requests and its pauses.
    this.#nodes = [...new Set([deps.node, ...balancers])]
    for (const node of this.#nodes) void this.#sendPeriodically(node)
  }

  /**
   * Sends the progress now, and repeats it each second until the next call. When the promise resolves,
   * `stoppedBy` is up to date.
   */
  async report(progress: DeployProgress): Promise<void> {
    this.#progress = progress
    await Promise.all(
      this.#nodes.map(async node => {
        const isLate = this.#late.has(node)
        this.#late.add(node)
        const sending = this.#sendProgress(node)
        if (!isLate) await Promise.race([sending, this.#pause(SEND_TIMEOUT_MS)])
      }),
    )
  }

  [Symbol.dispose](): void {
    this.#ended.abort()
  }

  async #sendPeriodically(node: string): Promise<void> {
    while (!this.#ended.signal.aborted) {
      await this.#sendProgress(node)
      await this.#pause(REPORT_EVERY_MS)
    }
  }

  async #sendProgress(node: string): Promise<void> {
    if (this.#progress === undefined) return
    const { hosts, log, reported } = this.#deps
    const progress = { ...this.#progress, stoppedBy: this.stoppedBy }
    try {
      const { signal } = this.#ended
      const { stoppedBy } =
        node === this.#deps.node
          ? reported.handleProgressReport(progress)
          : await hosts.ask(node, 'POST /internal/deploy-progress', progress, { signal })
      this.stoppedBy ??= stoppedBy
      this.#late.delete(node)
    } catch (failure) {
      log.debug(
        { node, reason: messageOf(failure) },
        "cannot report the deploy's progress to a load balancer; the deploy continues",
      )
    }
  }

  #pause(ms: number): Promise<void> {
    return sleep(this.#deps.clock, ms, this.#ended.signal).catch(() => undefined)
  }
}

/**
 * Summarizes a deploy for the load balancers and the event log.
 * @param next The hosts that are about to start switching.
 */
export function summarizeProgress(state: DeployState, next: readonly string[] = []): DeployProgress {
  const { id, service, number, user, hosts, unchanged, preDeploy, preDeployHost, end } = state
  const running = [...hosts.filter(host => host.state === 'running').map(({ node }) => node), ...next]
  const names = running.length > NAMES_MAX ? `${running.length} hosts` : joinNames(running)
  const failed = hosts.find(host => host.state === 'failed' || host.state === 'stuck')
  const isMigrating = preDeploy !== undefined && preDeploy !== 'done'
  const problem = [state.error?.message ?? failed?.node, failed?.sentence].filter(Boolean).join(': ')
  return {
    id,
    service,
    number,
    user,
    done: hosts.filter(host => host.state === 'done').length,
    total: hosts.length + unchanged.length,
    now: isMigrating ? `the migration on ${preDeployHost}` : running.length === 0 ? '' : names,
    problem: problem.slice(0, PROBLEM_CHARACTERS_MAX) || undefined,
    end,
  }
}
