/** The parts that the tables about CPU time and memory share. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { bareLoopback } from '../harness/namespaces.ts'
import { PORTS, CLUSTER_KEY, Tier, type TierAgent } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'
import type { Bench } from './bench.ts'
import { packagedNode } from './idle.ts'
import { killAll } from './processes.ts'
import { write } from './proxies.ts'

export const SERVER_HOSTS = [11, 12, 13]

/** A tier whose agents run on the Node of the Debian package, and whose processes the benchmark can see. */
export class CostTier extends Tier {
  constructor({ directory }: Bench) {
    super(bareLoopback(), PORTS, directory)
    this.node = packagedNode()
    this.defaultKey = CLUSTER_KEY
  }

  /** Starts one Node process that answers as three servers. `from` is the setting of a pool that lists them. */
  startServers() {
    const ips = SERVER_HOSTS.map(host => this.ip(host))
    const { identity } = this.spawn([process.execPath, join(import.meta.dirname, 'web.mjs')], {
      HOST: ips.join(),
    })
    const addresses = ips.map(ip => `${ip}:3000`)
    const from = { file: write(this, 'servers.json', JSON.stringify([{ targets: addresses }])) }
    return { pid: identity.pid, addresses, from }
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    await super[Symbol.asyncDispose]()
    await killAll(this.directory)
  }
}

/** Waits until all pools of a balancer are in traffic, and returns its processes. */
export async function pidsOf(
  balancer: TierAgent,
): Promise<Record<'agent' | 'master' | 'worker', number>> {
  const status = await eventually(
    () => balancer.status(),
    status =>
      status.balancer?.pools.every(
        ({ servers }) => servers.length > 0 && servers.every(({ state }) => state === 'ready'),
      ) === true,
  )
  const master = status.balancer?.haproxy.pid as number
  const worker = Number(readFileSync(`/proc/${master}/task/${master}/children`, 'utf8'))
  return { agent: balancer.process.identity.pid, master, worker }
}
