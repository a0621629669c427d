import { backoffMs } from '../../base/tools/index.ts'
import type { Pass } from './pass.ts'
import type { OwnService, Replica } from './placement-input.ts'

/**
 * The backoff after failed starts. The host avoids starting replicas for 20, 40, 80 and then 160
 * seconds.
 */
const START_BACKOFF = { minMs: 20_000, maxMs: 160_000 }
/**
 * After its backoff (`START_BACKOFF`) ends, a host remains the last choice for new replicas for this long.
 * Otherwise, replicas would move back to the host immediately.
 */
const PROBATION_MS = 300_000
/** Once a replica has served for this long, the host is considered able to start replicas again. */
const STABLE_AFTER_MS = 10_000

interface History {
  isServing: boolean
  /** The time at which `isServing` last changed. */
  sinceMs: number
  /**
   * True if the replica failed. The flag stays set while the supervisor restarts the replica, until the
   * replica has served for `STABLE_AFTER_MS`.
   */
  hasFailed: boolean
}

/**
 * The names of this host's replicas, grouped by state. Each list is sorted in the order in which the
 * replicas should be stopped.
 */
export interface SortedReplicas {
  readonly serving: readonly string[]
  readonly starting: readonly string[]
  readonly failed: readonly string[]
  /** True if starts failed recently. The host then only starts a replica if no other host can. */
  readonly isBarred: boolean
  readonly isOnProbation: boolean
}

/** Tracks this host's replicas of one service, and remembers failed starts. */
export class OwnReplicas {
  #histories = new Map<string, History>()
  #backoff: { fromMs: number; forMs: number; count: number } | undefined
  #deploy: number | undefined
  #isDeploying = false

  classifyReplicas(service: OwnService, pass: Pass): SortedReplicas {
    const hasDeployFinished = this.#isDeploying && service.isDeploying !== true
    // Earlier failures don't count against a new release.
    if (hasDeployFinished || service.deploy !== this.#deploy) this.#backoff = undefined
    this.#deploy = service.deploy
    this.#isDeploying = service.isDeploying === true
    const replicas = service.replicas.filter(replica => replica.state !== 'stopping')
    this.#histories = new Map(
      replicas.map(replica => [replica.name, this.#updateHistory(replica, service, pass)]),
    )
    const sorted = [...this.#histories].sort(
      ([nameA, a], [nameB, b]) =>
        Number(b.hasFailed) - Number(a.hasFailed) ||
        nameB.length - nameA.length ||
        (nameA < nameB ? 1 : -1),
    )
    const namesOf = (matches: (history: History) => boolean) =>
      sorted.filter(([, history]) => matches(history)).map(([name]) => name)
    const failed = namesOf(({ isServing, hasFailed }) => !isServing && hasFailed)
    const barEndMs =
      this.#backoff === undefined ? -Infinity : this.#backoff.fromMs + this.#backoff.forMs
    if (failed.length === 0 && pass.hasReached(barEndMs + PROBATION_MS)) this.#backoff = undefined
    const isBarred = sorted.some(([, history]) => history.hasFailed) || !pass.hasReached(barEndMs)
    return {
      serving: namesOf(({ isServing }) => isServing),
      starting: namesOf(({ isServing, hasFailed }) => !isServing && !hasFailed),
      failed,
      isBarred,
      isOnProbation: isBarred || this.#backoff !== undefined,
    }
  }

  #updateHistory({ name, state }: Replica, { startMsMax }: OwnService, pass: Pass): History {
    const isServing = state === 'serving'
    const history = this.#histories.get(name) ?? { isServing, sinceMs: pass.nowMs, hasFailed: false }
    if (history.isServing !== isServing) Object.assign(history, { isServing, sinceMs: pass.nowMs })
    if (isServing) {
      const isOnTrial = history.hasFailed || history.sinceMs > (this.#backoff?.fromMs ?? Infinity)
      if (isOnTrial && pass.hasReached(history.sinceMs + STABLE_AFTER_MS)) {
        history.hasFailed = false
        this.#backoff = undefined
      }
    } else if (
      !history.hasFailed &&
      (state === 'failed' || pass.hasReached(history.sinceMs + startMsMax))
    ) {
      history.hasFailed = true
      this.#startBackoff(pass.nowMs)
    }
    return history
  }

  /**
   * Starts a backoff period, during which this host avoids starting replicas. Each period is longer
   * than the last. A failure during the backoff doesn't extend it.
   */
  #startBackoff(nowMs: number): void {
    const bar = this.#backoff
    if (bar !== undefined && nowMs < bar.fromMs + bar.forMs) return
    const earlierBars = bar?.count ?? 0
    this.#backoff = {
      fromMs: nowMs,
      forMs: backoffMs(START_BACKOFF, earlierBars),
      count: earlierBars + 1,
    }
  }
}
