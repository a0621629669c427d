/** Tests what the dashboard says about a login link that doesn't work. */
import { afterAll, beforeAll, expect, test } from 'vitest'
import { axeFindings, type Browser, openPage, startBrowser } from '../harness/browser.ts'
import { REPORTS } from './support/reports.ts'
import { ScriptedAgent } from './support/scripted-agent.ts'

let browser: Browser
beforeAll(async () => {
  browser = await startBrowser()
})
afterAll(() => browser.close())

test('a used link is reported even if the browser has a read-only key (D10)', {
  tags: 'slow',
}, async () => {
  await using agent = await ScriptedAgent.start(REPORTS.well)
  await using page = await openPage(browser, agent.link('viewer'))
  await page.goto('about:blank')
  await page.goto(agent.link('used'))
  await page.locator('.entries').waitFor()
  expect(await page.locator('main').innerText()).toMatch(/This link does not work.*read-only key/s)
  expect(await axeFindings(page)).toEqual([])

  await page.goto(agent.link('operator'))
  await page.getByText('This link does not work').waitFor({ state: 'detached' })
})

test('a link that was copied incompletely is not blamed on the agent (D10)', {
  tags: 'slow',
}, async () => {
  await using agent = await ScriptedAgent.start(REPORTS.well)
  await using page = await openPage(browser, agent.link('oper…'))
  expect(await page.locator('main').innerText()).toMatch(/This link does not work.*copied/s)
})
