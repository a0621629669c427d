import type { Host } from './line.ts'
import type { Liveness } from './liveness.ts'
import type { Pass } from './pass.ts'

/** One service as this host sees it in one pass. */
export interface View {
  readonly service: string
  /** How many replicas should run. */
  readonly desired: number
  readonly self: Host
  /** The living hosts that are not lost, with `self`. */
  readonly hosts: readonly Host[]
  readonly liveness: Liveness
  readonly pass: Pass
}
