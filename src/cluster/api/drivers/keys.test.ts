import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { silentLog, systemClock } from '../../../base/tools/index.ts'
import { Keys } from './keys.ts'

let path = ''
let nowMs = 0
beforeEach(() => {
  path = join(mkdtempSync(join(tmpdir(), 'muster-keys-')), 'keys.json')
  nowMs = 0
})
afterEach(() => rmSync(join(path, '..'), { recursive: true }))

async function load(): Promise<Keys> {
  const keys = new Keys(path, { clock: { ...systemClock, wallMs: () => nowMs }, log: silentLog })
  await keys.load()
  return keys
}

test("a link lasts 10 minutes, a viewer's key lasts 30 days, and a metrics key never expires", async () => {
  const first = await load()
  const early = await first.add('viewer', 'anna')
  const late = await first.add('viewer', 'anna')
  const metrics = await first.add('metrics', 'anna')
  const keys = await load() // Simulates a restart of the agent.
  nowMs = 599_999
  const { secret = '' } = (await keys.exchangeCodeForKey(early.secret)) ?? {}
  expect(await (await load()).exchangeCodeForKey(early.secret)).toBeUndefined()
  nowMs = 600_000
  expect(await keys.exchangeCodeForKey(late.secret)).toBeUndefined()
  nowMs = 30 * 86_400_000
  expect(keys.find(secret)).toMatchObject({ role: 'viewer' })
  nowMs += 600_000
  expect(keys.find(secret)).toBeUndefined()
  expect(keys.find(metrics.secret)).toMatchObject({ role: 'metrics' })
})

test('creating many links evicts the oldest links, but never a key', async () => {
  const keys = await load()
  const metrics = await keys.add('metrics', 'anna')
  const [oldest] = await Promise.all(Array.from({ length: 101 }, () => keys.add('operator', 'anna')))
  expect(keys.list()).toHaveLength(101)
  expect(await keys.exchangeCodeForKey(oldest?.secret ?? '')).toBeUndefined()
  expect(keys.find(metrics.secret)).toBeDefined()
})

test('if the file cannot be written, new keys still work, and a revoked key stays revoked after a restart', async () => {
  const keys = await load()
  const { secret } = await keys.add('metrics', 'bob')
  // A directory at the path of the temporary file makes every write fail.
  const full = `${path}.${process.pid}.tmp`
  mkdirSync(full)
  expect(await keys.exchangeCodeForKey((await keys.add('operator', 'anna')).secret)).toBeDefined()
  expect(keys.isSaved).toBe(false)
  expect((await load()).find(secret)).toBeDefined()
  await keys.revoke('bob')
  expect((await load()).find(secret)).toBeUndefined()
})

test.each(['', '{}', 'null', '[null,1,{"hash":"","kind":"key","role":"operator","user":"x"}]'])(
  'a damaged file with the content %j yields no keys',
  async content => {
    writeFileSync(path, content)
    expect((await load()).list()).toEqual([])
  },
)
