/**
 * The priorities in VRRP. The holder is above all backups, so keepalived moves an address only if the holder is
 * silent or gives up. A more useful balancer gets the address in a planned move, which breaks no connection.
 */
import type { Standing } from './report.ts'
import type { Usefulness } from './status.ts'

/** keepalived gives the address up at once, and takes no part in VRRP. */
export const FAULT = 0
export const LISTENING = 1
export const HOLDING = 200
/** 255 is for the owner of an address (RFC 5798, 5.2.4). */
const PRIORITY_MAX = 254

const BACKUP: Readonly<Record<Usefulness, number>> = {
  ready: 190,
  alone: 100,
  'some-pools-empty': 80,
  'all-pools-empty': 60,
  unresponsive: 40,
  drained: 20,
  leaving: 20,
  down: FAULT,
}
/** Below a holder that is alone, so that a balancer that has just come back takes nothing from it. */
const NOT_STEADY = 105
/** A backup waits (256 − priority) / 256 intervals longer. With this step, two backups do not take over at once. */
const STEP = 40
/** Equals must not take the address from each other. */
const HOLDER_POINTS = 10

/** @param position the number of backups that should take over before this one */
export function backupPriority(
  { usefulness, isSteady, livePools }: Standing,
  position: number,
): number {
  const limits = [
    BACKUP[usefulness],
    isSteady ? HOLDING : NOT_STEADY,
    livePools > 0 ? HOLDING : BACKUP['all-pools-empty'], // the holder may have servers, and be out of reach
  ]
  return Math.max(LISTENING + 1, Math.min(...limits) - STEP * position)
}

/** The priority of a holder that should give way, but reaches no other agent for a planned move. */
export function yieldingPriority(usefulness: Usefulness): number {
  return BACKUP[usefulness] + HOLDER_POINTS
}

/** The priority that wins against another holder. */
export function priorityAbove(priority: number): number {
  return Math.min(PRIORITY_MAX, Math.max(HOLDING, priority) + 1)
}
