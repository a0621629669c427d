/**
 * Chromium keeps loading a Next.js application and clicking its button during a deploy, the addition of
 * a third host, and a rollback. Fails if a script doesn't load, if a click fails on a page from the
 * release that the command activates, or if the hosts run different builds. Next.js itself rejects
 * clicks on a page from another build, so those failures are only printed.
 */
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Page, startBrowser } from '../harness/browser.ts'
import { copyNextApp, nextService, setNextVersion } from '../harness/next-app.ts'
import { BROKEN_MS } from '../harness/wait.ts'

const DOMAIN = 'shop.example.org'
/** The directory that test/booted/site.sh creates. It is mounted at /mnt on the hosts. */
const FILES = process.env['SITE_FILES'] ?? ''
const FOLDER = join(FILES, 'home/shop')
const TWO_HOSTS = ['lb-1', 'web-1']
const THREE_HOSTS = ['lb-1', 'web-1', 'web-2']
/** How often a user clicks on a page before loading it again, and the pause after each click. */
const CLICKS = { count: 3, pauseMs: 300 }

copyNextApp(FOLDER, join(FILES, 'npm'))
await commit('v1', TWO_HOSTS)
await onLaptop('muster deploy')
const firstBuild = buildOn(TWO_HOSTS)

await using browser = await startBrowser()
await commit('v2', TWO_HOSTS)
await visitDuring('muster deploy --canary-time 20s', 'v2')
const secondBuild = buildOn(TWO_HOSTS)
assert.notEqual(secondBuild, firstBuild)

await commit('v2', THREE_HOSTS)
await visitDuring('muster deploy', 'v2')
assert.equal(buildOn(THREE_HOSTS), secondBuild, 'the third host has caused ANOTHER build')

await visitDuring('muster rollback', 'v1')
assert.equal(buildOn(THREE_HOSTS), firstBuild, 'the rollback has NOT brought the first build back')
console.log('muster: Next.js has lost no script, and no click on a page of the running release')

async function commit(version: string, hosts: readonly string[]): Promise<void> {
  const web = { ...nextService('/mnt/npm'), host_paths: '/mnt/npm', domains: [DOMAIN] }
  const file = { name: 'shop', hosts, services: { web } }
  writeFileSync(join(FOLDER, 'muster.yaml'), JSON.stringify(file))
  setNextVersion(FOLDER, version)
  execFileSync('chown', ['-R', 'ada', FOLDER])
  await onLaptop(`git init -q && git add . && git commit -qm '${version} on ${hosts.length} hosts'`)
}

async function onLaptop(command: string): Promise<void> {
  console.log(`\n$ ${command}`)
  const child = spawn(join(FILES, 'laptop'), [`cd shop && ${command}`], { stdio: 'inherit' })
  assert.equal((await once(child, 'exit'))[0], 0, `${command} has FAILED`)
}

/** Returns the `BUILD_ID` of the running servers, and checks that it is the same on all hosts. */
function buildOn(hosts: readonly string[]): string {
  const read =
    'for pid in $(pgrep ^next-server); do cat /proc/$pid/cwd/.next/BUILD_ID; echo; done | sort -u'
  const ids = hosts.map(host => execFileSync(join(FILES, 'on'), [host, read]).toString().trim())
  console.log(`BUILD_ID on ${hosts.join(', ')}: ${ids.join(', ')}`)
  const [first = ''] = ids
  assert(/^\S+$/.test(first) && ids.every(id => id === first), 'the hosts run DIFFERENT builds')
  return first
}

/**
 * While a command activates `version`, two users keep reloading the page, and a third leaves it open.
 */
async function visitDuring(command: string, version: string): Promise<void> {
  const counts = new Map<string, number>()
  const faults = new Set<string>()
  const count = (what: string, isFault: boolean) => {
    counts.set(what, (counts.get(what) ?? 0) + 1)
    if (isFault) faults.add(what)
  }
  const clickOn = async (page: Page, kind = 'page') => {
    const { shown, result } = await click(page)
    count(`click on ${kind} of ${shown}: ${result}`, shown === version && result !== 'ordered')
    return shown
  }
  let isOver = false
  const visit = async () => {
    await using page = await openWindow(count)
    for (let isLast = false; !isLast;) {
      isLast = isOver
      await page.goto(`https://${DOMAIN}/`)
      assert.deepEqual([...faults], [])
      for (let i = 0; i < CLICKS.count; i++) {
        const shown = await clickOn(page)
        assert(!isLast || shown === version, `${shown} STILL serves after the command`)
        await sleep(CLICKS.pauseMs)
      }
    }
  }
  await using keptOpen = await openWindow(count)
  await keptOpen.goto(`https://${DOMAIN}/`)
  try {
    await Promise.all([visit(), visit(), onLaptop(command).finally(() => (isOver = true))])
    await clickOn(keptOpen, 'a page that stayed open,')
  } finally {
    for (const what of [...counts.keys()].sort()) console.log(`${counts.get(what)} × ${what}`)
  }
  assert.deepEqual([...faults], [])
}

/**
 * Opens a window with its own cookies, and counts its responses. The browser cache is disabled, because
 * it would hide scripts that get a 404.
 */
async function openWindow(count: (what: string, isFault: boolean) => void): Promise<Page> {
  const page = await browser.newPage({ ignoreHTTPSErrors: true })
  page.setDefaultTimeout(BROKEN_MS)
  const session = await page.context().newCDPSession(page)
  await session.send('Network.enable')
  await session.send('Network.setCacheDisabled', { cacheDisabled: true })
  page.on('response', response => {
    const type = response.request().resourceType()
    const isNeeded = ['document', 'script', 'stylesheet'].includes(type)
    count(`${type} with status ${response.status()}`, isNeeded && !response.ok())
  })
  return page
}

/** Clicks the button, and returns the version that the page shows and the result of the click. */
async function click(page: Page): Promise<{ shown: string; result: string }> {
  const shown = await page.locator('button').innerText()
  await page.locator('button').click()
  return { shown, result: await page.locator('button:enabled + output').innerText() }
}
