/**
 * The cluster for the demo's scripted scenario: a load balancer, and three hosts that share the
 * replicas of `web`.
 */
import { apiRequest, type ScaleReport } from '../../cluster/api/index.ts'
import { buildLoginLink } from '../commands/dashboard.ts'
import { getInvokingUserName } from '../options/user-name.ts'
import { type Sandbox, type SandboxAgent, WORKERS_APP } from '../../sandbox/index.ts'

export const HOSTS = 3
/**
 * The demo's `scale` setting. `down_after` is much shorter than its default of 10 minutes. A replica
 * with 4 workers handles 20 requests per second.
 */
export const SCALE = { min: 3, max: 12, concurrency: 4, down_after: '15s' }
const WORK_MS = 200

export interface Replicas {
  /** The load balancer's scaling report, as shown by `muster status`. */
  readonly report: ScaleReport
  /** The addresses of the servers that are in rotation, including their ports. */
  readonly inRotation: readonly string[]
}

export class DemoCluster {
  readonly balancer: SandboxAgent
  /** The hosts that have not been killed. */
  hosts: readonly SandboxAgent[]
  readonly #sandbox: Sandbox

  /** Starts the agents, without waiting for them to come up. */
  constructor(sandbox: Sandbox, dashboardPort: number) {
    this.#sandbox = sandbox
    const dashboard = { listen: `${sandbox.ip(1)}:${dashboardPort}` }
    this.balancer = sandbox.startBalancer('slots', { dashboard })
    this.hosts = Array.from({ length: HOSTS }, (_, index) => {
      const name = `host-${index + 1}`
      const host = index + 2
      return sandbox.addHost(name, host, {
        services: { web: buildServiceConfig(sandbox, name, host) },
      })
    })
  }

  /**
   * Returns a link that opens the dashboard.
   * @throws if the load balancer's agent isn't responding
   */
  async dashboardLink(): Promise<string> {
    const order = { role: 'operator', user: getInvokingUserName() } as const
    return buildLoginLink(await apiRequest(this.balancer.socket, 'POST /v1/keys', order))
  }

  /**
   * Reads the current state of the replicas from the load balancer. Returns undefined until a host has
   * joined.
   */
  async fetchReplicas(): Promise<Replicas | undefined> {
    const status = await this.balancer.status()
    const [report] = status.scale ?? []
    const servers = status.balancer?.pools[0]?.servers ?? []
    const inRotation = servers.filter(({ state }) => state === 'ready').map(({ address }) => address)
    return report && { report, inRotation }
  }

  /** Finds a running replica, for the user to kill. */
  async findReplica(): Promise<{ readonly host: string; readonly pid: number } | undefined> {
    for (const host of this.hosts) {
      const { services } = await host.status()
      const pid = services.find(({ state }) => state === 'ready')?.pid
      if (pid !== undefined) return { host: host.name, pid }
    }
    return undefined
  }

  /** Kills the agent and all replicas of a host. Resolves when they are gone. */
  async killHost(host: SandboxAgent): Promise<void> {
    this.hosts = this.hosts.filter(other => other !== host)
    await this.#sandbox.killHost(host)
  }
}

function buildServiceConfig(sandbox: Sandbox, name: string, host: number): object {
  const env = {
    HOST: sandbox.ip(host),
    SERVER_NAME: name,
    SERVER_LEDGER: `${sandbox.directory}/${name}.ledger`,
    WORKERS: String(SCALE.concurrency),
    WORK_MS: String(WORK_MS),
  }
  const command = [process.execPath, WORKERS_APP]
  return { command, env, pool: 'web', port: 'auto', ready: { http: '/' }, scale: SCALE }
}
