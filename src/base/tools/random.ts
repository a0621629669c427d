import { randomBytes, randomInt } from 'node:crypto'

/** A source of random numbers. With a seed, a test can repeat a run. */
export interface Random {
  /** A uniform number in [0, 1). */
  float(): number
  /** A uniform integer in [0, limit). `limit` is an integer from 1 to 2^32. */
  below(limit: number): number
  /** `length` random bytes. For keys and nonces, use `systemRandom` only. */
  bytes(length: number): Uint8Array
}

export const systemRandom: Random = {
  float: () => randomInt(2 ** 32) / 2 ** 32,
  below: limit => randomInt(limit),
  bytes: length => randomBytes(length),
}

/**
 * Returns a generator (sfc32) that repeats its numbers for the same seed. Not for secrets.
 * @param seed any integer; only its low 32 bits are used
 */
export function seededRandom(seed: number): Random {
  let a = 0x9e3779b9
  let b = 0x243f6a88
  let c = seed | 0
  let counter = 1
  const next = (): number => {
    const sum = (a + b + counter) | 0
    counter = (counter + 1) | 0
    a = b ^ (b >>> 9)
    b = (c + (c << 3)) | 0
    c = (((c << 21) | (c >>> 11)) + sum) | 0
    return sum >>> 0
  }
  // Discard the first outputs, which are similar for similar seeds.
  for (let round = 0; round < 15; round++) next()
  return {
    float: () => next() / 2 ** 32,
    below: limit => Math.floor((next() / 2 ** 32) * limit),
    bytes: length => Uint8Array.from({ length }, () => next() & 0xff),
  }
}

/** Shuffles the array in place (Fisher–Yates), and returns it. */
export function shuffle<T>(items: T[], random: Random): T[] {
  for (let last = items.length - 1; last > 0; last--) {
    const other = random.below(last + 1)
    const item = items[last] as T
    items[last] = items[other] as T
    items[other] = item
  }
  return items
}
