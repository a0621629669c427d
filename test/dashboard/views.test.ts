/** Tests the built dashboard in Chromium, using hand-written reports. */
import { afterAll, beforeAll, expect, test } from 'vitest'
import {
  axeFindings,
  type Browser,
  summaryOn,
  openPage,
  type Page,
  PHONE,
  startBrowser,
  WIDE,
} from '../harness/browser.ts'
import { ScriptedAgent } from './support/scripted-agent.ts'
import { erring, inTrouble, withApplications, NOW_MS, REPORTS } from './support/reports.ts'
import { eventually } from '../harness/wait.ts'

const VIEWS = {
  light: { ...WIDE, colorScheme: 'light' },
  dark: { ...WIDE, colorScheme: 'dark' },
  tablet: { viewport: { width: 800, height: 1000 } },
  phone: PHONE,
  'small dark phone': { viewport: { width: 320, height: 600 }, colorScheme: 'dark' },
} as const
const CRASHING = 'web keeps crashing on web-2: "Error: connect ECONNREFUSED 10.0.0.31:5432"'
const CALM = /^0 of [\d,]+ requests failed in the last 5 minutes\.$/

let browser: Browser
beforeAll(async () => {
  browser = await startBrowser()
})
afterAll(() => browser.close())

const untilSummary = (page: Page, part: string | RegExp) =>
  eventually(
    () => summaryOn(page),
    text => (typeof part === 'string' ? text.includes(part) : part.test(text)),
    20,
  )
const focusOn = (page: Page) =>
  page.evaluate<string>(
    '(({ ariaLabel, innerText }) => ariaLabel ?? innerText)(document.activeElement)',
  )
const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true })

/**
 * Lists the page's display problems: axe-core's findings, numbers that are cut off, and horizontal
 * scrolling.
 */
async function flawsOf(page: Page): Promise<string[]> {
  const isTooWide = await page.evaluate('document.documentElement.scrollWidth > innerWidth')
  const cut = await page.evaluate<string[]>(`[...document.querySelectorAll('.entries .n')]
    .filter(cell => cell.scrollWidth > cell.clientWidth).map(cell => cell.innerText + ' is cut off')`)
  return [...(await axeFindings(page)), ...cut, ...(isTooWide ? ['it scrolls sideways'] : [])]
}

/**
 * The widest and the narrowest view, one in each color scheme. Every state is checked in these two
 * views, while the other views are only checked with the state `faults`.
 */
const EXTREMES = { light: VIEWS.light, 'small dark phone': VIEWS['small dark phone'] }

for (const [state, report] of Object.entries(REPORTS))
  for (const [view, options] of Object.entries(state === 'faults' ? VIEWS : EXTREMES))
    test(`the state "${state}" is accessible in the view "${view}"`, {
      tags: `${state} ${view}` === 'faults light' ? [] : ['slow'],
    }, async () => {
      await using agent = await ScriptedAgent.start(report)
      await using page = await openPage(browser, agent.link(), options)
      expect(await flawsOf(page)).toEqual([])
      if (state === 'first') return
      await page.getByRole('link', { name: 'Hosts' }).click()
      await page.getByText('1.1.0').waitFor()
      expect(await flawsOf(page)).toEqual([])
      await page.goBack()
      await page.locator('.entries th > a').first().click()
      await page.locator('.server').first().click()
      await page.getByText('CPU').waitFor()
      expect(await flawsOf(page)).toEqual([])
      await page.evaluate(`location.hash = 'at=${NOW_MS - 10_000}'`)
      await page.locator('.then').waitFor()
      expect(await flawsOf(page)).toEqual([])
    })

test('the dashboard shows additional faults, renders untrusted strings as short plain text, and shows 200 servers as dots', async () => {
  await using agent = await ScriptedAgent.start(REPORTS.faults)
  await using page = await openPage(browser, agent.link())
  expect(await page.locator('.alerts b[title]').allInnerTexts()).toEqual([
    'The certificate of shop.example ends in 3 days.',
    'api-1 is slow.',
  ])
  expect(await page.locator('.card').innerText()).toContain(
    'Log and restart are unavailable: the cluster has no key.',
  )
  expect(await button(page, 'Restart').count()).toBe(0)

  await page.getByRole('link', { name: 'Hosts' }).click()
  await page.getByRole('row', { name: 'web-1 10.0.0.2 server 1.1.0 1 of 1' }).waitFor()
  expect(await page.locator('.routes').innerText()).toContain('3 days left') // according to the agent's clock
  expect(await page.locator('.sinks .job > *').allInnerTexts()).toEqual([
    'otlp on web-2',
    '2 m behind (1 MiB)',
    'otlp on lb-1',
    'up to date',
  ])
  await page.goBack()

  agent.show(REPORTS.bad)
  await untilSummary(page, '<img src=x')
  const text = await page.locator('body').innerText()
  expect(text.replace(/\s/g, '')).not.toMatch(/[\p{C}]|W{1001}/u)
  expect(await page.locator('img').count()).toBe(0)
  expect(await page.locator('.domains a').count()).toBe(0)

  agent.show(REPORTS.large)
  await untilSummary(page, CRASHING)
  expect(await page.locator('.server b').allInnerTexts()).toEqual(['web-2', 'web-77', 'api-1'])
  expect(await page.locator('.dots button').count()).toBe(198)
})

test('with 30 pools, those with problems are listed first, and one click shows which requests are failing', async () => {
  await using agent = await ScriptedAgent.start(REPORTS.manyPools)
  await using page = await openPage(browser, agent.link(), { viewport: { width: 1400, height: 850 } })
  expect(await page.locator('.entries tbody').count()).toBe(30)

  agent.show(REPORTS['pools in trouble'])
  await untilSummary(page, 'has no server')
  const names = page.locator('.entries th > a')
  expect((await names.allInnerTexts()).slice(0, 3)).toEqual([
    'wiki.example.org',
    'shop.example.org',
    'analytics.example.org',
  ])
  expect(await page.locator('.labels').innerText()).toMatch(/^vault.example.org has no route.*sso@file/)
  expect(await page.locator('main').innerText()).not.toContain('site_')

  await page.getByRole('searchbox').fill('gitea') // a Compose service
  expect(await names.allInnerTexts()).toEqual(['git.example.org'])
  await page.getByRole('searchbox').fill('')
  await names.getByText('shop.example.org').click()
  await page.getByRole('row', { name: /^502 GET \/checkout\/cart .* shop-web-2 504/ }).waitFor()

  await button(page, '7 days').click()
  await page.locator('.axis', { hasText: 'Fri' }).first().waitFor()
  const chart = page.getByRole('slider', { name: 'Requests over time' })
  await chart.press('ArrowLeft')
  expect(await chart.getAttribute('aria-valuetext')).toMatch(/^\w{3} \d\d:\d\d: \d+\/s$/)
  const { width = 0 } = (await chart.boundingBox()) ?? {}
  await chart.hover({ position: { x: (width * 4.5) / 7, y: 10 } })
  expect(await chart.getAttribute('aria-valuetext')).toMatch(/: not known$/)
  expect((await chart.locator('.line').first().getAttribute('d'))?.match(/M/g)).toHaveLength(2)
})

test('the search finds a container from any view', { tags: 'slow' }, async () => {
  await using agent = await ScriptedAgent.start(REPORTS['pools in trouble'])
  await using page = await openPage(browser, `${agent.link()}&view=hosts`)
  await page.locator('.alerts', { hasText: 'Requests to shop.example.org fail' }).waitFor()
  await page.getByRole('searchbox').fill('wiki-web')
  await page.getByText('No matching host.').waitFor()
  await page.locator('.elsewhere').getByText('wiki.example.org').click()
  await page.locator('.server', { hasText: 'wiki-web-2' }).waitFor()
  await page.getByRole('searchbox').fill('gitea')
  await page.locator('.elsewhere').getByText('git.example.org').waitFor()
  expect(await flawsOf(page)).toEqual([])
})

test("one click explains why metrics are incomplete, and a container's card shows its details", {
  tags: 'slow',
}, async () => {
  await using agent = await ScriptedAgent.start(REPORTS['pools in trouble'])
  agent.notes = ['For 3 s of this time, lb-1 has counted nothing.']
  await using page = await openPage(browser, agent.link(), PHONE)
  await button(page, 'These metrics are incomplete').click()
  await page.getByText('has counted nothing').waitFor()
  expect(await flawsOf(page)).toEqual([])
  expect(await page.locator('.entries tbody', { hasText: 'wiki' }).innerText()).toContain(
    '0 of 2 in rotation',
  )
  await page.locator('.entries th > a', { hasText: 'shop' }).click()
  await page.locator('.server', { hasText: 'shop-web-2' }).click()
  expect(await page.locator('.card').innerText()).toMatch(
    /backup · weight 50.*Compose\s+shop · web\s+Image\s+shop:2.4.1\s+Health\s+healthy.*on host-2\s+docker logs --tail 50 shop-web-2\s+docker restart shop-web-2/s,
  )
})

test("applications with problems are listed first, and an application's page shows only its own alerts", async () => {
  await using agent = await ScriptedAgent.start(inTrouble(withApplications(7)))
  await using page = await openPage(browser, agent.link())
  const names = page.locator('.entries th > a')
  expect((await names.allInnerTexts()).slice(0, 3)).toEqual(['careers', 'shop', 'analytics'])
  expect(await page.getByRole('link', { name: 'shop.example.org' }).getAttribute('href')).toBe(
    'https://shop.example.org',
  )

  await names.getByText('shop').click()
  await untilSummary(page, /^shop is running\. 0 of .* web keeps crashing/)
  expect(await page.locator('main').innerText()).not.toContain('careers')
  await page.locator('.deploys', { hasText: /failed.*COUPON_KEY.*active.*rolled back/ }).waitFor()
  await page.locator('.service-log mark').waitFor()
  await page.getByRole('link', { name: 'api', exact: true }).click()
  await page.getByText('2 of 2 in rotation').waitFor()
  await page.locator('.chart').first().locator('.deploy.look').waitFor({ state: 'attached' })
})

test('all counts of failed requests are consistent, and a failing server stays highlighted while it is idle (O42)', async () => {
  const [web] = REPORTS.well.pools
  const servers = web?.servers.map(server => ({ ...server, note: erring.note })) ?? []
  const changes = Array.from({ length: 9 }, (_, index) => ({
    atMs: NOW_MS - index * 1_000,
    what: index === 8 ? 'web has no server' : `change ${index}`,
    why: '',
    who: '',
    isFault: index === 8,
    isOutage: index === 8,
  }))
  const report = { ...REPORTS.well, changes, pools: [{ name: 'web', title: 'web', servers }] }
  await using agent = await ScriptedAgent.start(report)
  await using page = await openPage(browser, agent.link())
  await page.locator('.failures').waitFor()
  await page.locator('.metrics', { hasText: /\d in 10 min/ }).waitFor()
  await page.locator('.changes', { hasText: 'web has no server' }).waitFor()
  const [headline = 0, chart, table] = await page.evaluate<number[]>(
    `['h1', '.metrics > :nth-child(2) > small', '.failures h2'].map(selector =>
      Number(/\\d+/.exec(document.querySelector(selector).innerText.replaceAll(',', ''))))`,
  )
  expect(table).toBe(chart)
  expect(table).toBeGreaterThanOrEqual(headline)

  // Send one second with a failed request, followed by one second without any requests.
  agent.sendServers({ requests: 1, failed: 1, waiting: 0 })
  agent.sendServers({ requests: 0, failed: 0, waiting: 0 })
  agent.isFrozen = true
  await page.locator('.server .numbers', { hasText: /^0\b/ }).first().waitFor()
  expect(await page.locator('.server.look').count()).toBe(servers.length)
})

test('a pool with replicas does not show a total that contradicts the replica count (O42)', async () => {
  const pools = REPORTS.scale.pools.map(pool => ({
    ...pool,
    servers: pool.servers.map((server, index) =>
      index === 0 ? { ...server, state: 'out' as const } : server,
    ),
  }))
  await using agent = await ScriptedAgent.start({ ...REPORTS.scale, pools })
  await using page = await openPage(browser, agent.link())
  await page.locator('.pool h2', { hasText: '4 in rotation, 1 out' }).waitFor()
})

test('no server or traffic band looks healthy while every request is failing', {
  tags: 'slow',
}, async () => {
  const pools = REPORTS.well.pools.map(pool => ({
    ...pool,
    servers: pool.servers.map(server => ({ ...server, ...erring })),
  }))
  await using agent = await ScriptedAgent.start({ ...REPORTS.hurt, pools })
  await using page = await openPage(browser, agent.link())
  expect(await page.locator('.server.hurt').count()).toBe(6)
  const bands = await eventually(
    () =>
      page.evaluate<string[]>(
        `[...document.querySelectorAll('.map > svg path')].map(path => path.getAttribute('d'))`,
      ),
    ([all]) => Boolean(all),
  )
  expect(bands[1]).toBe(bands[0])
})

test('an operator can find a server and force a refused drain using only the keyboard', {
  tags: 'slow',
}, async () => {
  await using agent = await ScriptedAgent.start(REPORTS.well)
  await using page = await openPage(browser, agent.link())
  await page.keyboard.type('/b-3\n')
  await button(page, 'Restart').waitFor()
  expect(await focusOn(page)).toBe('Server web-3')
  await page.locator('.lines', { hasText: /5432\s+restarted at/ }).waitFor()
  while ((await focusOn(page)) !== 'Restart') await page.keyboard.press('Tab')
  for (const key of ['Enter', 'Tab']) await page.keyboard.press(key)
  await page.getByText('Restart requested: waiting until the old instance can be stopped.').waitFor()
  await page.keyboard.type('\nnew disk\n')
  await page.getByText('pool web would have too few servers.').waitFor()
  expect(await flawsOf(page)).toEqual([])
  await page.keyboard.type('\na/b\n') // the first Enter is ignored because no reason was typed
  await eventually(
    () => focusOn(page),
    name => name === 'Drain…',
    20,
  )
  expect(agent.actions).toEqual([
    'POST /v1/restart?service=app&node=web-3',
    'POST /v1/drain?server=web-3&pool=web&reason=new%20disk',
    'POST /v1/drain?server=web-3&pool=web&force=1&reason=a%2Fb',
  ])

  await page.keyboard.press('Escape')
  expect(await focusOn(page)).toMatch(/^Find a server/)
  await page.keyboard.press('Escape')
  await page.locator('[data-id="api/api-1:3000"]').press('Enter')
  await page.getByRole('region', { name: 'Server api-1' }).press('Escape')
  expect(await focusOn(page)).toMatch(/^api-1/)
})

test("the view of a past time shows that time's alerts and no buttons, and can be linked to", {
  tags: 'slow',
}, async () => {
  await using agent = await ScriptedAgent.start(REPORTS.crashing)
  await using page = await openPage(browser, `${agent.link()}&at=${NOW_MS - 100_000}`, {
    timezoneId: 'UTC',
  })
  await page.getByText('At 14:02:12:').waitFor()
  expect(await summaryOn(page)).toBe(CRASHING)
  expect(await page.locator('.action').count()).toBe(0)

  const timeSlider = page.getByRole('slider', { name: 'as it was' })
  await timeSlider.press('PageDown')
  await untilSummary(page, 'No warnings.')
  expect(page.url()).toMatch(/\/#at=\d+$/)
  expect(await page.title()).toBe('web keeps crashing on web-2 · shop')
  await timeSlider.press('Home')
  await untilSummary(page, 'There is no data for 13:0')
  expect(await flawsOf(page)).toEqual([])
  await page.getByText('Back to live').click()
  await untilSummary(page, CRASHING)
  expect(page.url()).toMatch(/\/$/)
})

test('the dashboard stops showing a healthy summary while the agent is frozen or restarting', {
  tags: 'slow',
}, async () => {
  await using agent = await ScriptedAgent.start(REPORTS.well)
  await using page = await openPage(browser, agent.link())
  const iconOf = () => page.locator('link').getAttribute('href')
  const calmIcon = await iconOf()
  agent.isFrozen = true
  await untilSummary(page, 'No contact with lb-1. This page is out of date.')
  expect(await page.title()).toMatch(/^No contact/)
  expect(await iconOf()).not.toBe(calmIcon)
  expect(await flawsOf(page)).toEqual([])

  agent.isFrozen = false
  await untilSummary(page, CALM) // the dashboard may have had to reconnect after the stream went silent
  agent.send({ event: 'bye', data: { why: 'handover' } })
  agent.isFrozen = true
  agent.cut()
  await untilSummary(page, 'The agent on lb-1 is restarting.')
  await eventually(
    () => agent.streams.size,
    size => size === 1,
    20,
  )
  agent.isFrozen = false
  agent.show(REPORTS.hurt)
  await untilSummary(page, 'web has no server')
})

test('a viewer sees commands instead of buttons, a hidden tab closes its stream, and a revoked key shows nothing', {
  tags: 'slow',
}, async () => {
  await using agent = await ScriptedAgent.start(REPORTS.crashing)
  await using page = await openPage(browser, agent.link('used'))
  expect(await page.locator('main').innerText()).toMatch(/works only once.*muster dashboard/s)
  expect(await flawsOf(page)).toEqual([])

  await page.goto(agent.link('viewer'))
  await page.getByText('muster restart app --on web-2').waitFor()
  expect(await page.locator('.action button').count()).toBe(0)
  expect(await page.evaluate('[location.hash, sessionStorage.length, localStorage.length]')).toEqual([
    '',
    0,
    1,
  ])

  const setHidden = (value: boolean) =>
    page.evaluate(`Object.defineProperty(document, 'hidden', { value: ${value}, configurable: true })
      document.dispatchEvent(new Event('visibilitychange'))`)
  agent.isFrozen = true
  agent.show(REPORTS.hurt)
  await setHidden(true)
  await eventually(
    () => agent.streams.size,
    size => size === 0,
    20,
  )
  await eventually(
    () => page.title(),
    title => title.startsWith('web has no server'),
    20,
  )

  agent.keys.clear()
  await setHidden(false)
  await untilSummary(page, 'You need a key to open the dashboard.')
  expect(await page.locator('body').innerText()).not.toContain('web')
})
