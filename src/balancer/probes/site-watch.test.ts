import { setImmediate } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { VirtualClock } from '../../../test/support/index.ts'
import type { Probe } from './judge.ts'
import { SiteWatch } from './site-watch.ts'

const SITE = { url: 'http://shop.example.org', application: 'shop', pool: 'shop_web', mayWake: false }
const AT = { url: SITE.url, ip: '203.0.113.9' }
const PROBES = {
  ours: { ...AT, outcome: 'good', status: 200, result: '200 OK', marks: ['logged'] },
  stranger: { ...AT, outcome: 'good', status: 200, result: '200 OK', marks: ['not-logged'] },
  cached: { ...AT, outcome: 'good', result: '200 OK', isCached: true, marks: ['logged', 'old'] },
  cachedBehindUs: { ...AT, outcome: 'good', result: '200 OK', isCached: true, marks: ['a', 'logged'] },
  refused: { ...AT, outcome: 'blocked', result: 'no connection' },
  unanswered: { ...AT, outcome: 'unclear', result: 'DNS does not answer' },
} satisfies Record<string, Probe>

/**
 * Returns the alerts after each stage. During a stage, every probe has the same result for five
 * minutes.
 */
async function alertsAfter(
  stages: readonly (keyof typeof PROBES)[],
  { ips = ['203.0.113.1'], isComplete = true } = {},
): Promise<string[]> {
  const clock = new VirtualClock()
  let probe: Probe = PROBES.ours
  const watch = new SiteWatch({
    clock,
    sites: () => [SITE],
    probe: async () => [probe],
    ask: async marks => [{ seen: marks.filter(mark => mark === 'logged'), isComplete, ips }],
    file: { read: async () => undefined, write: async () => undefined },
  })
  const found: string[] = []
  let running: Promise<unknown> | undefined
  for (const stage of stages) {
    probe = PROBES[stage]
    for (let second = 0; second < 300; second++) {
      running ??= watch.probeNextDueSite().then(() => (running = undefined))
      await setImmediate()
      clock.advance(1_000)
    }
    found.push(
      watch
        .alerts()
        .map(({ code }) => code)
        .join(),
    )
  }
  return found
}

test('a site that stops responding is reported as down until a probe reaches this cluster again (O38)', async () => {
  const alerts = await alertsAfter(['ours', 'refused', 'unanswered', 'ours'])
  expect(alerts).toEqual(['', 'site-down', 'site-down', ''])
})

test("a 200 from a server outside this cluster doesn't prove that the site is up (O34)", async () => {
  expect(await alertsAfter(['stranger'])).toEqual(['site-down'])
})

test('behind NAT or without an access log, a load balancer reports the site as unverified', async () => {
  const behindNat = await alertsAfter(['refused', 'stranger'], { ips: ['192.168.1.5'] })
  expect(behindNat).toEqual(['site-unverified', 'site-unverified'])
  expect(await alertsAfter(['stranger'], { isComplete: false })).toEqual(['site-unverified'])
})

test("a page from a CDN's cache doesn't prove that the application works (O62)", async () => {
  expect(await alertsAfter(['cached', 'cachedBehindUs'])).toEqual(['site-unverified', ''])
})
