/**
 * The VRRP priorities. The active load balancer has a higher priority than all standbys, so keepalived
 * moves a virtual IP only if that load balancer stops advertising or gives the virtual IP up. In a
 * planned move, the successor raises its priority above that of the active load balancer.
 */
import type { Health } from './health.ts'
import type { BalancerState } from './report.ts'

/**
 * The priority at which keepalived releases the virtual IP immediately and stops taking part in VRRP.
 */
export const FAULT = 0
export const LISTENING = 1
export const ACTIVE = 200
/** A priority that beats a load balancer that took over during a network partition. */
export const PARTITION_WINNER = 220
/**
 * The highest priority that Muster uses. 255 is reserved for the owner of an address (RFC 5798, 5.2.4).
 */
const PRIORITY_MAX = 254

const STANDBY_PRIORITIES: Readonly<Record<Health, number>> = {
  ready: 190,
  alone: 100,
  'some-pools-empty': 80,
  'all-pools-empty': 60,
  unresponsive: 40,
  unreachable: 30,
  drained: 20,
  leaving: 20,
  down: FAULT,
}
/**
 * The difference in priority between one standby and the next. In VRRP, a standby delays its takeover
 * by (256 − priority) / 256 intervals, so this difference keeps two standbys from taking over at the
 * same time.
 */
const STEP = 40
/**
 * The bonus that `computeYieldingPriority` gives the active load balancer, so that a standby with the same
 * health doesn't take over the virtual IP.
 */
const ACTIVE_BONUS = 10

/**
 * Returns the VRRP priority of a standby, based on its health and its rank.
 * @param position the number of standbys that should take over before this one
 */
export function computeStandbyPriority({ health, livePools }: BalancerState, position: number): number {
  // Cap the priority of a standby that has no live servers. `health` doesn't always show this problem:
  // empty pools only lower it if another load balancer reports live servers in more pools, and the
  // standby may be unable to reach the other load balancers.
  const limit = livePools > 0 ? ACTIVE : STANDBY_PRIORITIES['all-pools-empty']
  return Math.max(LISTENING + 1, Math.min(STANDBY_PRIORITIES[health], limit) - STEP * position)
}

/**
 * Returns the lowered priority for an active load balancer that is unhealthy, but cannot reach another
 * agent to plan a move. A healthier standby then takes over through VRRP.
 */
export function computeYieldingPriority(health: Health): number {
  return STANDBY_PRIORITIES[health] + ACTIVE_BONUS
}

/** Returns a priority that beats another active load balancer with the given priority. */
export function computePriorityAbove(priority: number): number {
  return Math.min(PRIORITY_MAX, Math.max(ACTIVE, priority) + 1)
}
