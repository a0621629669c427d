/** Runs Debian's Chromium, for dashboard tests and screenshots. */
import axe from 'axe-core'
import { type Browser, type BrowserContextOptions, chromium, type Page } from 'playwright-core'
import { programPath } from './programs.ts'
import { BROKEN_MS } from './wait.ts'

export type { Browser, Page }

export const WIDE = { viewport: { width: 1440, height: 900 } }
export const PHONE = { viewport: { width: 375, height: 740 }, hasTouch: true }

/**
 * Starts Chromium. Because that takes seconds, all tests in a file should share one browser. Call
 * `close()` to stop it.
 */
export function startBrowser(): Promise<Browser> {
  return chromium.launch({
    executablePath: programPath('chromium'),
    args: ['--disable-gpu', '--disable-lcd-text'],
    timeout: BROKEN_MS,
  })
}

/**
 * Opens a link in a new window with its own cookies and storage, and waits for the dashboard's summary.
 * @returns The page, which you can close with `await using`.
 */
export async function openPage(
  browser: Browser,
  link: string,
  options: BrowserContextOptions = {},
): Promise<Page> {
  const page = await browser.newPage({ ...WIDE, ...options })
  page.setDefaultTimeout(BROKEN_MS)
  await page.goto(link)
  await page.locator('h1').waitFor()
  return page
}

export async function summaryOn(page: Page): Promise<string> {
  return ((await page.locator('h1').textContent()) ?? '').trim()
}

/**
 * Checks the page's accessibility with axe-core's default rules.
 * @returns One line for each violation.
 */
export async function axeFindings(page: Page): Promise<string[]> {
  if (!(await page.evaluate('"axe" in window'))) await page.evaluate(axe.source)
  const violations = await page.evaluate<axe.Result[]>(
    'axe.run({ resultTypes: ["violations"] }).then(results => results.violations)',
  )
  return violations.flatMap(({ id, nodes }) =>
    nodes.map(({ target, failureSummary }) => `${id} at ${target.join(' ')}: ${failureSummary}`),
  )
}
