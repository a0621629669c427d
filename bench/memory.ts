/**
 * Measures the resident memory of an HTTPS site under load. A restart of the application on all hosts
 * simulates a deploy once a minute.
 */
import { readFileSync } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'
import { makeCertificate } from '../test/harness/certificates.ts'
import { untilReady } from '../test/harness/tier.ts'
import type { Bench } from './bench.ts'
import { CostTier, pidsOf } from './cost-tier.ts'
import { statusMib } from './cpu.ts'
import { write } from './proxies.ts'
import { wrk } from './wrk.ts'

const PER_SECOND = 200
const APP = `require('http').createServer((_, answer) => answer.end('ok')).listen(process.env.PORT, process.env.HOST)`

/** The baseline is a Node.js process that does nothing. */
export async function memoryTable(bench: Bench): Promise<void> {
  await using tier = new CostTier(bench)
  const bind = `${tier.ip(1)}:8443`
  const { cert_file, key_file } = await makeCertificate(tier, [tier.ip(1)])
  const certificates = write(
    tier,
    'site.pem',
    [cert_file, key_file].map(path => readFileSync(path, 'utf8')).join(''),
  )
  const http = { bind: new URL(tier.site).host, pool: 'web', tls: { bind, certificates } }
  const balancer = tier.balancer({}, {}, undefined, { frontends: { http } })
  const command = [process.execPath, write(tier, 'app.cjs', APP)]
  const servers = [2, 3].map(host => {
    const web = { command, env: { HOST: tier.ip(host) }, pool: 'web', port: 'auto' }
    return tier.muster(`web-${host}`, host, { cluster: { join: [tier.gossip(1)] }, services: { web } })
  })
  const empty = tier.spawn([tier.node, '-e', 'setInterval(() => {}, 1000)'])
  await untilReady(balancer, ['web-2', 'web-3'])
  const { agent, master, worker } = await pidsOf(balancer)
  const mibOf = (pid: number) => statusMib(pid, 'VmRSS')
  const measure = () => ({
    "a server's agent": Math.max(...servers.map(({ process }) => mibOf(process.identity.pid))),
    "a balancer's agent": mibOf(agent),
    'agent and HAProxy': mibOf(agent) + mibOf(master) + mibOf(worker),
    'an empty Node': mibOf(empty.identity.pid),
  })
  const print = (name: string, cells = Object.values(measure()).map(mib => mib.toFixed(0))) =>
    console.log(name.padEnd(16) + cells.map(cell => cell.padStart(20)).join(''))
  console.log()
  print('resident MiB', Object.keys(measure()))
  print('at the start')
  const load = { url: `https://${bind}/`, seconds: 60, perSecond: PER_SECOND / 2 }
  for (let minute = 1; minute <= bench.minutes; minute++) {
    await Promise.all([
      wrk(tier.directory, { method: 'GET', ...load }),
      wrk(tier.directory, { method: 'POST', ...load }),
      pause(5_000).then(() => tier.ask(balancer, 'restart', 'web', '--all-hosts')),
    ])
    print(`after ${minute} min`)
  }
  const last = measure()
  for (const name of ["a server's agent", "a balancer's agent"] as const)
    bench.ratio(`memory: ${name} / an empty Node`, last[name] / last['an empty Node'])
}
