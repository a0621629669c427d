import { readdirSync, readFileSync } from 'node:fs'
import type { Sample } from './target.ts'

/** Reads a file from `test/fixtures/vectors`, which holds bytes recorded from real agents. */
export function recorded<T>(name: 'memberlist' | 'serf' | 'serf-rpc'): T {
  return JSON.parse(
    readFileSync(new URL(`../../test/fixtures/vectors/${name}.json`, import.meta.url), 'utf8'),
  ) as T
}

/**
 * Returns the recorded Serf messages, tags, coordinates and snapshot files whose names begin with one
 * of `starts`, or all of them if `starts` is empty.
 */
export function recordedSerf(...starts: readonly string[]): Sample[] {
  return recorded<{ name: string; hex: string }[]>('serf')
    .filter(({ name }) => starts.length === 0 || starts.some(start => name.startsWith(start)))
    .map(({ name, hex }) => ({ name, bytes: Buffer.from(hex, 'hex') }))
}

/**
 * Reads the samples in a subdirectory of `test/fuzz/corpus`, which were written by hand or saved from a
 * fuzz run. Files that end in `.hex` are decoded from hexadecimal.
 */
export function kept(folder: string): Sample[] {
  const place = new URL(`corpus/${folder}/`, import.meta.url)
  return readdirSync(place)
    .sort()
    .map(name => {
      const bytes = readFileSync(new URL(name, place))
      return {
        name,
        bytes: name.endsWith('.hex')
          ? Buffer.from(bytes.toString().replaceAll(/\s/g, ''), 'hex')
          : bytes,
      }
    })
}
