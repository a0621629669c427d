import type { RolloutOutcome, TrafficReport } from '../../cluster/api/index.ts'
import { sleep } from '../../base/tools/index.ts'
import { type DeployTarget, waitForRollout } from './client.ts'

const POLL_MS = 1_000
/**
 * A new version is bad only if at least `ERRORS_MIN` requests and `ERROR_SHARE_MIN` of all requests
 * fail.
 */
const ERRORS_MIN = 5
const ERROR_SHARE_MIN = 0.05
/**
 * A new version is bad only if its error rate is at least this many times the rate of the other servers.
 * Errors that all servers have are not the version's fault.
 */
const TIMES_OTHERS = 3
/**
 * The extra watch time for a version that fails most requests, but has had too few requests to judge.
 */
const DOUBT_MS = 60_000
const REPLACED =
  'the new instance was replaced during the watch, for example because of errors or a hang. To see why: muster history'

/**
 * Watches a new version. The version is bad if its instance crashes, is ejected or is replaced. It is
 * also bad if it answers with many more errors than the other servers.
 * @param before the outcome of the restart that has started the new version
 * @param signal ends the watch early
 * @returns the last outcome. `problem` is set if the version runs, but is bad
 */
export async function watchNewVersion(
  target: DeployTarget,
  before: RolloutOutcome,
  watchMs: number,
  signal: AbortSignal,
): Promise<{ readonly outcome: RolloutOutcome; readonly problem?: string | undefined }> {
  const { clock } = target
  let outcome = before
  let problem: string | undefined
  const watchedAtMs = clock.nowMs() + watchMs
  let untilMs = watchedAtMs
  while (problem === undefined && outcome.state === 'done' && clock.nowMs() < untilMs) {
    await sleep(clock, Math.min(POLL_MS, untilMs - clock.nowMs()), signal).catch(() => undefined)
    const next = await waitForRollout(target, signal)
    if (signal.aborted) break // `next` says `running`, but the restart is complete
    outcome = next
    // An ejected instance can be replaced between two looks. Its successor's counts begin at 0.
    if (outcome.state === 'done' && outcome.instance !== before.instance)
      return { outcome, problem: REPLACED }
    if (before.traffic === undefined || outcome.traffic === undefined) continue
    problem = errorProblem(before.traffic, outcome.traffic)
    untilMs = watchedAtMs + (isInDoubt(before.traffic, outcome.traffic) ? DOUBT_MS : 0)
  }
  return { outcome, problem }
}

/** Returns a sentence if the new version answers many more errors than the other servers. */
export function errorProblem(before: TrafficReport, after: TrafficReport): string | undefined {
  const traffic = trafficBetween(before, after)
  const { requests, errors5xx, otherRequests, otherErrors5xx } = traffic
  if (errors5xx < ERRORS_MIN || !failsMoreThanOthers(traffic, ERROR_SHARE_MIN)) return undefined
  return `${errors5xx} of ${requests} requests were answered with an error (5xx); on the other servers ${otherErrors5xx} of ${otherRequests}`
}

function isInDoubt(before: TrafficReport, after: TrafficReport): boolean {
  return failsMoreThanOthers(trafficBetween(before, after), 0.5)
}

function failsMoreThanOthers(traffic: TrafficReport, shareMin: number): boolean {
  const { requests, errors5xx, otherRequests, otherErrors5xx } = traffic
  const otherShare = otherRequests > 0 ? otherErrors5xx / otherRequests : 0
  return errors5xx > 0 && errors5xx / requests >= Math.max(shareMin, TIMES_OTHERS * otherShare)
}

function trafficBetween(before: TrafficReport, after: TrafficReport): TrafficReport {
  // After a reload, HAProxy counts from 0.
  if (after.requests < before.requests || after.otherRequests < before.otherRequests) return after
  return {
    requests: after.requests - before.requests,
    errors5xx: after.errors5xx - before.errors5xx,
    otherRequests: after.otherRequests - before.otherRequests,
    otherErrors5xx: after.otherErrors5xx - before.otherErrors5xx,
  }
}
