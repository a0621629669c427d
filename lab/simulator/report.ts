/** The measurements of one run. The same scenario and seed give the same report. */
export interface Report {
  readonly seed: number
  readonly samples: readonly Sample[]
  readonly spreads: readonly Spread[]
  /** How often any member declared a healthy, reachable member dead. */
  readonly falsePositives: number
  /** False positives by members that were never slow. */
  readonly falsePositivesHealthy: number
  /** The first time at which all members agreed, in milliseconds. Undefined: never. */
  readonly agreedAtMs?: number | undefined
  /** The average over the whole run. */
  readonly cost: Cost
}

/** Traffic per member and second. */
export interface Cost {
  readonly packets: number
  readonly packetBytes: number
  readonly streams: number
  readonly streamBytes: number
}

/** The measurements at one time of a run. */
export interface Sample extends Cost {
  readonly atMs: number
  /** The share of correct beliefs about which members are present, over all members, 0 to 1. */
  readonly agreement: number
  /** Counted from the start of the run. */
  readonly falsePositives: number
}

/** The kinds of news whose way through the ring is measured. */
export type SpreadKind = 'join' | 'leave' | 'crash' | 'slow' | 'event'

/**
 * How one piece of news spread. `firstMs`, `halfMs` and `lastMs` are counted from `atMs`, when
 * it happened.
 */
export interface Spread {
  readonly kind: SpreadKind
  readonly subject: string
  readonly atMs: number
  /** The number of members that should learn of it. `reached` is the number that did. */
  readonly audience: number
  readonly reached: number
  readonly firstMs?: number | undefined
  readonly halfMs?: number | undefined
  /** Undefined if some member had not learned of it by the end. */
  readonly lastMs?: number | undefined
}
