import {
  asArray,
  asBigUint,
  asBool,
  asBytes,
  asInt,
  asMap,
  asText,
  asUint,
  type Field,
  isNil,
  type MsgpackValue,
} from './values.ts'

/** The same as `T`, except that every field that can be undefined is optional. */
type WithOptionalFields<T> = {
  readonly [K in keyof T as undefined extends T[K] ? never : K]: T[K]
} & {
  readonly [K in keyof T as undefined extends T[K] ? K : never]?: T[K]
}

/** Converts a value to msgpack and back. */
export interface WireType<T> {
  readonly encode: (value: T) => MsgpackValue
  readonly decode: (field: Field) => T
}

/**
 * The wire type of a record. Its `encode` returns a plain object, so that a caller can merge two
 * records into one map.
 */
interface RecordType<T> extends WireType<T> {
  readonly encode: (value: T) => { [name: string]: MsgpackValue }
}

export type TypeOf<W> = W extends WireType<infer T> ? T : never

function basicType<T extends MsgpackValue>(decode: (field: Field) => T): WireType<T> {
  return { encode: value => value, decode }
}

export const text = basicType(asText)
export const bool = basicType(asBool)
export const bytes = basicType(asBytes)
export const int = basicType(asInt)
/** The wire type of an unsigned integer. A number above `max` is invalid. */
export const uint = (max: number) => basicType(field => asUint(field, max))
/** The wire type of an unsigned integer. A number above `max` is read as `max`. */
export const cappedUint = (max: number) => basicType(field => Math.min(Number(asBigUint(field)), max))

export function list<T>(item: WireType<T>): WireType<readonly T[]> {
  return { encode: values => values.map(item.encode), decode: field => asArray(field).map(item.decode) }
}

export function map<T>(item: WireType<T>): WireType<ReadonlyMap<string, T>> {
  return {
    encode: values => new Map(Array.from(values, ([key, value]) => [key, item.encode(value)])),
    decode: field => new Map(Array.from(asMap(field), ([key, value]) => [key, item.decode(value)])),
  }
}

export function optional<T>(type: WireType<T>): WireType<T | undefined> {
  return {
    encode: value => (value === undefined ? null : type.encode(value)),
    decode: field => (isNil(field) ? undefined : type.decode(field)),
  }
}

/**
 * Returns a wire type that omits the field if its value is undefined. In contrast, `optional` writes
 * nil.
 */
export function omittable<T>(type: WireType<T>): WireType<T | undefined> {
  return {
    encode: value => (value === undefined ? undefined : type.encode(value)),
    decode: optional(type).decode,
  }
}

/**
 * Returns a wire type that writes nil instead of an empty list or byte array, as Serf does for some
 * fields.
 */
export function emptyAsNil<T extends { readonly length: number }>(type: WireType<T>): WireType<T> {
  return { encode: value => (value.length === 0 ? null : type.encode(value)), decode: type.decode }
}

/**
 * Returns the wire type of a record, which is encoded as a map. Decoding ignores unknown fields. As in
 * Go's codecs, it also accepts an array that has the values in the order of `fields`.
 * @param fields the msgpack name and wire type of each field, in the order in which Serf declares them
 */
export function record<T extends object>(
  fields: { readonly [K in keyof T]: readonly [name: string, type: WireType<T[K]>] },
): RecordType<WithOptionalFields<T>> {
  const entries = Object.entries(fields) as [
    keyof T & string,
    readonly [string, WireType<T[keyof T]>],
  ][]
  return {
    encode: value =>
      Object.fromEntries(entries.map(([key, [name, type]]) => [name, type.encode((value as T)[key])])),
    decode(field) {
      const valueOf = (name: string, index: number) =>
        Array.isArray(field) ? field[index] : asMap(field).get(name)
      return Object.fromEntries(
        entries.map(([key, [name, type]], index) => [key, type.decode(valueOf(name, index))]),
      ) as T
    },
  }
}
