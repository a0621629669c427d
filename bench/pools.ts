/** Compares a load balancer that has 300 pools with one that has 30. Each pool has a domain and a file. */
import { setTimeout as pause } from 'node:timers/promises'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { median } from '../test/harness/median.ts'
import type { Bench } from './bench.ts'
import { CostTier, pidsOf } from './cost-tier.ts'
import { cpuMs, statusMib } from './cpu.ts'
import { h2load } from './h2load.ts'
import { write } from './proxies.ts'
import { head, row } from './table.ts'

const POOLS = { few: 30, many: 300 }
const SETTLE_MS = 40_000
const REST_MS = 30_000
const ROUNDS = 11
const GETS = { requests: 1_600, connections: 8, perSecond: 125 }

export async function poolsTable(bench: Bench): Promise<void> {
  await using tier = new CostTier(bench)
  const { addresses } = tier.startServers()
  const few = await startBalancer(tier, 1, POOLS.few, addresses)
  const many = await startBalancer(tier, 2, POOLS.many, addresses)
  await pause(SETTLE_MS)

  // Both rest at the same time, because the machine's speed changes.
  const [manyAtRest, fewAtRest] = await Promise.all([many.measureRest(), few.measureRest()])
  console.log(head(`${POOLS.many} pools`, `${POOLS.few} pools`))
  console.log(row('the agent at rest, ms of CPU time a second', [manyAtRest], [fewAtRest], 1))
  bench.ratio(`the agent at rest: ${POOLS.many} pools / ${POOLS.few}`, manyAtRest / fewAtRest)

  const manyMib = await many.measureMemoryAfterReload()
  const fewMib = await few.measureMemoryAfterReload()
  console.log(row('the agent after a reload, MiB', [manyMib], [fewMib]))
  bench.ratio(`memory after a reload: ${POOLS.many} pools / ${POOLS.few}`, manyMib / fewMib)

  const first: number[] = []
  const last: number[] = []
  while (last.length < ROUNDS) {
    first.push(await many.measureGet(0))
    last.push(await many.measureGet(POOLS.many - 1))
  }
  console.log(head(`the last of ${POOLS.many} domains`, 'the first'))
  console.log(row('a GET in HAProxy, µs', last, first))
  bench.ratio(`a GET: the last of ${POOLS.many} domains / the first`, median(last) / median(first))
}

/** Returns the settings of pools that each have a domain, and two of `addresses` in a file of their own. */
export function filePools(tier: CostTier, count: number, addresses: readonly string[]) {
  const targets = JSON.stringify([{ targets: addresses.slice(0, 2) }])
  const pools = Array.from({ length: count }, (_, index) => [
    `site${index}`,
    {
      domains: [`http://site${index}.example.org`],
      from: { file: write(tier, `servers-${count}-${index}.json`, targets) },
    },
  ])
  return Object.fromEntries(pools)
}

async function startBalancer(
  tier: CostTier,
  host: number,
  count: number,
  addresses: readonly string[],
) {
  const site = `${tier.ip(host)}:${tier.ports.site}`
  const settings = {
    stats: false,
    frontends: { http: { bind: site } },
    pools: filePools(tier, count, addresses),
  }
  const balancer = tier.muster(`lb-${host}`, host, { balancer: settings })
  let pids = await pidsOf(balancer)
  return {
    /** @returns milliseconds of CPU time per second */
    async measureRest() {
      const beforeMs = cpuMs(pids.agent)
      await pause(REST_MS)
      return ((cpuMs(pids.agent) - beforeMs) * 1_000) / REST_MS
    },
    async measureMemoryAfterReload() {
      const path = join(balancer.directory, 'muster.yaml')
      const config = JSON.parse(readFileSync(path, 'utf8'))
      config.balancer.pools.site0.timeouts = { server: '20s' }
      writeFileSync(path, JSON.stringify(config))
      for (const command of ['status', 'why', 'plan', 'apply', 'status'])
        await tier.ask(balancer, command)
      await pause(5_000)
      pids = await pidsOf(balancer)
      return statusMib(pids.agent, 'VmRSS')
    },
    /** @returns microseconds of CPU time */
    async measureGet(index: number) {
      const beforeMs = cpuMs(pids.worker)
      await h2load(`http://${site}/`, { ...GETS, host: `site${index}.example.org` })
      return ((cpuMs(pids.worker) - beforeMs) * 1_000) / GETS.requests
    },
  }
}
