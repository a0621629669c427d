/**
 * Takes screenshots of the dashboard with real agents and HAProxy, and updates the screenshots in
 * docs/guides/. It captures the front page and an application's page, before and after a fault, at
 * desktop and phone sizes, and in the light and dark themes. It must run as root.
 *
 * `npm run picture -- [--into DIRECTORY] [--step]`. With `--step`, the script waits for Enter before it
 * causes the fault and before it exits.
 */
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { apiRequest } from '../../src/cluster/api/index.ts'
import { Scope } from '../../src/base/tools/index.ts'
import { openPage, type Page, startBrowser } from '../../test/harness/browser.ts'
import { programPath } from '../../test/harness/programs.ts'
import { eventually } from '../../test/harness/wait.ts'
import { type Scene, startScene } from './scene.ts'

const SCREENS = { wide: { width: 1400, height: 900 }, phone: { width: 390, height: 844 } }
const IN_DOCS = {
  'trouble-wide-light': 'dashboard.png',
  'trouble-shop-wide-light': 'dashboard-application.png',
}
/** How long traffic runs before the fault. After the fault, it runs for a third of this time. */
const CALM_MS = 90_000
/** How long to wait for the dashboard to load its data. */
const SETTLE_MS = 2_500

const { values: options } = parseArgs({
  options: {
    into: { type: 'string', default: 'test-logs/pictures' },
    step: { type: 'boolean' },
  },
})
const shrinker = programPath('pngquant')
mkdirSync(options.into, { recursive: true })
// Start the browser first, so that its startup doesn't affect the response times.
await using browser = await startBrowser()

await using scope = new Scope()
const scene = await startScene(scope)
await pause(CALM_MS)
await takePictures(scene, 'well')
await waitForEnter(scene)
await scene.hurt()
await pause(CALM_MS / 3)
await takePictures(scene, 'trouble')
await waitForEnter(scene)

async function takePictures(scene: Scene, name: string): Promise<void> {
  for (const [screen, viewport] of Object.entries(SCREENS)) {
    await using page = await openPage(browser, await linkTo(scene), { viewport })
    await save(page, `${name}-${screen}`)
    await page.getByRole('link', { name: 'shop', exact: true }).click()
    await save(page, `${name}-shop-${screen}`)
  }
}

async function save(page: Page, name: string): Promise<void> {
  await page.mouse.move(0, 0)
  await page.locator('.axis').first().waitFor({ state: 'attached' })
  await pause(SETTLE_MS)
  for (const colorScheme of ['light', 'dark'] as const) {
    await page.emulateMedia({ colorScheme })
    await page.locator(`[data-theme=${colorScheme}]`).waitFor()
    const path = join(options.into, `${name}-${colorScheme}.png`)
    await page.screenshot({ path })
    console.log(path)
    const inDocs = IN_DOCS[`${name}-${colorScheme}` as keyof typeof IN_DOCS] as string | undefined
    if (inDocs === undefined) continue
    const output = join(import.meta.dirname, '../../docs/guides', inDocs)
    execFileSync(shrinker, ['--force', '--nofs', '--output', output, path])
  }
}

async function linkTo({ balancer }: Scene): Promise<string> {
  const { secret } = await eventually(
    () => apiRequest(balancer.socket, 'POST /v1/keys', { role: 'operator', user: 'anna' }),
    () => true, // retry, because the first request can fail on a busy machine
  )
  return `http://${balancer.address.replace(/\d+$/, '7375')}/#code=${secret}`
}

async function waitForEnter({ balancer }: Scene): Promise<void> {
  if (!options.step) return
  console.log(`The balancer is ${balancer.address}, with the socket ${balancer.socket}. Enter goes on.`)
  await once(process.stdin.resume(), 'data')
  process.stdin.pause()
}
