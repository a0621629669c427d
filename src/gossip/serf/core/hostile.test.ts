/**
 * Checks that malformed input from peers or from the disk is either read or refused, and never causes
 * an exception or exhausts memory.
 */
import { readFileSync } from 'node:fs'
import { RE2JS } from 're2js'
import { expect, test, vi } from 'vitest'
import { type Random, seededRandom } from '../../../base/tools/index.ts'
import type { Member } from '../../memberlist/index.ts'
import { SerfCore } from './core.ts'
import { encodeFilters, filtersMatch } from './query-filters.ts'
import { LinearRegex, PROGRAM_SIZE_MAX } from './linear-regex.ts'
import { Snapshot } from '../snapshot/snapshot.ts'
import { encodeTags } from '../tags.ts'

const recorded = <T>(name: string) =>
  JSON.parse(
    readFileSync(new URL(`../../../../test/fixtures/vectors/${name}.json`, import.meta.url), 'utf8'),
  ) as T
const vectors = recorded<{ name: string; hex: string }[]>('serf').map(({ name, hex }) => ({
  name,
  bytes: Buffer.from(hex, 'hex'),
}))

const chosen = <T>(items: readonly T[], random: Random) => items[random.below(items.length)] as T
/**
 * Bytes that are likely to hit edge cases: the first bytes of msgpack's long formats, line endings, and
 * the smallest and largest numbers.
 */
const EDGES = [0x00, 0x0a, 0x20, 0x7f, 0x80, 0xc0, 0xc1, 0xc6, 0xcb, 0xcf, 0xd3, 0xdb, 0xdd, 0xdf, 0xff]

/**
 * Returns a random sample from `corpus` with up to three mutations. Each mutation changes a byte,
 * truncates the sample, repeats a part of it, or splices in a part of another sample.
 */
function mutated(corpus: readonly Uint8Array[], random: Random): Uint8Array {
  let bytes = Uint8Array.from(chosen(corpus, random))
  for (let times = random.below(4); times > 0; times--) {
    const at = random.below(bytes.length + 1)
    const how = random.below(5)
    if (how === 0 && at < bytes.length) bytes[at] = chosen(EDGES, random)
    else if (how === 1 && at < bytes.length) bytes[at] = random.below(256)
    else if (how === 2) bytes = bytes.slice(0, at)
    else if (how === 3) bytes = Uint8Array.from([...bytes.subarray(0, at), ...bytes.subarray(at >> 1)])
    else bytes = Uint8Array.from([...bytes.subarray(0, at), ...chosen(corpus, random).subarray(0, 40)])
  }
  return bytes.subarray(0, 4096)
}

test('a member still works within its limits after 10,000 malformed messages, member lists and coordinates', () => {
  const random = seededRandom(9041)
  const corpus = vectors.filter(({ name }) => !name.startsWith('snapshot-')).map(({ bytes }) => bytes)
  const config = {
    name: 'self',
    wallMs: () => 0,
    retransmitMult: 4,
    gossipIntervalMs: 200,
    reconnectIntervalMs: 30_000,
    reconnectTimeoutMs: 86_400_000,
    tombstoneTimeoutMs: 86_400_000,
    pruneDelayMs: 6000,
    userEventBytesMax: 512,
    queryBytesMax: 1024,
    queryResponseBytesMax: 1024,
  }
  const core = new SerfCore(config, random, 0)
  const member = (name: string, meta: Uint8Array): Member => ({
    name,
    addr: Uint8Array.of(10, 0, 0, 1),
    ip: '10.0.0.1',
    port: 7946,
    meta,
    vsn: [1, 5, 2, 2, 5, 5],
    incarnation: 1,
    state: 'alive',
    stateChangedAtMs: 0,
  })
  for (const name of ['self', 'alpha', 'bravo'])
    core.handleMemberChange('join', member(name, encodeTags({})), 0)
  for (let nowMs = 0; nowMs < 10_000; nowMs++) {
    const bytes = mutated(corpus, random)
    core.receive(bytes, nowMs)
    core.mergeState(bytes, nowMs % 2 === 0, nowMs)
    core.handlePingAck('alpha', random.float() * 100, bytes)
    core.handleMemberChange('update', member('bravo', bytes.subarray(0, 512)), nowMs)
    core.tick(nowMs)
    if (nowMs % 100 === 0) core.takeBroadcasts(3, 1400)
  }
  expect(core.members()).toHaveLength(3)
  expect(Number.isFinite(core.coordinate('self')?.error)).toBe(true)
  core.tick(100_000)
  expect(core.queued).toBeLessThanOrEqual(3 * 4096)
  expect(() => core.queries.send({ name: 'q', payload: new Uint8Array(0) }, 100_000)).not.toThrow()
})

test('5,000 corrupted snapshot files are read as far as possible, and compacting them keeps what was read', () => {
  const random = seededRandom(9041)
  const corpus = vectors.filter(({ name }) => name.startsWith('snapshot-')).map(({ bytes }) => bytes)
  for (let n = 0; n < 5000; n++) {
    const text = Buffer.from(mutated(corpus, random)).toString()
    const record = new Snapshot(n % 2 === 0)
    expect(record.replay(text)).toBeLessThanOrEqual(text.split('\n').length)
    const again = new Snapshot(false)
    expect(again.replay(record.formatCompacted())).toBe(0)
    expect([again.clocks, [...again.nodes]]).toEqual([record.clocks, [...record.nodes]])
    Snapshot.isUnrelatedFile(text)
  }
})

const COSTLY = '((a|b|ab)*){300}$'

test('a query with a hundred expensive regular expressions matches no member, without evaluating all of them', () => {
  const [costly] = encodeFilters({ tags: { role: COSTLY } })
  const tags = { role: 'a'.repeat(480) }
  const filters = (count: number) => Array.from({ length: count }, () => costly as Uint8Array)
  expect(filtersMatch(filters(1), 'self', tags)).toBe(true)
  const { size } = new LinearRegex(COSTLY)
  const tried = vi.spyOn(LinearRegex.prototype, 'test')
  expect(filtersMatch(filters(100), 'self', tags)).toBe(false)
  // Evaluating all of the expressions would take three seconds.
  expect(tried.mock.calls.length * size).toBeLessThanOrEqual(PROGRAM_SIZE_MAX)
  tried.mockRestore()
})

test('a regular expression that would need hundreds of thousands of steps is refused before it is compiled', () => {
  const matches = (expression: string) =>
    filtersMatch(encodeFilters({ tags: { role: expression } }), 'self', { role: 'aa' })
  const compile = vi.spyOn(RE2JS, 'compile')
  expect(matches(`((${'a|'.repeat(150)}b){0,30}){0,1000}`)).toBe(false)
  expect(compile).not.toHaveBeenCalled()
  compile.mockRestore()
  for (const valid of ['(a{1,30}){1,30}', '[a{9}]{2}', '(?:a|b){1,1000}$', '\\{1000}|a', 'x{1000}|a'])
    expect(matches(valid)).toBe(true)
})
