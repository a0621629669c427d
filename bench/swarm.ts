/** Docker Swarm with its default settings, on three machines: a manager and two workers. */
import { Scope } from '../src/base/tools/index.ts'
import { EMPTY_IMAGE, HostEngines } from '../test/harness/host-engines.ts'
import { Machines } from '../test/harness/machines.ts'
import { WORKERS_APP } from '../test/harness/programs.ts'
import { Tier } from '../test/harness/tier.ts'
import { eventually } from '../test/harness/wait.ts'
import { askReplica, type SeenReplica } from './replicas.ts'

const MANAGER = 1
export const WORKER_HOSTS = [2, 3] as const
const HOSTS = [MANAGER, ...WORKER_HOSTS]
/** Slow polling doesn't affect the result, because the replicas report when they started listening. */
const POLL_MS = 1000

export class Swarm implements AsyncDisposable {
  readonly machines: Machines
  readonly #engines: HostEngines
  readonly #scope = new Scope()
  readonly #replicas: number

  private constructor(machines: Machines, replicas: number) {
    this.machines = machines
    this.#replicas = replicas
    const tier = new Tier(machines)
    tier.webapp = WORKERS_APP
    this.#engines = new HostEngines(tier)
    this.#scope.defer(() => this.#engines[Symbol.dispose]())
    this.#scope.use(tier)
  }

  /** Starts Docker on each machine, and creates a Swarm service that runs `WORKERS_APP`. */
  static async start(replicas: number): Promise<Swarm> {
    const swarm = new Swarm(await Machines.open(HOSTS), replicas)
    try {
      await swarm.#form()
      await swarm.#createService()
    } catch (failure) {
      await swarm[Symbol.asyncDispose]()
      throw failure
    }
    return swarm
  }

  /**
   * Waits until the powered-on machines run exactly the desired number of replicas, and all respond.
   */
  async untilComplete(): Promise<SeenReplica[]> {
    const living = HOSTS.filter(host => this.machines.hasPower(host))
    const all = async () => (await Promise.all(living.map(host => this.replicasOn(host)))).flat()
    return await eventually(all, replicas => replicas.length === this.#replicas, POLL_MS)
  }

  async replicasOn(host: number): Promise<SeenReplica[]> {
    const lines = await this.#engines.docker(host, 'ps', '--format={{.Ports}}')
    const ports = [...lines.matchAll(/0\.0\.0\.0:(\d+)/g)].map(([, port]) => port)
    const ip = this.machines.network.siteIpOf(host)
    return await Promise.all(ports.map(port => askReplica(`http://${ip}:${port}/`)))
  }

  /** Powers a machine on again, and waits until the manager can use it. */
  async boot(host: number): Promise<void> {
    await this.machines.boot(host)
    await this.#engines.start(host)
    await eventually(
      () => this.#engines.docker(MANAGER, 'node', 'ls', '--format={{.Status}}'),
      states => states.match(/^Ready$/gm)?.length === HOSTS.length,
    )
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#scope[Symbol.asyncDispose]()
  }

  async #form(): Promise<void> {
    const ip = this.machines.ip(MANAGER)
    await Promise.all(HOSTS.map(host => this.#engines.start(host)))
    await this.#engines.docker(MANAGER, 'swarm', 'init', `--advertise-addr=${ip}`)
    const token = await this.#engines.docker(MANAGER, 'swarm', 'join-token', '--quiet', 'worker')
    for (const host of WORKER_HOSTS)
      await this.#engines.docker(host, 'swarm', 'join', `--token=${token.trim()}`, `${ip}:2377`)
  }

  /** Publishes the ports in host mode, because Swarm's routing mesh needs IPVS in the kernel. */
  async #createService(): Promise<void> {
    const mounts = this.#engines.paths.map(path => `--mount=type=bind,src=${path},dst=${path},ro`)
    const flags = ['--detach', '--no-resolve-image', `--replicas=${this.#replicas}`, ...mounts]
    const port = ['--env=PORT=3000', '--publish=mode=host,target=3000']
    const command = [EMPTY_IMAGE, process.execPath, WORKERS_APP]
    await this.#engines.docker(MANAGER, 'service', 'create', ...flags, ...port, ...command)
  }
}
