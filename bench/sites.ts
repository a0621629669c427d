/**
 * Measures the agent's CPU use on a load balancer with many sites, from no traffic to heavy traffic.
 */
import { setTimeout as pause } from 'node:timers/promises'
import type { Bench } from './bench.ts'
import { CostTier, pidsOf, SERVER_HOSTS } from './cost-tier.ts'
import { cpuMs } from './cpu.ts'
import { head, row } from './table.ts'
import { wrk } from './wrk.ts'

const SITES = 30
const RATES = [0, 10, 1_000, 4_000]
const SECONDS = 20

/**
 * The baseline is the agent's own HAProxy, which checks the same servers and handles the same requests.
 */
export async function sitesTable(bench: Bench): Promise<void> {
  await using tier = new CostTier(bench)
  tier.startServers()
  const names = Array.from({ length: SITES }, (_, index) => `s${index}`)
  const routes = names.map(pool => ({ host: `${pool}.test`, pool }))
  const frontends = { http: { bind: new URL(tier.site).host, routes, pool: names[0] } }
  const pools = Object.fromEntries(names.map(name => [name, {}]))
  const tags = names.map(name => `-tag=pool.${name}=3000`)
  for (const host of SERVER_HOSTS)
    tier.launch('serf', `web-${host}`, host, [...tags, `-join=${tier.gossip(1)}`])
  const { agent, worker } = await pidsOf(tier.balancer({}, {}, undefined, { frontends, pools }))
  await pause(SECONDS * 1_000)
  console.log(head(`the agent with ${SITES} sites, % of a core`, 'HAProxy'))
  for (const perSecond of RATES) {
    const agentMs = cpuMs(agent)
    const workerMs = cpuMs(worker)
    if (perSecond === 0) await pause(SECONDS * 1_000)
    else await wrk(tier.directory, { url: tier.site, method: 'GET', seconds: SECONDS, perSecond })
    const percentOf = (pid: number, beforeMs: number) => (cpuMs(pid) - beforeMs) / (SECONDS * 10)
    const ours = percentOf(agent, agentMs)
    const theirs = percentOf(worker, workerMs)
    console.log(row(`${perSecond} requests a second`, [ours], [theirs], 1))
    bench.ratio(`${SITES} sites, ${perSecond} requests a second: agent / HAProxy`, ours / theirs)
  }
}
