/** The numbers of deploys. A number is near the seconds of the wall clock, and above all earlier ones. */
import type { Share } from './world.ts'

/** A number that is further ahead of the clock is forged, and nothing could follow it. */
const AHEAD_SECONDS_MAX = 7 * 86_400

export function isBelievableDeploy(deploy: number, wallMs: number): boolean {
  return deploy <= wallMs / 1_000 + AHEAD_SECONDS_MAX
}

/** Returns the highest of these numbers that is not forged. 0: none. */
export function highestDeploy(deploys: readonly number[], wallMs: number): number {
  return Math.max(0, ...deploys.filter(deploy => isBelievableDeploy(deploy, wallMs)))
}

/**
 * True if a host has missed the last complete deploy, also if it does not know that yet.
 * Undefined if its agent has just started, and has not told its numbers.
 */
export function hasMissedDeploy(share: Share, complete: number): boolean | undefined {
  const own = Math.max(share.deploy, share.took)
  return own === 0 ? undefined : share.isOutdated || own < complete
}
