import { recordOf } from '../../cluster/tags/index.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'

/**
 * The longest single wait, and the largest fraction of the time to spend waiting. The limits are needed
 * because a member could keep its record stale forever.
 */
const WAIT = { msMax: 10_000, share: 0.2 }

/**
 * Delays replica starts while the latest record of an alive member hasn't fully arrived, because that
 * member may already be running the replicas.
 */
export class RecordWait {
  #leftMs = WAIT.msMax
  #last: { readonly atMs: number; readonly wasStale: boolean } | undefined

  /**
   * Returns true if starts should be delayed. Call it on every pass, because it also updates the
   * remaining wait time.
   */
  isWaiting(members: readonly SerfMember[], nowMs: number): boolean {
    const { atMs = nowMs, wasStale = false } = this.#last ?? {}
    const changeMs = (nowMs - atMs) * (wasStale ? -1 : WAIT.share)
    this.#leftMs = Math.max(0, Math.min(WAIT.msMax, this.#leftMs + changeMs))
    const isStale = members.some(member => member.status === 'alive' && recordOf(member).isStale)
    this.#last = { atMs: nowMs, wasStale: isStale }
    return isStale && this.#leftMs > 0
  }
}
