/** Checks that the manual's site finds the right page for common searches, and loads nothing from other hosts. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import express from 'express'
import { type Page, PHONE, startBrowser, WIDE } from '../harness/browser.ts'
import { eventually } from '../harness/wait.ts'

/** Maps each search to the page that must be among its first three results. */
const SEARCHES = {
  'load balancer': 'load-balancing',
  'service discovery': 'service-discovery',
  'environment variables': 'environment-variables',
  'zero-downtime deploy': 'deploying',
  'sticky sessions': 'sticky-sessions',
  'health check': 'health-checks',
  autoscaling: 'autoscaling',
  'high availability': 'high-availability',
  rollback: 'rollback',
  restore: 'backups',
  Consul: 'service-discovery',
  uninstall: 'uninstall',
}

const [screenshots] = process.argv.slice(2)
const server = express().use(express.static('docs/.vitepress/dist')).listen(0, '127.0.0.1')
await once(server, 'listening')
const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
const browser = await startBrowser()
const faults: string[] = []
try {
  for (const [name, options] of Object.entries({ desktop: WIDE, phone: PHONE })) {
    const page = await browser.newPage(options)
    page.on('request', request => {
      if (!/^(data|blob):/.test(request.url()) && !request.url().startsWith(origin))
        faults.push(`it loads ${request.url()}`)
    })
    page.on('pageerror', failure => faults.push(failure.message))
    for (const path of ['index', 'how-it-works', 'guides/health-checks', 'reference/configuration']) {
      await page.goto(`${origin}/${path}.html`, { waitUntil: 'networkidle' })
      if (await page.evaluate('document.documentElement.scrollWidth > innerWidth'))
        faults.push(`${path} is wider than a ${name} screen`)
      if (screenshots)
        await page.screenshot({ path: `${screenshots}/${name}-${path.replace('/', '-')}.png` })
    }
    if (name === 'desktop') await trySearches(page)
  }
} finally {
  await browser.close()
  server.close()
}
assert.deepEqual(faults, [])
console.log('muster: all is right')

async function trySearches(page: Page): Promise<void> {
  await page.getByRole('button', { name: 'Search' }).click()
  const readResults = () =>
    page.locator('a.result').evaluateAll(links => links.map(link => link.getAttribute('href') ?? ''))
  for (const [words, guide] of Object.entries(SEARCHES)) {
    await page.locator('#localsearch-input').fill('')
    await eventually(readResults, links => links.length === 0)
    await page.locator('#localsearch-input').fill(words)
    const links = await eventually(readResults, found => found.length > 0)
    const rank = links.findIndex(link => link.startsWith(`/guides/${guide}.html`)) + 1
    console.log(`${words}: result ${rank}`)
    if (rank < 1 || rank > 3) faults.push(`"${words}" finds ${links.slice(0, 3).join(', ')}`)
  }
  if (screenshots) await page.screenshot({ path: `${screenshots}/desktop-search.png` })
}
