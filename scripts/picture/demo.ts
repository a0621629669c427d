/**
 * `npm run picture:demo` runs `muster demo`, and takes the README's screenshot of the dashboard while
 * the traffic is rising.
 */
import { execFileSync } from 'node:child_process'
import { setTimeout as pause } from 'node:timers/promises'
import { openPage, startBrowser } from '../../test/harness/browser.ts'
import { MUSTER, programPath } from '../../test/harness/programs.ts'
import { TestProcess } from '../../test/harness/test-process.ts'

const OUTPUT = 'docs/demo.png'
/** The time for the new replica to start and to appear on the dashboard. */
const SETTLE_MS = 2_000

// Start the browser first, so that its startup doesn't affect the response times.
await using browser = await startBrowser()
const demo = new TestProcess([process.execPath, MUSTER, 'demo'])
try {
  const [link = ''] = /http:\S+#code=\S+/.exec(await demo.untilOutput('Sending')) ?? []
  await using page = await openPage(browser, link, { viewport: { width: 1280, height: 640 } })
  await demo.untilOutput(/→ [56] replicas/)
  await pause(SETTLE_MS)
  const input = await page.screenshot({ fullPage: true })
  execFileSync(programPath('pngquant'), ['--force', '--nofs', '--output', OUTPUT, '-'], { input })
  console.log(OUTPUT)
} finally {
  await demo.killAndWait('SIGINT')
}
