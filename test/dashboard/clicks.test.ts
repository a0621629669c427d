/** Tests that a click in the dashboard does what the operator aimed at, and does it once. */
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { HealthReport } from '../../src/cluster/api/index.ts'
import { type Browser, openPage, type Page, startBrowser } from '../harness/browser.ts'
import { REPORTS } from './support/reports.ts'
import { ScriptedAgent } from './support/scripted-agent.ts'

let browser: Browser
beforeAll(async () => {
  browser = await startBrowser()
})
afterAll(() => browser.close())

const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true })

/** Returns how many pixels a button is below the card's heading. */
async function measureOffset(page: Page, name: string): Promise<number> {
  const box = await button(page, name).boundingBox()
  const heading = await page.locator('.card h2').boundingBox()
  return Math.round(Number(box?.y) - Number(heading?.y))
}

/** Returns a report in which the pool `web` has one replica on web-1 for each port. */
function withReplicasOn(...ports: number[]): HealthReport {
  const servers = ports.map(port => ({
    id: `web/web-1:${port}`,
    name: `web-1:${port}`,
    member: 'web-1',
    address: `10.0.0.11:${port}`,
    state: 'ready' as const,
    needsLook: false,
    note: '',
  }))
  return { ...REPORTS.well, pools: [{ name: 'web', title: 'web', servers }] }
}

test('Restart stays locked until the restart has ended, and the card follows the new instance (D6)', {
  tags: 'slow',
}, async () => {
  await using agent = await ScriptedAgent.start(withReplicasOn(3000, 3001))
  await using page = await openPage(browser, agent.link())
  await page.locator('[data-id="web/web-1:3000"]').click()
  await button(page, 'Restart').click()
  await page.getByText('Restart requested').waitFor()
  expect(await button(page, 'Restart').getAttribute('aria-disabled')).toBe('true')
  await button(page, 'Restart').press('Enter')

  agent.show(withReplicasOn(3002, 3003))
  await page.locator('.card', { hasText: '10.0.0.11:3002' }).getByText('Restart requested').waitFor()
  agent.rollout = { state: 'done', sentence: 'ready' }
  await page.getByText('Restart finished.').waitFor()
  expect(agent.actions).toEqual(['POST /v1/restart?service=app&node=web-1'])

  agent.rollout = { state: 'failed', sentence: 'exit status 1' }
  await button(page, 'Restart').press('Enter')
  await page.getByText('Restart failed: exit status 1.').waitFor()
})

test('the second click of a double click does nothing, whatever is under the pointer (D7)', {
  tags: 'slow',
}, async () => {
  await using agent = await ScriptedAgent.start(REPORTS.crashing)
  await using page = await openPage(browser, agent.link())
  await button(page, 'Restart').waitFor()
  await button(page, 'Drain…').dblclick()
  expect(await page.locator('.card form input:focus').count()).toBe(1)

  await page.locator('.changes li > button').first().hover()
  await page.mouse.down({ clickCount: 2 })
  await page.mouse.up({ clickCount: 2 })
  expect(await button(page, 'Restart').count()).toBe(1) // the view of a past time has no buttons
})

test('Restart does not move when the form for a drain opens or closes (D7)', {
  tags: 'slow',
}, async () => {
  await using agent = await ScriptedAgent.start(REPORTS.crashing)
  await using page = await openPage(browser, agent.link())
  const before = await measureOffset(page, 'Restart')
  await button(page, 'Drain…').click()
  await button(page, 'Drain').waitFor()
  expect(await measureOffset(page, 'Restart')).toBe(before)
})

test("Restart does not take Drain's place when the host's details arrive (D7)", {
  tags: 'slow',
}, async () => {
  await using agent = await ScriptedAgent.start(REPORTS.well)
  await using page = await openPage(browser, agent.link())
  const arrival = Promise.withResolvers<void>()
  await page.route(/\/v1\/host\?/, route => arrival.promise.then(() => route.continue()))
  await page.locator('.server').first().click()
  const before = await measureOffset(page, 'Drain…')
  arrival.resolve()
  await button(page, 'Restart').waitFor()
  expect(await measureOffset(page, 'Drain…')).toBeCloseTo(before, -1)
})
