import { deflateRawSync, inflateRawSync } from 'node:zlib'

const HOUR_MS = 3_600_000

/**
 * Stores the values of the last hour. Each value is valid until the next one. If the sum of their
 * weights exceeds the limit, the oldest values are dropped.
 */
export class Timeline<T> {
  readonly #entries: { readonly atMs: number; readonly value: T; readonly weight: number }[] = []
  readonly #weightMax: number
  #weight = 0

  constructor(weightMax: number) {
    this.#weightMax = weightMax
  }

  add(atMs: number, value: T, weight = 1): void {
    this.#entries.push({ atMs, value, weight })
    this.#weight += weight
    const isFirstUnused = () => (this.#entries[1]?.atMs ?? atMs) < atMs - HOUR_MS
    while (this.#entries.length > 1 && (this.#weight > this.#weightMax || isFirstUnused()))
      this.#weight -= this.#entries.shift()?.weight ?? 0
  }

  /** @returns undefined for a time before the oldest value */
  at(atMs: number): T | undefined {
    return this.#entries.findLast(entry => entry.atMs <= atMs)?.value
  }
}

/** Compresses a JSON value. The result is a text, because a small buffer would keep a large one in memory. */
export function pack(value: unknown): string {
  return deflateRawSync(JSON.stringify(value), { level: 1 }).toString('latin1')
}

export function unpack(packed: string): unknown {
  return JSON.parse(inflateRawSync(Buffer.from(packed, 'latin1')).toString())
}
