/** A real Docker Swarm with one manager and one worker. */
import { rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { EMPTY_IMAGE, HostEngines } from './host-engines.ts'
import { Machines } from './machines.ts'
import type { Tier } from './tier.ts'

export const MANAGER = 2
export const WORKER = 3
/** The overlay network that is created together with the swarm. */
export const OVERLAY = 'site'
const API_PORT = 2375

/** Reads the server name from a file, because a test can't choose the name of an individual task. */
const NAMED = 'SERVER_NAME=$(cat "$0") exec "$@"'

/** Creates three hosts: host 1 for the load balancer, a manager and a worker. Requires root. */
export const openSwarmHosts = () => Machines.open([1, MANAGER, WORKER], 'lan')

/**
 * The swarm is stopped with its tier. Nothing here uses the routing mesh, because that only works if
 * the kernel has IPVS.
 */
export class Swarm {
  readonly engines: HostEngines
  readonly #tier: Tier

  /** @param tier A tier that runs on the hosts from `openSwarmHosts`. */
  constructor(tier: Tier) {
    this.#tier = tier
    this.engines = new HostEngines(tier)
    tier.scope.defer(() => this.engines[Symbol.dispose]())
  }

  /** Returns the address of a host's Docker API, in the format of `DOCKER_HOST`. */
  addressOf(host: number): string {
    return `tcp://${this.#tier.ip(host)}:${API_PORT}`
  }

  /** Starts the swarm. `flags` and `env` apply only to the manager's `dockerd`. */
  async start(flags: readonly string[] = [], env: Record<string, string> = {}): Promise<void> {
    this.nameNextTasks('task')
    await Promise.all([this.#startManager(flags, env), this.#startEngine(WORKER)])
    const token = await this.docker('swarm join-token --quiet worker')
    await this.engines.docker(WORKER, 'swarm', 'join', '--token', token, this.#tier.ip(MANAGER))
  }

  /**
   * Restarts the killed manager as a new, empty swarm. The worker isn't part of the new swarm, and its
   * tasks keep running.
   */
  async startEmpty(): Promise<void> {
    // Kill the manager's remaining processes, such as containerd.
    await this.#tier.signal(-1, 'KILL', MANAGER).catch(() => undefined)
    rmSync(dirname(this.engines.socketOf(MANAGER)), { recursive: true })
    await this.#startManager()
  }

  /**
   * Runs a `docker` command on the manager, and returns its output.
   * @param words Arguments, which are split at spaces.
   */
  async docker(words: string, ...more: string[]): Promise<string> {
    return (await this.engines.docker(MANAGER, ...words.split(' '), ...more)).trim()
  }

  async nodeId(host: number): Promise<string> {
    return (await this.engines.docker(host, 'info', '--format={{.Swarm.NodeID}}')).trim()
  }

  /**
   * Creates a service that runs `tier.webapp`. `Tier.executed` lists the POST requests that it
   * executes.
   * @param options Extra options for `docker service create`.
   */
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

  /** Sets the server name that tasks started from now on put in their responses. */
  nameNextTasks(name: string): void {
    writeFileSync(this.#nameFile, name)
  }

  get #nameFile(): string {
    return join(this.#tier.directory, 'task-name')
  }

  async #startManager(flags: readonly string[] = [], env: Record<string, string> = {}): Promise<void> {
    await this.#startEngine(MANAGER, flags, env)
    // Use another address pool, because the default range for overlay networks includes the tier's LAN.
    await this.docker(
      `swarm init --advertise-addr=${this.#tier.ip(MANAGER)} --default-addr-pool=10.99.0.0/16`,
    )
    await this.docker(`network create --driver=overlay --attachable ${OVERLAY}`)
  }

  /**
   * Unless it gets `--tls=false`, a `dockerd` that listens on TCP without TLS pauses for 15 s at
   * startup, so that people notice its warning.
   */
  async #startEngine(host: number, flags: readonly string[] = [], env = {}): Promise<void> {
    const tls = flags.includes('--tlsverify') ? [] : ['--tls=false']
    await this.engines.start(host, [`--host=${this.addressOf(host)}`, ...tls, ...flags], env)
  }
}
