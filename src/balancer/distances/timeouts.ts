/**
 * Fits a pool's timeouts to the round trip to its farthest server. Short timeouts notice a dead host
 * quickly, so they only grow for the pools that need it. This file does no I/O.
 */

/** The connect timeouts to choose from. There are only a few, because each change reloads HAProxy. */
const CONNECT_STEPS_MS = [250, 500, 1_000, 2_000] as const
export const NEAR_CONNECT_MS = CONNECT_STEPS_MS[0]
/**
 * A timeout is raised to twice the round trip, but only lowered to three times the round trip, so that
 * jitter can't move it back and forth.
 */
const ROUND_TRIPS = { toRaise: 2, toLower: 3 }

function findStep(minMs: number): number {
  return CONNECT_STEPS_MS.find(step => step >= minMs) ?? Math.max(...CONNECT_STEPS_MS)
}

/** Returns the connect timeout for a round trip, given the timeout that is in use. */
export function chooseConnectMs(roundTripMs: number, currentMs: number = NEAR_CONNECT_MS): number {
  const neededMs = findStep(ROUND_TRIPS.toRaise * roundTripMs)
  return Math.max(neededMs, Math.min(currentMs, findStep(ROUND_TRIPS.toLower * roundTripMs)))
}

export interface PoolTimeouts {
  readonly timeouts: { readonly connect: number }
  readonly check: { readonly timeout: number }
}

/**
 * Returns a pool's settings with timeouts that suit `connectMs`. A health check takes two round trips,
 * one to connect and one for the request.
 * @param isFixed Returns true if the user has written that setting, which then stays as it is.
 */
export function fitTimeouts<Pool extends PoolTimeouts>(
  pool: Pool,
  connectMs: number,
  isFixed: (setting: string) => boolean,
): Pool {
  const { timeouts, check } = pool
  return {
    ...pool,
    timeouts: isFixed('timeouts.connect') ? timeouts : { ...timeouts, connect: connectMs },
    check: isFixed('check.timeout') ? check : { ...check, timeout: 2 * connectMs },
  }
}
