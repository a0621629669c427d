import { expect, test } from 'vitest'
import { UnknownKeySenders } from './unknown-keys.ts'

const MINUTE_MS = 60_000

test('a sender with an unknown key is reported every ten minutes, until it stops sending or uses a known key', () => {
  const keys = new UnknownKeySenders()
  expect([keys.add('10.0.0.2', 0), keys.add('10.0.0.2', MINUTE_MS)]).toEqual([true, false])
  expect(keys.add('10.0.0.2', 11 * MINUTE_MS)).toBe(true)
  expect(keys.listRecentIps(20 * MINUTE_MS)).toEqual(['10.0.0.2'])
  expect(keys.listRecentIps(22 * MINUTE_MS)).toEqual([])
  keys.add('10.0.0.3', 22 * MINUTE_MS)
  keys.remove('10.0.0.3')
  expect(keys.listRecentIps(22 * MINUTE_MS)).toEqual([])
})

test('a sender that uses a thousand addresses is reported for only 64 of them', () => {
  const keys = new UnknownKeySenders()
  const told = Array.from({ length: 1000 }, (_, i) => keys.add(`10.0.${i >> 8}.${i & 255}`, i)).filter(
    Boolean,
  )
  expect(told.length).toBe(64)
})
