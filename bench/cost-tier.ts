/** Helpers shared by the benchmarks that measure CPU time and memory. */
import { execFileSync } from 'node:child_process'
import { mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { bareLoopback } from '../test/harness/namespaces.ts'
import { programPath } from '../test/harness/programs.ts'
import { PORTS, CLUSTER_KEY, Tier, type TierAgent } from '../test/harness/tier.ts'
import { eventually } from '../test/harness/wait.ts'
import type { Bench } from './bench.ts'
import { packagedNode } from './idle.ts'
import { killAll } from './processes.ts'
import { write } from './proxies.ts'

export const SERVER_HOSTS = [11, 12, 13]

/**
 * A tier whose agents use the Node.js from Muster's Debian package, and whose processes the benchmark
 * can see in `/proc`.
 */
export class CostTier extends Tier {
  constructor({ directory }: Bench) {
    mkdirSync(directory, { recursive: true }) // An earlier tier of the same benchmark has removed it.
    super(bareLoopback(), PORTS, directory)
    this.node = packagedNode()
    this.defaultKey = CLUSTER_KEY
  }

  /**
   * Starts one Node.js process that acts as three servers. The result's `from` is the pool setting that
   * lists these servers.
   */
  startServers() {
    const ips = SERVER_HOSTS.map(host => this.ip(host))
    const { identity } = this.spawn([process.execPath, join(import.meta.dirname, 'web.mjs')], {
      HOST: ips.join(),
    })
    const addresses = ips.map(ip => `${ip}:3000`)
    const from = { file: write(this, 'servers.json', JSON.stringify([{ targets: addresses }])) }
    return { pid: identity.pid, addresses, from }
  }

  /**
   * Starts a server in its own network namespace, behind a WireGuard tunnel. `pids.tunnel` is the
   * wireguard-go process at the load balancer's end.
   */
  async startFarServer() {
    const server = this.spawn(
      [
        'unshare',
        '-n',
        'sh',
        '-c',
        `until ip link show far1; do sleep 0.1; done; exec "$@"`,
        'sh',
        process.execPath,
        join(import.meta.dirname, 'web.mjs'),
      ],
      { HOST: '0.0.0.0' },
    )
    const enter = ['nsenter', '-n', '-t', String(server.identity.pid)]
    const sh = (lines: string, far = false) =>
      execFileSync('env', [...(far ? enter : []), 'sh', '-ec', lines], {
        cwd: this.directory,
        stdio: 'pipe',
      })
    await eventually(() => server.output, Boolean)
    sh(
      `ip link add far0 type veth peer name far1 netns ${server.identity.pid}; umask 077; wg genkey >0.key; wg genkey >1.key`,
    )
    const ends = [0, 1].map(end =>
      this.spawn([...(end ? enter : []), programPath('wireguard-go'), '-f', `wgbench${end}`]),
    )
    for (const end of [0, 1]) {
      await eventually(
        () => sh(`wg show wgbench${end}`),
        () => true,
      )
      sh(
        `ip address add 203.0.113.${end + 1}/24 dev far${end}; ip link set far${end} up
        wg set wgbench${end} private-key ${end}.key listen-port 51820 peer $(wg pubkey <${1 - end}.key) endpoint 203.0.113.${2 - end}:51820 allowed-ips 10.213.213.${2 - end}
        ip address add 10.213.213.${end + 1}/24 dev wgbench${end}; ip link set wgbench${end} mtu 1380 up`,
        end === 1,
      )
    }
    const from = { file: write(this, 'far.json', JSON.stringify([{ targets: ['10.213.213.2:3000'] }])) }
    return { from, pids: { application: server.identity.pid, tunnel: ends[0]?.identity.pid ?? 0 } }
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    await super[Symbol.asyncDispose]()
    await killAll(this.directory)
  }
}

/**
 * Waits until all servers of a load balancer's pools are in rotation, and returns the PIDs of its agent
 * and of HAProxy's master and worker.
 */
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
