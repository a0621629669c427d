/** A real Swarm of two Docker engines. */
import { rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { EMPTY_IMAGE, HostEngines } from './host-engines.ts'
import { Machines } from './machines.ts'
import type { Tier } from './tier.ts'

export const MANAGER = 2
export const WORKER = 3
/** An overlay network that the swarm has from its start. */
export const OVERLAY = 'site'
const API_PORT = 2375

/** A task has no name of its own that a test can choose, so it reads one from a file. */
const NAMED = 'SERVER_NAME=$(cat "$0") exec "$@"'

/** Opens host 1 for the balancer, a manager and a worker. Needs root. */
export const openSwarmHosts = () => Machines.open([1, MANAGER, WORKER], 'lan')

/** Ends with its tier. The routing mesh works only if the kernel has IPVS, so nothing here uses it. */
export class Swarm {
  readonly engines: HostEngines
  readonly #tier: Tier

  /** @param tier on the hosts of `openSwarmHosts` */
  constructor(tier: Tier) {
    this.#tier = tier
    this.engines = new HostEngines(tier)
    tier.scope.defer(() => this.engines[Symbol.dispose]())
  }

  /** The address of an engine's API, as in `DOCKER_HOST`. */
  addressOf(host: number): string {
    return `tcp://${this.#tier.ip(host)}:${API_PORT}`
  }

  /** @param flags and `env` are for the manager's `dockerd` */
  async start(flags: readonly string[] = [], env: Record<string, string> = {}): Promise<void> {
    this.nameNextTasks('task')
    await Promise.all([this.#startManager(flags, env), this.#startEngine(WORKER)])
    const token = await this.docker('swarm join-token --quiet worker')
    await this.engines.docker(WORKER, 'swarm', 'join', '--token', token, this.#tier.ip(MANAGER))
  }

  /** Starts the killed manager as a new swarm. The worker is not in it, and its tasks go on. */
  async startEmpty(): Promise<void> {
    await this.#tier.signal(-1, 'KILL', MANAGER).catch(() => undefined) // its containerd
    rmSync(dirname(this.engines.socketOf(MANAGER)), { recursive: true })
    await this.#startManager()
  }

  /** Runs the command `docker` for the manager. @param words are split at spaces. @returns its output */
  async docker(words: string, ...more: string[]): Promise<string> {
    return (await this.engines.docker(MANAGER, ...words.split(' '), ...more)).trim()
  }

  async nodeId(host: number): Promise<string> {
    return (await this.engines.docker(host, 'info', '--format={{.Swarm.NodeID}}')).trim()
  }

  /** Creates a service that runs `tier.webapp`. `Tier.executed` has its POSTs. @param options of `docker service create` */
  async createService(name: string, ...options: string[]): Promise<void> {
    const { directory, node, webapp, ports } = this.#tier
    const env = {
      HOST: '0.0.0.0',
      PORT: ports.web,
      SERVER_IP: 'unknown',
      SERVER_LEDGER: join(directory, 'tasks.ledger'),
    }
    const command = [EMPTY_IMAGE, 'sh', '-c', NAMED, this.#nameFile, node, webapp]
    await this.docker(
      `service create --detach --no-resolve-image --endpoint-mode=dnsrr --name=${name}`,
      ...Object.entries(env).map(pair => `--env=${pair.join('=')}`),
      ...this.engines.paths.map(path => `--mount=type=bind,src=${path},dst=${path},readonly`),
      `--mount=type=bind,src=${directory},dst=${directory}`,
      ...options,
      ...command,
    )
  }

  /** The tasks that start from now on answer with this name. */
  nameNextTasks(name: string): void {
    writeFileSync(this.#nameFile, name)
  }

  get #nameFile(): string {
    return join(this.#tier.directory, 'task-name')
  }

  async #startManager(flags: readonly string[] = [], env: Record<string, string> = {}): Promise<void> {
    await this.#startEngine(MANAGER, flags, env)
    // The LAN of the tier is in the default range of overlay networks.
    await this.docker(
      `swarm init --advertise-addr=${this.#tier.ip(MANAGER)} --default-addr-pool=10.99.0.0/16`,
    )
    await this.docker(`network create --driver=overlay --attachable ${OVERLAY}`)
  }

  /** Without `--tls=false`, an engine with an open port waits 15 s, so that people read its warning. */
  async #startEngine(host: number, flags: readonly string[] = [], env = {}): Promise<void> {
    const tls = flags.includes('--tlsverify') ? [] : ['--tls=false']
    await this.engines.start(host, [`--host=${this.addressOf(host)}`, ...tls, ...flags], env)
  }
}
