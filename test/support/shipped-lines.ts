/** Assertions about the log lines that agents have shipped to Elasticsearch or OpenSearch. */
import { expect } from 'vitest'
import type { SearchServer } from '../harness/search-server.ts'
import { eventually } from '../harness/wait.ts'

export const INDICES = 'muster-*'
export const GAPS = { term: { 'event.dataset': 'muster.gap' } }
const LINES = { term: { 'event.dataset': 'muster.service' } }

/**
 * Waits until the server has stored `count` lines, and times out only if progress almost stops. It
 * polls infrequently, because each count makes the server write a segment.
 */
export async function untilStored(server: SearchServer, count: number): Promise<void> {
  const ask = () => server.count(INDICES, LINES)
  for (let stored = 0; stored < count;) {
    const before = stored
    stored = await eventually(ask, now => now >= Math.min(count, before + 2_000), 1_000)
  }
}

export async function storedLines(server: SearchServer): Promise<string[]> {
  return (await server.search(INDICES, LINES)).map(hit => hit._source.message)
}

/** Checks that the server has each of these lines exactly once, no other line, and no report of a gap. */
export async function expectStoredOnce(
  server: SearchServer,
  written: readonly string[],
): Promise<void> {
  const lines = await storedLines(server)
  const found = new Set(lines)
  const missing = written.filter(line => !found.has(line))
  const counts = { stored: lines.length, missing: missing.length }
  expect(counts, missing.slice(0, 5).join()).toEqual({ stored: written.length, missing: 0 })
  expect(await server.count(INDICES, GAPS)).toBe(0)
}
