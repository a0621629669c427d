import type { Random } from '../../../base/tools/index.ts'
import {
  type Coordinate,
  estimateRttS,
  ERROR_MAX,
  isValidCoordinate,
  ORIGIN,
  moveAway,
  estimateUnadjustedRttS,
  NEARLY_ZERO,
} from './coordinate.ts'

/** How much a new measurement changes the error. Vivaldi calls it c_e. */
const ERROR_GAIN = 0.25
/** How much a new measurement changes the position. Vivaldi calls it c_c. */
const POSITION_GAIN = 0.25
/**
 * The number of samples from which a coordinate's `adjustment` is computed. Each sample is a measured
 * round trip time minus the estimated one, and the adjustment is half the mean of the samples.
 */
const ADJUSTMENT_WINDOW = 20
/** The round trip time of a member is the median of this many measurements. */
const MEDIAN_WINDOW = 3
/**
 * Controls how strongly coordinates are pulled toward the origin, which keeps them from drifting. A
 * smaller number pulls harder.
 */
const GRAVITY_RHO = 150
const RTT_S_MAX = 10

/** The coordinates of this node and of the members that it has pinged, as in Serf 0.10. */
export class Coordinates {
  readonly #random: Random
  readonly #measured = new Map<string, { samplesS: readonly number[]; coordinate: Coordinate }>()
  readonly #differencesS = new Float64Array(ADJUSTMENT_WINDOW)
  #nextDifferenceIndex = 0
  #own = ORIGIN
  /** How often this node's coordinate became invalid and was reset to the origin. */
  resets = 0

  constructor(random: Random) {
    this.#random = random
  }

  get own(): Coordinate {
    return this.#own
  }

  get(name: string): Coordinate | undefined {
    return this.#measured.get(name)?.coordinate
  }

  forget(name: string): void {
    this.#measured.delete(name)
  }

  /**
   * Updates the member's and this node's coordinates with the round trip time of a direct ping.
   * @param other the member's coordinate, taken from its ack
   * @returns false if the coordinate or the round trip time is invalid and was ignored
   */
  observe(name: string, other: Coordinate, rttS: number): boolean {
    if (!isValidCoordinate(other) || !(rttS >= 0 && rttS <= RTT_S_MAX)) return false
    const samplesS = [...(this.#measured.get(name)?.samplesS ?? []), rttS].slice(-MEDIAN_WINDOW)
    this.#measured.set(name, { samplesS, coordinate: other })
    const medianS = median(samplesS)
    this.#updateErrorAndPosition(other, medianS)
    this.#updateAdjustment(other, medianS)
    this.#pullToOrigin()
    if (!isValidCoordinate(this.#own)) {
      this.resets++
      this.#own = ORIGIN
    }
    return true
  }

  #updateErrorAndPosition(other: Coordinate, rttS: number): void {
    const own = this.#own
    const estimatedS = estimateRttS(own, other)
    const measuredS = Math.max(rttS, NEARLY_ZERO)
    const relativeError = Math.abs(estimatedS - measuredS) / measuredS
    const weight = own.error / Math.max(own.error + other.error, NEARLY_ZERO)
    const share = ERROR_GAIN * weight
    const error = Math.min(share * relativeError + own.error * (1 - share), ERROR_MAX)
    const moveS = POSITION_GAIN * weight * (measuredS - estimatedS)
    this.#own = moveAway({ ...own, error }, moveS, other, this.#random)
  }

  #updateAdjustment(other: Coordinate, rttS: number): void {
    this.#differencesS[this.#nextDifferenceIndex] = rttS - estimateUnadjustedRttS(this.#own, other)
    this.#nextDifferenceIndex = (this.#nextDifferenceIndex + 1) % ADJUSTMENT_WINDOW
    const sum = this.#differencesS.reduce((total, differenceS) => total + differenceS, 0)
    this.#own = { ...this.#own, adjustment: sum / (2 * ADJUSTMENT_WINDOW) }
  }

  #pullToOrigin(): void {
    const moveS = -((estimateRttS(ORIGIN, this.#own) / GRAVITY_RHO) ** 2)
    this.#own = moveAway(this.#own, moveS, ORIGIN, this.#random)
  }
}

/**
 * Returns the median. For an even number of values, it returns the larger of the middle two, as Serf
 * does.
 */
function median(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b)
  return sorted[Math.floor(sorted.length / 2)] ?? 0
}
