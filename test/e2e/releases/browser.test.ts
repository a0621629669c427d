/**
 * Tests the main promise with a real Chromium that is 50 ms away and uses HTTPS.
 * @module-tag slow
 */
import { hash, randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { formatAddress } from '../../../src/base/tools/index.ts'
import { type Page, startBrowser } from '../../harness/browser.ts'
import { makeSitePem } from '../../harness/certificates.ts'
import { startDelayRelay } from '../../../src/sandbox/index.ts'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { ROOT } from '../../harness/programs.ts'
import { Tier } from '../../harness/tier.ts'
import { BROKEN_MS, until } from '../../harness/wait.ts'
import { deploy } from '../../support/deployed-shop.ts'

const APPLICATION = join(ROOT, 'test/harness/browser-app.cjs')
const PHOTO = { name: 'photo.jpg', mimeType: 'image/jpeg', buffer: randomBytes(2 * 2 ** 20) }
const KEEP_SOCKET_OPEN = `
  Object.assign(window, { opened: 0, messages: 0 })
  const open = () => Object.assign(new WebSocket('wss://' + location.host + '/ws'), {
    onopen: () => opened++,
    onmessage: ({ data }) => Object.assign(window, { version: data, messages: messages + 1 }),
    onclose: () => setTimeout(open, 100),
  })
  void open()`

/** Loads the page, and then either posts its form or uploads a file. */
async function visit(page: Page, site: string, id: number): Promise<void> {
  const response = await page.goto(`${site}/?id=${id}`)
  expect([response?.status(), await page.evaluate('window.hasScript')]).toEqual([200, true])
  const isUpload = id % 2 === 1
  if (isUpload) await page.locator('[type=file]').setInputFiles(PHOTO)
  await page.getByRole('button', { name: isUpload ? 'Upload' : 'Order' }).click()
  await page.waitForURL(url => url.pathname !== '/')
  expect(await page.locator('body').textContent()).toBe(isUpload ? hash('sha256', PHOTO.buffer) : '1')
}

test('a browser notices nothing of ten reloads and ten deploys, and of a killed host only what was in flight', async () => {
  await using scratch = await Tier.open()
  const tls = { bind: ':8443', certificates: [await makeSitePem(scratch, '127.0.0.1')] }
  const frontends = { http: { bind: ':8080', tls, redirect_to_https: false } }
  await using fleet = await DeployTier.open([1, 2, 3], {
    balancer: { stats: false, frontends, pools: {} },
  })
  const web = {
    command: 'node browser-app.cjs',
    domains: '*',
    env: fleet.env,
    hosts: [2, 3].map(host => fleet.destination(host)),
    stop: { drain: '3s' }, // how long a replaced version keeps its WebSockets
  }
  fleet.configure('shop', [1, 2, 3], { web })
  const release = async (version: string) => {
    fleet.commit('shop', version, APPLICATION)
    await deploy(fleet, ['--canary-time', '0'])
  }
  await release('v0')

  await using relay = await startDelayRelay({
    target: { ip: fleet.tier.ip(1), port: 8443 },
    roundTripMs: 50,
  })
  const site = `https://${formatAddress(relay.address)}`
  await using browser = await startBrowser()
  const context = await browser.newContext({ ignoreHTTPSErrors: true })
  context.setDefaultTimeout(BROKEN_MS)
  const [page, chat] = [await context.newPage(), await context.newPage()]
  await chat.goto(site)
  expect(await chat.evaluate('performance.getEntriesByType("navigation")[0].nextHopProtocol')).toBe(
    'h2',
  )
  await chat.evaluate(KEEP_SOCKET_OPEN)
  const untilChat = (condition: string) => until(() => chat.evaluate<boolean>(condition))
  await untilChat('window.version === "v0"')

  const succeeded: string[] = []
  const failed: { id: number; reason: string }[] = []
  let id = 0
  const leaving = new AbortController()
  using _leave = { [Symbol.dispose]: () => leaving.abort() }
  const visiting = (async () => {
    for (; !leaving.signal.aborted; id++)
      await visit(page, site, id).then(
        () => succeeded.push(String(id)),
        (failure: Error) => failed.push({ id, reason: failure.message }),
      )
  })()
  const visitMore = (count: number, from = id) => until(() => id >= from + count)

  for (let reloads = 0; reloads < 10; reloads++) {
    await fleet.tier.ask(fleet.agent(1), 'apply', '--reload')
    await visitMore(1)
  }
  expect((await fleet.agent(1).status()).balancer?.haproxy.reloads).toBeGreaterThanOrEqual(10)
  await untilChat(`messages > ${await chat.evaluate<number>('messages')}`)
  expect(await chat.evaluate('opened')).toBe(1)

  for (let number = 1; number <= 10; number++) {
    await release(`v${number}`)
    await untilChat(`version === "v${number}"`)
  }

  const firstExposed = id
  await fleet.machines.cutPower(3)
  const lastExposed = id
  await visitMore(10)
  leaving.abort()
  await visiting

  const executed = fleet.tier.executed()
  console.log(`${succeeded.length} visits succeeded, and ${failed.length} failed`)
  expect(failed.filter(({ id }) => id < firstExposed || id > lastExposed)).toEqual([])
  expect(executed.filter((id, index) => executed.indexOf(id) !== index)).toEqual([])
  expect(executed).toEqual(expect.arrayContaining(succeeded))
})
