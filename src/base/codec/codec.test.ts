import { decode as oracleDecode, encode as oracleEncode } from '@msgpack/msgpack'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import {
  asBigUint,
  asBool,
  asBytes,
  asFloat,
  asMap,
  asText,
  asUint,
  CodecError,
  type Decoded,
  decodeMsgpack,
  encodeMsgpack,
  Float64,
  lzwCompress,
  lzwDecompress,
  type MsgpackValue,
  NeedMoreError,
  RawValue,
  textFromBytes,
  textToBytes,
  ValueScanner,
} from './index.ts'

test('the old dialect encodes strings and bytes as raw, and the new dialect encodes them as str and bin', () => {
  expect(written('x'.repeat(31), 'old')[0]).toBe(0xbf)
  expect(written('x'.repeat(32), 'old').slice(0, 3)).toEqual([0xda, 0, 32])
  expect(written('x'.repeat(65_536), 'old').slice(0, 5)).toEqual([0xdb, 0, 1, 0, 0])
  expect(written(Uint8Array.of(7), 'old')).toEqual([0xa1, 7])
  expect(written('x'.repeat(32), 'new').slice(0, 2)).toEqual([0xd9, 32])
  expect(written(Uint8Array.of(7), 'new')).toEqual([0xc4, 1, 7])
  expect(written(new Uint8Array(300), 'new').slice(0, 3)).toEqual([0xc5, 1, 44])
  expect(written(new Uint8Array(70_000), 'new').slice(0, 5)).toEqual([0xc6, 0, 1, 0x11, 0x70])
})

test('an integer is encoded in its shortest form, which is unsigned unless the integer is negative', () => {
  const forms: [number | bigint, string][] = [
    [0, '00'],
    [127, '7f'],
    [128, 'cc80'],
    [256, 'cd0100'],
    [65_536, 'ce00010000'],
    [2 ** 40, 'cf0000010000000000'],
    [2n ** 64n - 1n, 'cfffffffffffffffff'],
    [-1, 'ff'],
    [-33, 'd0df'],
    [-129, 'd1ff7f'],
    [-32_769, 'd2ffff7fff'],
    [-(2n ** 63n), 'd38000000000000000'],
  ]
  for (const [value, hex] of forms) {
    expect(Buffer.from(encodeMsgpack(value, 'old')).toString('hex')).toBe(hex)
    expect(decodeMsgpack(Buffer.from(hex, 'hex')).value).toBe(value)
  }
})

test('a value that cannot be encoded exactly is refused', () => {
  for (const bad of [1.5, Number.NaN, 2 ** 53, 2n ** 64n, -(2n ** 63n) - 1n]) {
    expect(() => encodeMsgpack(bad, 'old')).toThrow(CodecError)
  }
  let deep: MsgpackValue = []
  for (let i = 0; i < 100; i++) deep = [deep]
  expect(() => encodeMsgpack(deep, 'old')).toThrow(CodecError)
})

test('the keys of an object are sorted by their bytes, and those of a Map keep their order', () => {
  expect(written({ b: 1, a: 2, B: 3 }, 'old')).toEqual([
    0x83, 0xa1, 0x42, 3, 0xa1, 0x61, 2, 0xa1, 0x62, 1,
  ])
  const map = new Map([
    ['b', 1],
    ['a', 2],
  ])
  expect(written(map, 'old')).toEqual([0x82, 0xa1, 0x62, 1, 0xa1, 0x61, 2])
})

test('a map can have the key __proto__', () => {
  const { value } = decodeMsgpack(encodeMsgpack(new Map([['__proto__', 1]]), 'old'))
  expect([...asMap(value)]).toEqual([['__proto__', 1]])
})

const dialect = fc.constantFrom('old' as const, 'new' as const)
const value: fc.Arbitrary<MsgpackValue> = fc.letrec<{ value: MsgpackValue }>(tie => ({
  value: fc.oneof(
    { maxDepth: 5, withCrossShrink: true },
    fc.constant(null),
    fc.boolean(),
    fc.maxSafeInteger(),
    fc.integer(),
    fc.bigInt({ min: -(2n ** 63n), max: 2n ** 64n - 1n }),
    fc.double().map(float => new Float64(float)),
    fc.string({ unit: 'binary', maxLength: 70 }),
    fc.uint8Array({ maxLength: 70 }),
    fc.array(tie('value'), { maxLength: 20 }),
    fc.dictionary(fc.string({ maxLength: 20 }), tie('value'), { maxKeys: 20 }),
  ),
})).value

test('every value survives encoding and decoding in both dialects', async () => {
  await fc.assert(
    fc.property(value, dialect, (wanted, chosen) => {
      const bytes = encodeMsgpack(wanted, chosen)
      const found = decodeMsgpack(bytes)
      expect(found.end).toBe(bytes.length)
      expect(plain(found.value)).toEqual(flat(wanted))
    }),
  )
})

test('the new dialect is compatible with @msgpack/msgpack in both directions', async () => {
  const common = fc.letrec<{ value: MsgpackValue }>(tie => ({
    value: fc.oneof(
      { maxDepth: 4 },
      fc.constant(null),
      fc.boolean(),
      fc.maxSafeInteger(),
      fc.string({ unit: 'grapheme', maxLength: 70 }),
      fc.uint8Array({ maxLength: 70 }),
      fc.array(tie('value'), { maxLength: 8 }),
      fc.dictionary(
        fc.string({ maxLength: 20 }).filter(key => key !== '__proto__'),
        tie('value'),
        { maxKeys: 8, noNullPrototype: true },
      ),
    ),
  })).value
  await fc.assert(
    fc.property(common, wanted => {
      const ours = encodeMsgpack(wanted, 'new')
      const theirs = oracleEncode(wanted, { sortKeys: false })
      expect(oracleDecode(ours)).toEqual(wanted)
      expect(plain(decodeMsgpack(theirs).value)).toEqual(flat(wanted))
      expect(ours.length).toBe(theirs.length)
    }),
  )
})

test('arbitrary bytes either decode or fail with a CodecError', async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 200 }), bytes => {
      onlyCodecErrors(() => decodeMsgpack(bytes))
      onlyCodecErrors(() => scanned(bytes))
      onlyCodecErrors(() => lzwDecompress(bytes, 5000))
    }),
    { numRuns: 2000 },
  )
})

test('decoding a truncated value asks for more bytes, but never for more than are missing', async () => {
  await fc.assert(
    fc.property(
      value,
      dialect,
      fc.double({ min: 0, max: 1, maxExcluded: true, noNaN: true }),
      (wanted, chosen, share) => {
        const bytes = encodeMsgpack(wanted, chosen)
        const cut = Math.floor(bytes.length * share)
        const missing = missingBytes(() => decodeMsgpack(bytes.subarray(0, cut)))
        expect(missing).toBeGreaterThan(0)
        expect(missing).toBeLessThanOrEqual(bytes.length - cut)
        expect(scanned(bytes.subarray(0, cut))).toBeUndefined()
      },
    ),
  )
})

test('a byte stream is split into its values', async () => {
  await fc.assert(
    fc.property(value, dialect, (wanted, chosen) => {
      const bytes = encodeMsgpack(wanted, chosen)
      expect(scanned(Buffer.concat([bytes, bytes]))).toEqual(bytes)
    }),
  )
})

test('a huge length in the input allocates no memory, and the nesting depth and number of values are limited', () => {
  expect(() => decodeMsgpack(Uint8Array.of(0xdd, 0xff, 0xff, 0xff, 0xff))).toThrow(NeedMoreError)
  expect(() => decodeMsgpack(Uint8Array.of(0xc6, 0xff, 0xff, 0xff, 0xff))).toThrow(NeedMoreError)
  expect(() => decodeMsgpack(new Uint8Array(1000).fill(0x91))).toThrow('nested deeper')
  const many = new Uint8Array(5 + 300_000).fill(0x80)
  many.set([0xdd, 0, 4, 0x93, 0xe0])
  expect(() => decodeMsgpack(many)).toThrow('too many values')
})

test('fields are decoded as in Go: absent and nil fields are zero values, and any string format is accepted', () => {
  expect([
    asText(undefined),
    asText(null),
    asText(Uint8Array.of(97)),
    asText(new RawValue(Uint8Array.of(98))),
  ]).toEqual(['', '', 'a', 'b'])
  expect([...asBytes([1, 2, 255])]).toEqual([1, 2, 255])
  expect([asUint(null, 9), asBool(null), asFloat(7), asBigUint(7), asFloat(new Float64(1.5))]).toEqual([
    0,
    false,
    7,
    7n,
    1.5,
  ])
  for (const wrong of [
    () => asUint(10, 9),
    () => asUint(-1, 9),
    () => asUint(new Float64(1), 9),
    () => asText(5),
  ]) {
    expect(wrong).toThrow(CodecError)
  }
})

test("names that aren't valid UTF-8 stay distinct, and encode back to the same bytes (PEP 383)", async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 60 }), bytes => {
      const text = textFromBytes(bytes)
      expect([...textToBytes(text)]).toEqual([...bytes])
    }),
    { numRuns: 1000 },
  )
  expect(textFromBytes(Buffer.from('\ufffd'))).toBe('\ufffd')
})

test('any data survives LZW compression and decompression', async () => {
  const bytes = fc.oneof(
    fc.uint8Array({ maxLength: 3000 }),
    fc.array(fc.constantFrom(1, 2, 3), { maxLength: 20_000 }).map(items => Uint8Array.from(items)),
  )
  await fc.assert(
    fc.property(bytes, wanted => {
      expect(Buffer.compare(lzwDecompress(lzwCompress(wanted), wanted.length), wanted)).toBe(0)
    }),
  )
})

test('LZW works when the code width changes and when the code table is full', () => {
  for (const length of [0, 1, 2, 254, 255, 256, 3837, 3838, 3839, 3840, 7676, 100_000]) {
    const wanted = Uint8Array.from({ length }, (_, i) => (i * i * 31 + (i >> 3)) & 0xff)
    expect(Buffer.compare(lzwDecompress(lzwCompress(wanted), length), wanted), `${length} bytes`).toBe(
      0,
    )
  }
})

test('LZW data that never clears its full table is decompressed completely', () => {
  // Each literal adds a code to the table, up to the last code, 4095. After that, codes are twelve bits
  // wide and add nothing to the table.
  const out: number[] = []
  let bits = 0
  let bitCount = 0
  let width = 9
  let hi = 257
  const write = (code: number) => {
    bits |= code << bitCount
    for (bitCount += width; bitCount >= 8; bitCount -= 8) {
      out.push(bits & 0xff)
      bits >>>= 8
    }
    if (hi < 4095 && ++hi === 1 << width) width++
  }
  const wanted = Array.from({ length: 4000 }, (_, i) => i % 251)
  for (const literal of wanted) write(literal)
  write(4095)
  write(258)
  write(257)
  out.push(bits & 0xff, 0)
  expect([...lzwDecompress(Uint8Array.from(out), 5000)].slice(0, 4000)).toEqual(wanted)
  expect(lzwDecompress(Uint8Array.from(out), 5000)).toHaveLength(4004)
})

test('LZW data is refused if it lacks an end code, contains an undefined code, or expands beyond the limit', () => {
  const packed = lzwCompress(new Uint8Array(1000))
  expect(() => lzwDecompress(packed.subarray(0, packed.length - 2), 1000)).toThrow('unexpected EOF')
  expect(() => lzwDecompress(packed, 999)).toThrow('exceeds limit')
  expect(() => lzwDecompress(Uint8Array.of(0xff, 0xff, 0xff), 999)).toThrow('lzw: invalid code')
})

function written(value: MsgpackValue, chosen: 'old' | 'new'): number[] {
  return [...encodeMsgpack(value, chosen)]
}

function onlyCodecErrors(act: () => unknown): void {
  try {
    act()
  } catch (thrown) {
    expect(thrown).toBeInstanceOf(CodecError)
  }
}

function scanned(bytes: Uint8Array): Uint8Array | undefined {
  const scanner = new ValueScanner(1 << 20)
  scanner.push(bytes)
  return scanner.takeNextValue()
}

function missingBytes(read: () => unknown): number {
  try {
    read()
  } catch (thrown) {
    if (thrown instanceof NeedMoreError) return thrown.bytesMissing
    throw thrown
  }
  return 0
}

/**
 * Normalizes a decoded value so that it can be compared with the original: bytes become hex, integers
 * become bigints, and maps become sorted entries.
 */
function plain(value: Decoded): unknown {
  if (value instanceof RawValue) return hex(value.bytes)
  if (Array.isArray(value)) return value.map(plain)
  if (value instanceof Map)
    return sorted([...value].map(([key, item]) => [hex(textToBytes(key)), plain(item)] as const))
  return scalar(value)
}

function flat(value: MsgpackValue): unknown {
  if (typeof value === 'string') return hex(textToBytes(value))
  if (Array.isArray(value)) return value.map(flat)
  if (isRecord(value)) {
    return sorted(
      Object.entries(value).map(([key, item]) => [hex(textToBytes(key)), flat(item)] as const),
    )
  }
  return scalar(value)
}

function isRecord(value: MsgpackValue): value is { readonly [key: string]: MsgpackValue } {
  return (
    typeof value === 'object' &&
    value !== null &&
    !(value instanceof Uint8Array) &&
    !(value instanceof Float64)
  )
}

function scalar(value: unknown): unknown {
  if (value instanceof Uint8Array) return hex(value)
  if (value instanceof Float64) return ['float', value.value]
  return typeof value === 'number' ? BigInt(value) : value
}

function sorted(entries: (readonly [string, unknown])[]): (readonly [string, unknown])[] {
  return entries.sort(([a], [b]) => (a < b ? -1 : 1))
}

function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex')
}
