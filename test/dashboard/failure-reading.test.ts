/** Tests that an operator can read the whole of a failure in the dashboard. */
import { afterAll, beforeAll, expect, test } from 'vitest'
import { axeFindings, type Browser, openPage, startBrowser } from '../harness/browser.ts'
import { findAlerts } from '../../src/operator/diagnostics/alerts/alerts.ts'
import { service, withFacts } from '../support/sample-facts.ts'
import { REPORTS } from './support/reports.ts'
import { ScriptedAgent } from './support/scripted-agent.ts'

let browser: Browser
beforeAll(async () => {
  browser = await startBrowser()
})
afterAll(() => browser.close())

test('a long stack trace and a long line can be read in full (D8)', { tags: 'slow' }, async () => {
  await using agent = await ScriptedAgent.start(REPORTS.crashing)
  const exception = `java.sql.SQLException: ${'SELECT col, '.repeat(160)}the real cause`
  const frames = Array.from({ length: 150 }, (_, index) => `\tat shop.Cart.add(Cart.java:${index})`)
  agent.logLines = [exception, ...frames]
  await using page = await openPage(browser, agent.link())
  await page.locator('.card .lines', { hasText: 'Cart.java:149' }).waitFor()
  expect(await page.locator('.card .lines').innerText()).toContain('java.sql.SQLException')

  await page.getByRole('button', { name: 'Enlarge' }).click()
  const dialog = page.getByRole('dialog')
  expect(await dialog.innerText()).toContain(exception)
  expect((await dialog.getByRole('group').boundingBox())?.height).toBeGreaterThan(700)
  expect(await axeFindings(page)).toEqual([])
  await page.keyboard.press('Escape')
  await page.locator('dialog').waitFor({ state: 'detached' })
  expect(await page.locator('.card').count()).toBe(1)
})

test('a crashing service without a pool has a row, and a card with its log (D8)', {
  tags: 'slow',
}, async () => {
  const worker = service({ state: 'backoff', pool: undefined, port: undefined, restarts: 3 })
  const alerts = findAlerts(withFacts({ ...worker, searchTerm: undefined }))
  await using agent = await ScriptedAgent.start({ ...REPORTS.well, status: 'degraded', alerts })
  await using page = await openPage(browser, agent.link())
  const row = page.locator('.server', { hasText: 'app keeps crashing on web-2' })
  expect(await row.count()).toBe(1)
  await row.click()
  await page.locator('.card .lines', { hasText: 'ECONNREFUSED' }).waitFor()
  expect(await page.locator('.card .action code').allInnerTexts()).toEqual([
    'muster restart app --on web-2',
  ])
  expect(await axeFindings(page)).toEqual([])
})
