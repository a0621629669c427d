/** Decides whether an unhealthy instance is replaced now, and how it stops. */
import { backoffMs } from '../../base/tools/index.ts'
import { isFailureCause, type ReplaceCause } from './replacement.ts'
import { type ServiceSpec, canStartBeforeOldStops } from './spec.ts'
import type { ServiceStatus } from './status.ts'
import { findOutdatedReason, type ManagedService } from './steps.ts'

type Instance = ManagedService & { readonly status: Pick<ServiceStatus, 'difference' | 'replaced'> }

const PAUSE = { minMs: 30_000, maxMs: 1_800_000 }
/**
 * The pause between a replica's replacements grows with each replacement. It is reset to the minimum if
 * the replica isn't replaced for this long after its last pause ended.
 */
const FORGET_MS = 1_800_000

/**
 * Decides whether an unhealthy instance may be replaced now.
 * - A hung or failing instance doesn't have to wait for other replicas, but repeated replacements of
 *   the same replica back off. Returning true starts the next pause in `backoff`.
 * - Replicas that are near their `mem_limit` are replaced one at a time. They don't back off, because a
 *   leak keeps growing.
 * @param all all instances on this host
 * @returns true if the caller must replace the instance now
 */
export function mayReplace(
  instance: Instance,
  cause: ReplaceCause,
  all: readonly Instance[],
  backoff: ReplaceBackoff,
  nowMs: number,
): boolean {
  const { state, spec, status, isSurplus, replaceCause } = instance
  const isLeaving = status.difference === 'gone' || isSurplus === true || isFailureCause(replaceCause)
  if (state !== 'ready' || spec.restart.when === 'never' || isLeaving) return false
  if (isFailureCause(cause)) return backoff.tryAllowReplacement(spec.name, nowMs)
  const serviceOf = ({ name, replicaOf = name }: ServiceSpec) => replicaOf
  return !all.some(other => serviceOf(other.spec) === serviceOf(spec) && isBeingReplaced(other))
}

/**
 * Returns true if an instance may take a long time to drain. That is the case if it is being replaced
 * only because of its memory use, and its successor is already ready.
 * @param others the other instances with the same name
 */
export function mayDrainLong(
  instance: ManagedService,
  next: ServiceSpec | undefined,
  others: readonly ManagedService[],
): boolean {
  if (
    next === undefined ||
    isFailureCause(instance.replaceCause) ||
    successorHasNewConfig(instance, next)
  )
    return false
  return others.some(({ state }) => state === 'ready')
}

/**
 * Returns true if the instance is being replaced to apply a configuration change or a requested
 * restart. Returns false if it is only being replaced because it is unhealthy, in which case no newer
 * image is pulled.
 */
export function successorHasNewConfig(
  { spec, mustRestart, replaceCause }: ManagedService,
  next: ServiceSpec,
): boolean {
  return replaceCause === undefined || findOutdatedReason(next, { spec, mustRestart }) !== undefined
}

/** Returns true from the moment that a replica's replacement begins until its successor is ready. */
function isBeingReplaced({
  spec,
  state,
  replaceCause,
  hasNewConfig,
  isSurplus,
  status,
}: Instance): boolean {
  if (isSurplus) return false
  if (state === 'stopping' || state === 'stopped')
    return !canStartBeforeOldStops(spec) || !status.difference
  if (state === 'ready') return replaceCause !== undefined
  return status.replaced !== undefined || hasNewConfig
}

/**
 * Doubles the pause between consecutive replacements of a replica, because a new instance doesn't fix
 * every problem.
 */
export class ReplaceBackoff {
  readonly #pauses = new Map<string, { readonly count: number; readonly untilMs: number }>()

  /**
   * Allows a replacement of the named replica, and starts the pause before the next one.
   * @returns false, without starting a new pause, if the previous pause isn't over yet
   */
  tryAllowReplacement(name: string, nowMs: number): boolean {
    for (const [other, { untilMs }] of this.#pauses)
      if (nowMs >= untilMs + FORGET_MS) this.#pauses.delete(other)
    const last = this.#pauses.get(name)
    if (last !== undefined && nowMs < last.untilMs) return false
    const earlier = last?.count ?? 0
    this.#pauses.set(name, { count: earlier + 1, untilMs: nowMs + backoffMs(PAUSE, earlier) })
    return true
  }
}
