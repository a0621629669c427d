/** Measures the dashboard with 200 servers and 2,000 requests a second, beside HAProxy's statistics page. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { type Browser, startBrowser, WIDE } from '../harness/browser.ts'
import { bareLoopback } from '../harness/namespaces.ts'
import { TestProcess } from '../harness/test-process.ts'
import { eventually } from '../harness/wait.ts'
import { apiRequest } from '../../src/api/index.ts'
import type { Bench } from './bench.ts'
import { Chain } from './chain.ts'
import { serving } from './haproxy.ts'
import { processorMs } from './processor.ts'
import { head, row } from './table.ts'

const SERVERS = 200
/** Each connection pauses for 50 ms after an answer, which gives about 2,000 requests a second. */
const CONNECTIONS = 125
const LOADS = 5
const WARM_MS = 5_000
const MEASURE_MS = 20_000

export async function pageTable(bench: Bench): Promise<void> {
  const directory = join(bench.directory, 'chain')
  await using chain = new Chain('muster', bareLoopback('127.0.69'), directory)
  chain.startBalancer({ hasStatsPage: true })
  await chain.untilBalancing()
  const hosts = Array.from({ length: SERVERS }, (_, index) => 11 + index)
  chain.webStarting(hosts)
  const ips = Object.fromEntries(hosts.map(host => [host, chain.ip(host)]))
  chain.members({
    ips,
    join: `${chain.ip(1)}:7946`,
    tags: { role: 'backend' },
    everyMs: 50,
    rpc: false,
  })
  await eventually(
    () => serving(chain.adminSocket),
    servers => (servers?.size ?? 0) >= SERVERS,
  )
  const script = join(directory, 'pause.lua')
  writeFileSync(script, 'function delay() return 50 end')
  const load = new TestProcess(['wrk', '-t1', `-c${CONNECTIONS}`, '-d5m', '-s', script, chain.site])
  await using browser = await startBrowser()
  const agentPid = chain.balancer.child.pid as number

  const { secret } = await apiRequest(join(directory, 'lb/a.sock'), 'POST /v1/keys', {
    role: 'viewer',
    user: 'bench',
  })
  bench.note('the dashboard')
  const ours = await costOf(browser, `http://127.0.0.1:737/#code=${secret}`, '.dots button', agentPid)
  const { traffic } = await apiRequest(join(directory, 'lb/a.sock'), 'GET /v1/report')
  bench.note("HAProxy's page")
  const theirs = await costOf(browser, `http://${chain.ip(1)}:1936/`, 'tr.backend', agentPid)
  await load.end('SIGKILL')

  console.log(
    head(
      `a page, ${SERVERS} servers, ${Math.round(traffic?.total.requests ?? 0)} requests/s`,
      'HAProxy',
    ),
  )
  console.log(row(`first content, ms (n=${LOADS})`, ours.contentMs, theirs.contentMs))
  console.log(row('processor, browser, % of a core', [ours.browser], [theirs.browser], 1))
  console.log(row("processor, balancer's agent, % of a core", [ours.agent], [theirs.agent], 1))
  const bytes = readFileSync(join(import.meta.dirname, '../../dist/page.html.br')).length
  const statsPage = await fetch(`http://${chain.ip(1)}:1936/`).then(answer => answer.arrayBuffer())
  console.log(row('size as sent, kB', [bytes / 1_000], [statsPage.byteLength / 1_000]))
}

/** @param content a selector that fits when the page shows the servers */
async function costOf(browser: Browser, link: string, content: string, agentPid: number) {
  await using page = await browser.newPage(WIDE)
  await page.addInitScript(`new MutationObserver((_, observer) => {
    if (document.querySelector('${content}') === null) return
    observer.disconnect()
    requestAnimationFrame(() => setTimeout(() => (window.contentMs = performance.now())))
  }).observe(document, { subtree: true, childList: true })`)
  const contentMs: number[] = []
  for (let i = 0; i < LOADS; i++) {
    await (i === 0 ? page.goto(link) : page.reload())
    contentMs.push(Number(await (await page.waitForFunction('window.contentMs')).jsonValue()))
  }
  await pause(WARM_MS)
  const session = await browser.newBrowserCDPSession()
  const usedMs = async () => {
    const { processInfo } = await session.send('SystemInfo.getProcessInfo')
    return {
      browser: 1_000 * processInfo.reduce((sum, info) => sum + info.cpuTime, 0),
      agent: processorMs(agentPid),
    }
  }
  const before = await usedMs()
  await pause(MEASURE_MS)
  const after = await usedMs()
  const percent = (part: keyof typeof before) => (100 * (after[part] - before[part])) / MEASURE_MS
  return { contentMs, browser: percent('browser'), agent: percent('agent') }
}
