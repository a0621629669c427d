import type { RolloutOutcome, TrafficReport } from '../api/index.ts'
import { sleep } from '../base/index.ts'
import { type Target, waitForRollout } from './client.ts'

const POLL_MS = 1_000
/** A new version is bad if at least this many requests fail, and this share of them. */
const ERRORS_MIN = 5
const ERROR_SHARE_MIN = 0.05
/** Errors that the other servers have as well are not the new version's fault. */
const TIMES_OTHERS = 3

/**
 * Watches a new version: it must not crash, or answer many more errors than the other servers.
 * @param before the outcome of its restart
 * @param signal ends the watch early
 * @returns the last outcome, and a sentence if there were too many errors
 */
export async function watchNewVersion(
  target: Target,
  before: RolloutOutcome,
  watchMs: number,
  signal: AbortSignal,
): Promise<{ readonly outcome: RolloutOutcome; readonly problem?: string | undefined }> {
  const { clock } = target
  let outcome = before
  let problem: string | undefined
  const untilMs = clock.nowMs() + watchMs
  while (problem === undefined && outcome.state === 'done' && clock.nowMs() < untilMs) {
    await sleep(clock, Math.min(POLL_MS, untilMs - clock.nowMs()), signal).catch(() => undefined)
    const next = await waitForRollout(target, signal)
    if (signal.aborted) break // `next` says `running`, but the restart is complete
    outcome = next
    problem = before.traffic && outcome.traffic && errorProblem(before.traffic, outcome.traffic)
  }
  return { outcome, problem }
}

/** Returns a sentence if the new version answers many more errors than the other servers. */
export function errorProblem(before: TrafficReport, after: TrafficReport): string | undefined {
  // After a reload, HAProxy counts from 0.
  const isReloaded = after.requests < before.requests || after.otherRequests < before.otherRequests
  const since = (count: keyof TrafficReport) => after[count] - (isReloaded ? 0 : before[count])
  const [requests, errors] = [since('requests'), since('errors5xx')]
  const [otherRequests, otherErrors] = [since('otherRequests'), since('otherErrors5xx')]
  const otherShare = otherRequests > 0 ? otherErrors / otherRequests : 0
  const shareMin = Math.max(ERROR_SHARE_MIN, TIMES_OTHERS * otherShare)
  if (errors < ERRORS_MIN || errors / requests < shareMin) return undefined
  return `${errors} of ${requests} requests were answered with an error (5xx); on the other servers ${otherErrors} of ${otherRequests}`
}
