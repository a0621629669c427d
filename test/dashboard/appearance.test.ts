/** Tests the dashboard's layout and wording, and the Back button of a phone. */
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { Alert, HealthReport } from '../../src/cluster/api/index.ts'
import {
  axeFindings,
  type Browser,
  openPage,
  type Page,
  PHONE,
  startBrowser,
} from '../harness/browser.ts'
import { REPORTS } from './support/reports.ts'
import { ScriptedAgent } from './support/scripted-agent.ts'

const SLOW = { tags: 'slow' } as const

let browser: Browser
beforeAll(async () => {
  browser = await startBrowser()
})
afterAll(() => browser.close())

function withAlert(changes: Partial<Alert>): HealthReport {
  return {
    ...REPORTS.crashing,
    alerts: REPORTS.crashing.alerts.map(alert => ({ ...alert, ...changes })),
  }
}

function isCutOff(page: Page, selector: string): Promise<boolean> {
  return page.evaluate(`(box => box.scrollWidth > box.clientWidth || box.scrollHeight > box.clientHeight)(
    document.querySelector('${selector}'))`)
}

test('the source of an alert is readable on the outage banner (D11)', SLOW, async () => {
  const report = withAlert({ severity: 'critical', description: '«It exited» (says web-2)' })
  await using agent = await ScriptedAgent.start(report)
  await using page = await openPage(browser, agent.link(), { colorScheme: 'light' })
  await page.locator('.outage').getByText('Reported by web-2.').waitFor()
  expect(await axeFindings(page)).toEqual([])
})

test('the top bar shows the whole name, and the number of reachable hosts (D11)', SLOW, async () => {
  const report = { ...REPORTS.well, name: 'Muster', node: 'balancer-1', hears: { alive: 3, all: 4 } }
  await using agent = await ScriptedAgent.start(report)
  await using page = await openPage(browser, agent.link('viewer'))
  for (const width of [1280, 1024, 375, 320]) {
    await page.setViewportSize({ width, height: 800 })
    expect.soft(await isCutOff(page, '.seen'), `hosts at ${width} px`).toBe(false)
    expect.soft(await isCutOff(page, '.top > b'), `name at ${width} px`).toBe(false)
  }
})

test(
  "Recent changes uses the whole width of a pool's page while a card is open (D11)",
  SLOW,
  async () => {
    await using agent = await ScriptedAgent.start(REPORTS.well)
    await using page = await openPage(browser, `${agent.link()}&pool=web`)
    await page.locator('.server').first().click()
    await page.locator('.card').waitFor()
    const side = await page.locator('.side').boundingBox()
    expect((await page.locator('.changes').boundingBox())?.width).toBe(side?.width)
  },
)

test(
  'messages show neither escaped quotes nor backticks, and begin like sentences (D11)',
  SLOW,
  async () => {
    const report = withAlert({
      errorLine: 'Exception in thread "main": run `rm x`',
      description: 'service web exited. Run `muster doctor`',
    })
    await using agent = await ScriptedAgent.start(report)
    await using page = await openPage(browser, agent.link())
    expect(await page.locator('h1 em').innerText()).toContain(
      '“Exception in thread "main": run `rm x`”',
    )
    expect(await page.locator('.detail').innerText()).toBe('Service web exited. Run muster doctor.')
    expect(await page.locator('.summary :is(h1, .detail) code').allInnerTexts()).toEqual([
      'muster doctor',
    ])

    agent.show(withAlert({ description: 'web-2 is a name' }))
    await page.locator('.detail', { hasText: /^web-2 is a name/ }).waitFor()
  },
)

test('a server has the same name whether or not its host has other servers (D11)', SLOW, async () => {
  const pools = REPORTS.well.pools.slice(0, 1).map(pool => ({
    ...pool,
    servers: pool.servers.map(server => ({ ...server, name: `${server.name}:3000` })),
  }))
  await using agent = await ScriptedAgent.start({ ...REPORTS.well, pools })
  await using page = await openPage(browser, agent.link())
  expect(await page.locator('.server b').allInnerTexts()).toEqual(['web-1', 'web-2', 'web-3'])
  expect(await page.locator('.server .facts').first().innerText()).toBe('port 3000')
})

test(
  'on a phone, Back closes the card, and Close leaves no extra step for Back (D11)',
  SLOW,
  async () => {
    await using agent = await ScriptedAgent.start(REPORTS.well)
    await using page = await openPage(browser, agent.link(), PHONE)
    const card = page.locator('.card')
    await page.locator('.server').first().click()
    await card.waitFor()
    await page.goBack()
    await card.waitFor({ state: 'detached' })
    expect(page.url()).toMatch(/^http:/)

    await page.locator('.server').first().click()
    await card.getByRole('button', { name: 'Close' }).click()
    await page.waitForFunction('history.state === null')
    await page.goBack()
    expect(page.url()).toBe('about:blank')
  },
)
