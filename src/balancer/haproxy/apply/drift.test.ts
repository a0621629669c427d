import { expect, test } from 'vitest'
import { silentLog } from '../../../base/tools/index.ts'
import type { HaproxyChange } from '../plan/change.ts'
import type { ServerLayout } from '../plan/layout.ts'
import { Drift } from './drift.ts'

test('the log recommends `muster drain` when someone takes a server out of rotation by hand', () => {
  const logged: string[] = []
  const drift = new Drift({ ...silentLog, warn: (_, sentence) => void logged.push(sentence) })
  const findMemberInSlot = (subject: string) => (subject === 'web/slot1' ? 'web-1' : undefined)
  const layout = { config: { drift: 'restore' }, findMemberInSlot } as ServerLayout
  const letsIn = { kind: 'state', server: 'web/slot1', to: 'ready' }
  const change = { plan: { kind: 'runtime', out: [], after: [letsIn] } } as unknown as HaproxyChange
  drift.review(change, { inHaproxy: () => true, inFile: true }, layout, 0)
  expect(logged).toEqual([
    expect.stringContaining('use muster drain'),
    expect.stringContaining('muster apply'),
  ])
  expect(drift.reports).toMatchObject([
    { server: 'web/web-1', outcome: 'restored' },
    { outcome: 'restored' },
  ])
})

test('the delay between restores doubles up to 30 minutes, and stays there while someone keeps changing HAProxy', () => {
  const drift = new Drift(silentLog)
  const layout = {
    config: { drift: 'restore' },
    findMemberInSlot: () => undefined,
  } as unknown as ServerLayout
  const change = {
    plan: { kind: 'runtime', out: [], after: [{ kind: 'state', server: 'web/slot1', to: 'ready' }] },
  } as unknown as HaproxyChange
  const pauses: number[] = []
  for (let nowMs = 0; pauses.length < 9; nowMs += 1_000) {
    const { recheckAtMs } = drift.review(
      change,
      { inHaproxy: () => true, inFile: false },
      layout,
      nowMs,
    )
    if (recheckAtMs === Number.POSITIVE_INFINITY) continue
    pauses.push((recheckAtMs - nowMs) / 60_000)
    nowMs = recheckAtMs
  }
  expect(pauses).toEqual([1, 2, 4, 8, 16, 30, 30, 30, 30])
})
