/**
 * Measures how much CPU time each group of rules in the built-in template adds to a GET, by running
 * HAProxy on Muster's configuration with that group removed.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { programPath } from '../test/harness/programs.ts'
import { eventually } from '../test/harness/wait.ts'
import type { Bench } from './bench.ts'
import { CostTier, pidsOf } from './cost-tier.ts'
import { cpuMs } from './cpu.ts'
import { write } from './proxies.ts'
import { head, row } from './table.ts'
import { wrk } from './wrk.ts'

const ROUNDS = 5
const LOAD = { method: 'GET', seconds: 2, perSecond: 1_000 } as const
/** Patterns that match the configuration lines of each group. */
const GROUPS = {
  'nothing (the noise)': /^$/,
  'the access log': /log global|log-format|muster_host/,
  'the request ID': /^ +http.*muster_id/,
  'checks of host and method': /METH_CONNECT|muster-probe|fhdr\(host\) -m|del-header upgrade/,
  'proxy headers': /^ +http.*forwarded/i,
  'per-client limits': /^ +http.*(muster_(key|turn|limited)|sc[01]|gp[ct].\(1)/,
  maintenance: /muster_maintenance/,
  retries: /tcp-response|muster_(url|own)|retry-on/,
  'uploads, streams and the queue':
    /^ +http.*(muster.(upload|stream|lifo)|body time 60s$|nbsrv|srv_name)/,
  'all rules, and the log': /^ +((http|tcp)-(request|response|after)|log|retry-on)|muster_own/,
}

export async function rulesTable(bench: Bench): Promise<void> {
  await using tier = new CostTier(bench)
  const { from } = tier.startServers()
  const balancer = tier.balancer({}, {}, undefined, { stats: false, pools: { web: { from } } })
  await pidsOf(balancer)
  const lines = readFileSync(join(balancer.directory, 's/haproxy.cfg'), 'utf8').split('\n')
  await balancer.process.killAndWait('SIGTERM')
  /** @returns a function that measures the microseconds for one request */
  const start = async (host: number, leftOut: RegExp) => {
    const moved = (text: string) => text.replaceAll(`${tier.ip(1)}:`, `${tier.ip(host)}:`)
    const path = write(
      tier,
      `${host}.cfg`,
      moved(`${lines.filter(line => !leftOut.test(line)).join('\n')}\n`),
    )
    const haproxy = tier.spawn([
      'sh',
      '-c',
      'exec "$0" -f "$1" >>"$1.log"',
      programPath('haproxy'),
      path,
    ])
    const load = () => wrk(tier.directory, { url: moved(tier.site), ...LOAD })
    await eventually(load, Boolean)
    return async () => {
      const beforeMs = cpuMs(haproxy.identity.pid)
      const requests = await load()
      return ((cpuMs(haproxy.identity.pid) - beforeMs) * 1_000) / requests
    }
  }
  const withAll = await start(20, /^$/)
  console.log(head('a GET in HAProxy: % saved without', ''))
  for (const [index, [name, leftOut]] of Object.entries(GROUPS).entries()) {
    const without = await start(21 + index, leftOut)
    const saved: number[] = []
    // Both run at the same time, because the machine's speed changes by more than most groups cost.
    while (saved.length < ROUNDS) {
      const [less, all] = await Promise.all([without(), withAll()])
      saved.push(100 * (1 - less / all))
    }
    console.log(row(name, saved, [], 1))
  }
}
