import type { PlacementHost } from './ranking.ts'
import type { PeerLiveness } from './liveness.ts'
import type { Pass } from './pass.ts'

/** One service as this host sees it in one pass. */
export interface PlacementView {
  readonly service: string
  /** How many replicas should run. */
  readonly desired: number
  readonly self: PlacementHost
  /**
   * The alive hosts of the service, including `self`, but without those that `liveness` reports as lost.
   */
  readonly hosts: readonly PlacementHost[]
  readonly liveness: PeerLiveness
  readonly pass: Pass
}
