import type { Random } from '../../../base/tools/index.ts'
import {
  asFloat,
  CodecError,
  decodeMsgpack,
  encodeMsgpack,
  Float64,
  wire,
} from '../../../base/codec/index.ts'

/**
 * A network coordinate. The distance between two coordinates estimates the round trip time
 * between their nodes. The method is Vivaldi (Dabek, Cox, Kaashoek and Morris, 2004), with a
 * height for the access link and an adjustment for the remaining error (Ledlie, Gardner and
 * Seltzer, 2007).
 */
export interface Coordinate {
  /** The node's position in 8 dimensions. The unit is seconds. */
  readonly vec: readonly number[]
  /** The uncertainty of the coordinate, from 0 to 1.5, without a unit. */
  readonly error: number
  /** A correction that is added to each estimated round trip time, in seconds. */
  readonly adjustment: number
  /** The delay of the node's access link, in seconds. At least 10 µs. */
  readonly height: number
}

const DIMENSIONS = 8
export const ERROR_MAX = 1.5
const HEIGHT_MIN_S = 1e-5
/** A lower bound for divisors, which prevents division by zero. */
export const NEARLY_ZERO = 1e-6
const NANOS_PER_S = 1e9

/** The initial coordinate of a node, before it has measured any round trip times. */
export const ORIGIN: Coordinate = {
  vec: Array<number>(DIMENSIONS).fill(0),
  error: ERROR_MAX,
  adjustment: 0,
  height: HEIGHT_MIN_S,
}

export function isValidCoordinate({ vec, error, adjustment, height }: Coordinate): boolean {
  return vec.length === DIMENSIONS && [...vec, error, adjustment, height].every(Number.isFinite)
}

/**
 * Returns the estimated round trip time between two coordinates in seconds, truncated to whole
 * nanoseconds as in Serf.
 */
export function estimateRttS(a: Coordinate, b: Coordinate): number {
  const unadjusted = estimateUnadjustedRttS(a, b)
  const adjusted = unadjusted + a.adjustment + b.adjustment
  return Math.trunc((adjusted > 0 ? adjusted : unadjusted) * NANOS_PER_S) / NANOS_PER_S
}

/**
 * Estimates the round trip time in seconds as plain Vivaldi does, without either node's `adjustment`.
 */
export function estimateUnadjustedRttS(a: Coordinate, b: Coordinate): number {
  return vectorLength(difference(a.vec, b.vec)) + a.height + b.height
}

/** Moves `own` away from `other` by `seconds`. A negative number moves it closer. */
export function moveAway(
  own: Coordinate,
  seconds: number,
  other: Coordinate,
  random: Random,
): Coordinate {
  const direction = difference(own.vec, other.vec)
  const distance = vectorLength(direction)
  if (distance <= NEARLY_ZERO) {
    // The two coordinates are at the same position, so pick a random direction to separate them.
    const randomDirection = direction.map(() => random.float() - 0.5)
    return { ...own, vec: shiftPoint(own.vec, randomDirection, seconds) }
  }
  // As in Serf, scale the height as well, so that `distance` and the sum of the two heights change by
  // the same factor.
  const height = Math.max(((own.height + other.height) * seconds) / distance + own.height, HEIGHT_MIN_S)
  return { ...own, vec: shiftPoint(own.vec, direction, seconds), height }
}

function shiftPoint(point: readonly number[], direction: readonly number[], seconds: number): number[] {
  const length = vectorLength(direction)
  return point.map((x, i) => x + ((direction[i] ?? 0) / length) * seconds)
}

function difference(p: readonly number[], q: readonly number[]): number[] {
  return p.map((x, i) => x - (q[i] ?? 0))
}

function vectorLength(vec: readonly number[]): number {
  return Math.sqrt(vec.reduce((sum, x) => sum + x * x, 0))
}

const float: wire.WireType<number> = { encode: value => new Float64(value), decode: asFloat }

/**
 * The wire format of a coordinate in acks and RPC messages. Decoding doesn't validate the values, so
 * check the result with `isValidCoordinate`.
 */
export const coordinateRecord: wire.WireType<Coordinate> = wire.record({
  vec: ['Vec', wire.emptyAsNil(wire.list(float))],
  error: ['Error', float],
  adjustment: ['Adjustment', float],
  height: ['Height', float],
})

const PAYLOAD_VERSION = 1

/** Encodes the payload of an ack: a version byte and the coordinate. */
export function encodePingPayload(coordinate: Coordinate): Uint8Array {
  return encodeMsgpack(coordinateRecord.encode(coordinate), 'old', PAYLOAD_VERSION)
}

/**
 * Decodes the coordinate in the payload of an ack.
 * @throws CodecError if the payload is malformed or has an unknown version
 */
export function decodePingPayload(payload: Uint8Array): Coordinate {
  if (payload[0] !== PAYLOAD_VERSION)
    throw new CodecError(`the coordinate has an unknown version: ${payload[0] ?? '(none)'}`)
  return coordinateRecord.decode(decodeMsgpack(payload, 1).value) // offset 1 skips the version byte
}
