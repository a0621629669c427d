/**
 * The priorities in VRRP. The active balancer is above all backups, so keepalived moves an address only if that
 * balancer is silent or gives up. In a planned move, the successor raises its priority above the active one.
 */
import type { Health } from './health.ts'
import type { Standing } from './report.ts'

/** With this priority, keepalived gives the address up at once, and takes no part in VRRP. */
export const FAULT = 0
export const LISTENING = 1
export const ACTIVE = 200
/** Wins against a balancer that has taken over behind a cut. */
export const LAST_WORD = 220
/**
 * The highest priority that Muster uses. 255 is reserved for the owner of an address (RFC 5798, 5.2.4).
 */
const PRIORITY_MAX = 254

const BACKUP: Readonly<Record<Health, number>> = {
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
 * The difference in priority between one backup and the next. In VRRP, a backup delays its takeover by
 * (256 − priority) / 256 intervals. So with this difference, two backups do not take over at once.
 */
const STEP = 40
/**
 * The bonus that `yieldingPriority` adds for the active balancer, so that a backup with the same health
 * does not take the address.
 */
const ACTIVE_POINTS = 10

/** @param position the number of backups that should take over before this one */
export function backupPriority({ health, livePools }: Standing, position: number): number {
  // A backup without servers may call itself ready, because the active balancer with servers is out of reach.
  const limit = livePools > 0 ? ACTIVE : BACKUP['all-pools-empty']
  return Math.max(LISTENING + 1, Math.min(BACKUP[health], limit) - STEP * position)
}

/**
 * Returns the lowered priority of an active balancer that is unhealthy, but reaches no other agent to
 * plan a move. A healthier backup then takes over by VRRP.
 */
export function yieldingPriority(health: Health): number {
  return BACKUP[health] + ACTIVE_POINTS
}

/** Returns the priority that wins against another active balancer. */
export function priorityAbove(priority: number): number {
  return Math.min(PRIORITY_MAX, Math.max(ACTIVE, priority) + 1)
}
