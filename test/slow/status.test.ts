/**
 * Tests situations in which the status summary used to be wrong, with two real load balancers under
 * load. The pauses are part of the situations being reproduced.
 */
import { expect, test } from 'vitest'
import type { Machine } from '../harness/machine-tier.ts'
import { eventually } from '../harness/wait.ts'
import { BACKUP, Site } from '../harness/status-site.ts'
import { type SummaryResponse } from '../../src/cluster/api/index.ts'
import { sleep, systemClock } from '../../src/base/tools/index.ts'

const TIMEOUT_MS = 60_000
const SERVERS = ['web-1', 'web-2', 'web-3']

const pause = (seconds: number) => sleep(systemClock, seconds * 1_000)
const balancersOf = (site: Site) => site.tier.balancers as [Machine, Machine]
const textOf = ({ summary, alerts }: SummaryResponse) => {
  const shown = alerts.filter(({ isInhibited }) => !isInhibited).map(({ description }) => description)
  return summary === undefined ? '' : `${summary.status}: ${summary.headline} ${shown.join('. ')}`
}

const untilSaid = (site: Site, balancer: Machine, words: RegExp) =>
  eventually(
    async () => textOf(await site.summaryOn(balancer)),
    text => words.test(text),
    200,
    TIMEOUT_MS,
  )

/**
 * Polls the load balancers' summaries for `seconds`, and returns one line for each distinct summary.
 */
async function saidIn(site: Site, seconds: number, balancers = site.tier.balancers): Promise<string> {
  const lines = new Set<string>()
  for (let second = 0; second < seconds; second++, await pause(1))
    for (const balancer of balancers) lines.add(textOf(await site.summaryOn(balancer)))
  return [...lines].join('\n')
}

async function killServers(site: Site): Promise<void> {
  for (const server of site.tier.servers) await site.tier.kill(server, 'agent')
  for (const server of site.tier.servers) await site.signalApps(server, 'KILL')
}

test('the status is unknown for the time in which an agent was down, and the counters from that time raise no alert', async () => {
  await using site = await Site.open()
  const [lb1, lb2] = balancersOf(site)
  await pause(5)
  const bringBack = await site.killAgent(lb2)
  for (const server of SERVERS) site.setFault(server, 'errors')
  await untilSaid(site, lb1, /^outage: web: .* failed .*, not counting requests to lb-2\./)
  const duringMs = Date.now()
  await pause(5)
  for (const server of SERVERS) site.setFault(server, '')
  await pause(16)
  await bringBack()

  expect(await saidIn(site, 6)).not.toMatch(/^outage/m)
  expect(textOf(await site.historyOn(lb2, duringMs))).toMatch(/^unknown: /)
})

test('a pool that is left with only its backup server is an outage, and no load balancer claims to be cut off', async () => {
  await using site = await Site.open()
  await killServers(site)
  const said = await saidIn(site, 30)

  expect(site.requests.findLast(({ pool }) => pool === 'web')?.server).toBe(BACKUP)
  expect.soft(said).not.toContain('cannot reach any other host')
  expect(said).toMatch(/^outage: .*requests go to the backup server fallback/m)
  expect(site.messages().at(-1)?.status).toBe('outage')
})

test("a load balancer whose link is down doesn't blame the servers", async () => {
  await using site = await Site.open()
  const [lb1, lb2] = balancersOf(site)
  await site.tier.machines.network.cutLink(lb1.host)
  const said = await saidIn(site, 25, [lb1])

  expect(said).not.toMatch(/web-\d.* (do(es)? not answer|not responding)/)
  expect(said).toMatch(/^outage: .*lb-1 cannot reach any other host/m)
  expect(await untilSaid(site, lb2, /lb-1/)).not.toMatch(/lb-1 (is|has been) [\w ]*(in|out of) pool/)
})

test('a drained host that is switched off raises no alert, and stays in its pool', async () => {
  await using site = await Site.open()
  const [lb1] = balancersOf(site)
  await site.tier.askOn(lb1, 'drain', 'web-3', '--reason', 'moving racks')
  await site.tier.cutPower(site.tier.servers[2] as Machine)

  expect(await saidIn(site, 30)).not.toMatch(/^(outage|degraded)/m)
  expect(site.messages()).toEqual([])
  expect(await site.tier.askOn(lb1, 'status')).toMatch(/web-3 .*drained.*moving racks.*is off/)
})
