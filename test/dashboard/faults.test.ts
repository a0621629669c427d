/**
 * Tests the dashboard in Chromium, against a real cluster under load. Set `PICTURES=DIR` to save a
 * screenshot of each view that is checked.
 */
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import {
  axeFindings,
  type Browser,
  summaryOn,
  type Page,
  PHONE,
  startBrowser,
  WIDE,
} from '../harness/browser.ts'
import { eventually } from '../harness/wait.ts'
import { Shop } from './support/shop.ts'
import { CALM, type Fault, FAULTS } from './support/faults.ts'

const PICTURES = process.env['PICTURES']

let browser: Browser
beforeAll(async () => {
  browser = await startBrowser()
})
afterAll(() => browser.close())

interface Shown {
  readonly atMs: number
  readonly summary: string
  readonly detail: string
  readonly isRed: boolean
}

/**
 * Records every summary that the dashboard shows, even if only for a moment. Returns a function that
 * reads the summaries recorded so far.
 */
async function follow(page: Page): Promise<() => Promise<Shown[]>> {
  await page.evaluate(`{
    window.shown = []
    const note = () => {
      const [summary, detail = ''] = ['h1', '.detail'].map(part => document.querySelector(part)?.textContent.trim())
      const last = shown.at(-1)
      if (last?.summary === summary && last.detail === detail) return
      shown.push({ atMs: Date.now(), summary, detail, isRed: document.querySelector('.summary.outage') !== null })
    }
    new MutationObserver(note).observe(document.body, { subtree: true, childList: true, characterData: true })
    note()
  }`)
  return () => page.evaluate<Shown[]>('shown')
}

const untilSummary = (page: Page, words: RegExp) =>
  eventually(
    () => summaryOn(page),
    text => words.test(text),
  )

/** Runs axe-core on the current page in light mode, in dark mode and at the size of a phone. */
async function checkViews(page: Page, name: string): Promise<void> {
  const views = { light: [WIDE, 'light'], dark: [WIDE, 'dark'], phone: [PHONE, 'light'] } as const
  for (const [view, [{ viewport }, colorScheme]] of Object.entries(views)) {
    await page.setViewportSize(viewport)
    await page.emulateMedia({ colorScheme })
    if (PICTURES)
      await page.screenshot({ path: join(PICTURES, `${name.replaceAll(' ', '-')}-${view}.png`) })
    expect(await axeFindings(page)).toEqual([])
  }
  await page.setViewportSize(WIDE.viewport)
}

test("the summary names a server that keeps crashing, and its failure count matches the load generator's", () =>
  checkFault('crash loop'))

test.each(Object.keys(FAULTS).filter(name => name !== 'crash loop'))(
  "the summary describes the fault, and its failure count matches the load generator's: %s",
  { tags: 'slow' },
  name => checkFault(name),
)

async function checkFault(name: string): Promise<void> {
  const fault = FAULTS[name] as Fault
  await using shop = await Shop.open(fault)
  await using page = await shop.openPage(browser)
  const allShown = await follow(page)
  await eventually(
    () => shop.load.stats().good,
    good => good >= 50,
  )
  await fault.cause(shop)

  const fits = ({ summary, detail, isRed }: Shown) =>
    fault.summary.test(summary) &&
    (fault.detail?.test(detail) ?? true) &&
    (fault.status === undefined || isRed === (fault.status === 'outage'))
  await eventually(allShown, all => all.some(fits))
  const { next } = fault
  if (next !== undefined) await page.locator('.summary .next', { hasText: next }).waitFor()

  await fault.confirm?.(shop)
  await shop.load.stop()
  const failed = shop.failedCount()
  const countIn = (text: string) =>
    Number(/([\d,]+) of [\d,]+ requests? failed/.exec(text)?.[1]?.replaceAll(',', ''))
  await eventually(
    () => summaryOn(page),
    text => countIn(text) === failed,
  )
}

test('the time slider and muster history --at show the alert and the servers as they were at that time', {
  tags: 'slow',
}, async () => {
  await using shop = await Shop.open()
  await using page = await shop.openPage(browser)
  const alert = 'web-3 fails its health check'
  const calmMs = Date.now()
  shop.setFault('web-3', 'check-fails')
  await untilSummary(page, new RegExp(alert))
  const faultMs = Date.now()
  shop.setFault('web-3', '')
  await untilSummary(page, CALM)

  await page.evaluate(`location.hash = 'at=${faultMs}'`)
  await untilSummary(page, new RegExp(`^${alert}`))
  await page.locator('.past .entries', { hasText: '2 of 3 in rotation' }).waitFor()
  expect(await shop.tier.ask(shop.lb, 'history', '--at', new Date(faultMs).toISOString())).toContain(
    alert,
  )
  await checkViews(page, 'past')
  await page.evaluate(`location.hash = 'at=${calmMs}'`)
  await untilSummary(page, /^No warning/)
  await page.locator('.past .entries', { hasText: '3 of 3 in rotation' }).waitFor()
})

test('an open dashboard says when its agent is gone, and recovers soon after the next agent starts', {
  tags: 'slow',
}, async () => {
  await using shop = await Shop.open()
  await using page = await shop.openPage(browser)
  const ends = {
    killed: [() => shop.tier.signal('lb', 'KILL'), /no contact|not answer|not responding/i],
    'handed over': [() => shop.tier.ask(shop.lb, 'handover'), /is restarting/],
  } as const
  for (const [how, [end, words]] of Object.entries(ends)) {
    await end()
    const said = await untilSummary(page, words)
    await checkViews(page, `agent ${how} here`)
    shop.lb = shop.tier.startAgain('lb', 1)
    await eventually(
      () => shop.summary().catch(() => undefined),
      summary => summary !== undefined,
    )
    await untilSummary(page, CALM)
    console.log(`${how}: "${said}"`)
  }
  await shop.tier.signal('lb', 'STOP')
  await untilSummary(page, ends.killed[1])
  await shop.tier.signal('lb', 'CONT')
  await untilSummary(page, CALM)
  expect(shop.failedCount()).toBe(0)
})

test('the buttons drain a server, undo the drain and restart it, and muster history names the user', {
  tags: 'slow',
}, async () => {
  await using shop = await Shop.open()
  await using page = await shop.openPage(browser)
  const hosts = new Set<string>()
  page.on('request', request => hosts.add(new URL(request.url()).host))
  await page.reload()
  const press = (name: string) =>
    page.locator('.card').getByRole('button', { name, exact: true }).press('Enter')
  await page.locator('[data-id="web/web-2:3000"]').press('Enter')
  await page.locator('.card').getByText('listening on').waitFor()
  await checkViews(page, 'card')
  await press('Drain…')
  await page.keyboard.type('new disk\n')
  await page.getByText('2 of 3 in rotation').first().waitFor()
  await press('Undo drain')
  await page.getByText('3 of 3 in rotation').first().waitFor()
  const pid = await shop.pidOf('web-2')
  await press('Restart')
  await eventually(
    () => shop.pidOf('web-2'),
    now => now !== undefined && now !== pid,
  )
  await page.getByText('Restart finished.').waitFor()
  await page.getByText('3 of 3 in rotation').first().waitFor()
  const history = await shop.tier.ask(shop.lb, 'history', '--kind', 'command')
  expect(history).toContain('new disk')
  for (const command of ['drain web-2', 'drain --undo web-2', 'restart web'])
    expect(history).toMatch(new RegExp(`anna@lb, dashboard .* ${command}`))
  expect([...hosts]).toEqual([`${shop.hosts.siteIp}:7375`])
  expect(shop.failedCount()).toBe(0)
})

test('a server that exited with status 0 is not shown as crashed, and the dashboard can start it again', {
  tags: 'slow',
}, async () => {
  await using shop = await Shop.open({ service: { restart: { when: 'on-failure' } } })
  await shop.load.stop()
  await using page = await shop.openPage(browser)
  shop.setFault('web-2', 'exit')
  await untilSummary(page, /web is not running on web-2/)
  const words =
    /exited .* ago: «exit status 0» \(says web-2\); .* To start the service: muster restart web --on web-2/s
  const onPage = /ago: exit status 0; .* muster restart web --on web-2.*\(says web-2\)/s
  await page.locator('.card .lead', { hasText: onPage }).waitFor()
  expect(await shop.tier.ask(shop.lb, 'status')).toMatch(
    /reported by web-2: .* ago: exit status 0; .* muster restart web --on web-2/s,
  )
  await expect(shop.tier.ask(shop.lb, 'why', 'web-2')).rejects.toThrow(words)
  expect(await shop.tier.ask(shop.agents['web-2'], 'status')).toMatch(
    /web +exited .*muster restart web$/ms,
  )

  shop.setFault('web-2', '')
  await page.locator('.card').getByRole('button', { name: 'Restart', exact: true }).click()
  await page.getByText('3 of 3 in rotation').first().waitFor()
})
