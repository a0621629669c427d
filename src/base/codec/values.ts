import { CodecError } from './codec-error.ts'
import { textFromBytes } from './text.ts'

/** A number that is encoded as a 64-bit float, even if it is an integer. */
export class Float64 {
  readonly value: number
  constructor(value: number) {
    this.value = value
  }
}

/**
 * A decoded value that is either a string or binary data. The old msgpack dialect uses one format for
 * both, so only the caller knows which it is.
 */
export class RawValue {
  readonly bytes: Uint8Array
  constructor(bytes: Uint8Array) {
    this.bytes = bytes
  }

  get text(): string {
    return textFromBytes(this.bytes)
  }
}

/**
 * A value that can be encoded as msgpack. A `number` must be an integer, so use `Float64` for
 * fractions.
 */
export type MsgpackValue =
  | null
  | undefined
  | boolean
  | number
  | bigint
  | string
  | Uint8Array
  | Float64
  | readonly MsgpackValue[]
  | ReadonlyMap<string, MsgpackValue>
  | { readonly [key: string]: MsgpackValue }

/**
 * A decoded msgpack value. A `number` is always an integer, because floats are decoded as `Float64`.
 * Integers beyond ±2^53 are decoded as `bigint`.
 */
export type Decoded =
  null | boolean | number | bigint | Float64 | RawValue | Uint8Array | Decoded[] | Map<string, Decoded>

/** The value of a key in a decoded msgpack map. Undefined if the key is absent. */
export type Field = Decoded | undefined

/** Returns true if a field is nil or absent. As in Go, such a field is read as zero, false or empty. */
export function isNil(field: Field): field is null | undefined {
  return field === null || field === undefined
}

/**
 * Reads a field as a string.
 * @throws CodecError for any type other than a string, binary data or nil
 */
export function asText(field: Field): string {
  if (field instanceof RawValue) return field.text
  if (field instanceof Uint8Array) return textFromBytes(field)
  if (isNil(field)) return ''
  throw new CodecError('expected a string')
}

/**
 * Reads a field as bytes, accepting every format that Go accepts. The result may share memory with the
 * input.
 */
export function asBytes(field: Field): Uint8Array {
  if (field instanceof RawValue) return field.bytes
  if (field instanceof Uint8Array) return field
  if (isNil(field)) return new Uint8Array(0)
  if (Array.isArray(field)) return Uint8Array.from(field, byte => asUint(byte, 255))
  throw new CodecError('expected bytes')
}

/**
 * Reads an integer from 0 to `max`. Nil is read as 0, as in Go. The other `as…` functions also read nil
 * as an empty value.
 * @throws CodecError for any other value
 */
export function asUint(field: Field, max = Number.MAX_SAFE_INTEGER): number {
  if (isNil(field)) return 0
  if (typeof field === 'number' && field >= 0 && field <= max) return field
  throw new CodecError(`expected an integer from 0 to ${max}`)
}

/** Reads an integer from 0 to 2^64 − 1, such as a Lamport time. */
export function asBigUint(field: Field): bigint {
  if (isNil(field)) return 0n
  if ((typeof field === 'number' || typeof field === 'bigint') && field >= 0) return BigInt(field)
  throw new CodecError('expected an integer from 0 to 2^64 - 1')
}

export function asInt(field: Field): number {
  if (isNil(field)) return 0
  if (typeof field === 'number') return field
  throw new CodecError('expected an integer')
}

export function asFloat(field: Field): number {
  if (isNil(field)) return 0
  if (field instanceof Float64) return field.value
  if (typeof field === 'number' || typeof field === 'bigint') return Number(field)
  throw new CodecError('expected a number')
}

export function asBool(field: Field): boolean {
  if (isNil(field)) return false
  if (typeof field === 'boolean') return field
  throw new CodecError('expected a boolean')
}

export function asMap(field: Field): Map<string, Decoded> {
  if (isNil(field)) return new Map()
  if (field instanceof Map) return field
  throw new CodecError('expected a map')
}

export function asArray(field: Field): Decoded[] {
  if (isNil(field)) return []
  if (Array.isArray(field)) return field
  throw new CodecError('expected an array')
}
