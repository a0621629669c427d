/**
 * A load balancer and servers that find each other through gossip, using either Muster or a typical
 * hand-made setup of Serf, shell scripts and HAProxy.
 */
import { once } from 'node:events'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { apiRequest, type AgentStatus } from '../src/cluster/api/index.ts'
import type { TierHosts } from '../test/harness/namespaces.ts'
import { MUSTER, programPath } from '../test/harness/programs.ts'
import { TestProcess } from '../test/harness/test-process.ts'
import { type MusterConfig, PORTS, Tier, type TierAgent } from '../test/harness/tier.ts'
import { eventually } from '../test/harness/wait.ts'
import { serving } from './haproxy.ts'
import { killAll } from './processes.ts'

const HANDLERS = resolve(import.meta.dirname, 'hand-made')
const WEB = resolve(import.meta.dirname, 'web.mjs')
const BALANCER_HOST = 1
const STOP_MS = 5_000

export type Make = 'muster' | 'hand-made'

/** A server whose web process can be killed. */
export interface Crashable {
  readonly ip: string
  readonly agent: TestProcess
  /** Returns the current PID of the web process. */
  webPid(): Promise<number>
  /** Restarts the web process, unless Muster supervises it. */
  revive(): void
}

/** Runs the steps of a benchmark on a tier, with either Muster or the hand-made setup. */
export class Chain implements AsyncDisposable {
  readonly make: Make
  readonly #tier: Tier
  readonly #supervising: TestProcess[] = []
  #balancer: TestProcess | undefined

  /**
   * @param hosts must not be shared with another chain, because the processes that a killed agent
   * leaves running still hold their addresses
   */
  constructor(make: Make, hosts: TierHosts, directory: string) {
    this.make = make
    this.#tier = new Tier(hosts, PORTS, directory)
    mkdirSync(directory, { recursive: true })
  }

  get site(): string {
    return `http://${this.ip(BALANCER_HOST)}:8080/`
  }

  /** The path of HAProxy's admin socket. */
  get adminSocket(): string {
    return join(this.#tier.directory, this.make === 'muster' ? 'lb/r/haproxy.sock' : 'haproxy.sock')
  }

  /** The load balancer's agent. */
  get balancer(): TestProcess {
    if (this.#balancer === undefined) throw new Error(`${this.make}: no balancer has been started`)
    return this.#balancer
  }

  ip(host: number): string {
    return this.#tier.ip(host)
  }

  startBalancer(): void {
    this.#balancer = this.make === 'muster' ? this.#musterBalancer() : this.#handMadeBalancer()
  }

  /**
   * Waits until HAProxy responds. The hand-made setup only starts HAProxy once it handles a join, so
   * for that setup this waits until the Serf agent is running.
   */
  async untilBalancing(): Promise<void> {
    const isByHand = this.make === 'hand-made'
    await eventually(
      async () =>
        isByHand ? this.balancer.output.includes('agent running') : await serving(this.adminSocket),
      Boolean,
    )
  }

  /**
   * Counts the members that the load balancer's agent considers failed. For the hand-made setup, it
   * counts all failures since the agent started.
   */
  async failed(): Promise<number> {
    if (this.make === 'hand-made') return this.balancer.output.split('EventMemberFailed').length - 1
    const status: AgentStatus = await apiRequest(
      join(this.#tier.directory, 'lb/a.sock'),
      'GET /v1/status',
    )
    return status.members.failed
  }

  /** Starts a web server without an agent, and waits until it responds. */
  async web(host: number): Promise<TestProcess> {
    const web = this.webStarting([host])
    await eventually(
      () => fetch(`http://${this.ip(host)}:3000/`),
      response => response.ok,
    )
    return web
  }

  /**
   * Starts one web server process for all of `hosts`, which must be addresses of the same machine.
   * Doesn't wait for it to listen.
   */
  webStarting(hosts: readonly number[]): TestProcess {
    return this.#tier.spawn(
      [process.execPath, WEB],
      { HOST: hosts.map(host => this.ip(host)).join() },
      hosts[0],
    )
  }

  /**
   * Starts an agent that has only a role tag, using the same flags for Muster and Serf.
   * @param host the agent's host. Unless it is the load balancer's host, the agent joins the cluster
   * @param joins the address and port to join. Defaults to the load balancer
   */
  agent(host: number, joins = `${this.ip(BALANCER_HOST)}:7946`): TestProcess {
    const own = join(this.#tier.directory, `n${host}`)
    const ip = this.ip(host)
    const program = this.make === 'muster' ? [process.execPath, MUSTER] : [programPath('serf')]
    const flags = [
      'agent',
      `-node=n${host}`,
      `-bind=${ip}:7946`,
      `-rpc-addr=${ip}:7373`,
      '-tag',
      'role=backend',
    ]
    const joined = host === BALANCER_HOST ? [] : [`-join=${joins}`]
    const env = { MUSTER_STATE_DIR: `${own}/s`, MUSTER_RUN_DIR: `${own}/r` }
    return this.#tier.spawn([...program, ...flags, ...joined], env, host)
  }

  /**
   * Starts an agent and a web process that the benchmark can kill. Muster supervises the web process,
   * while in the hand-made setup nothing does.
   */
  async crashable(host: number): Promise<Crashable> {
    if (this.make === 'muster') return this.#supervised(host)
    let web = await this.web(host)
    const agent = this.agent(host)
    const ip = this.ip(host)
    const revive = (): void => {
      web = this.webStarting([host])
    }
    return { ip, agent, revive, webPid: () => Promise.resolve(web.child.pid as number) }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    // Use SIGTERM, because an agent that gets SIGKILL leaves its services running.
    for (const agent of this.#supervising) agent.child.kill('SIGTERM')
    const stopped = Promise.all(this.#supervising.map(agent => agent.exited))
    await Promise.race([stopped, pause(STOP_MS, undefined, { ref: false })])
    await this.#tier[Symbol.asyncDispose]()
    await killAll(`${this.#tier.directory}/`, 'haproxy.cfg')
  }

  #musterBalancer(): TestProcess {
    const site = `${this.ip(BALANCER_HOST)}:8080`
    const config = {
      node: { name: 'lb', tags: { role: 'balancer' } },
      balancer: { stats: false, frontends: { http: { bind: site, pool: 'web' } }, pools: { web: {} } },
    }
    return this.#configured('lb', BALANCER_HOST, config).process
  }

  #handMadeBalancer(): TestProcess {
    writeFileSync(join(this.#tier.directory, 'members'), '')
    const ip = this.ip(BALANCER_HOST)
    const handlers = [
      `-event-handler=member-join=bash ${HANDLERS}/member-join.sh`,
      `-event-handler=member-leave,member-failed=bash ${HANDLERS}/member-leave.sh`,
    ]
    const flags = [
      'agent',
      '-node=lb',
      `-bind=${ip}:7946`,
      `-rpc-addr=${ip}:7373`,
      '-tag',
      'role=balancer',
    ]
    const env = { CHAIN_DIR: this.#tier.directory, CHAIN_SITE: `${ip}:8080` }
    return this.#tier.spawn([programPath('serf'), ...flags, ...handlers], env, BALANCER_HOST)
  }

  #supervised(host: number): Crashable {
    const ip = this.ip(host)
    const command = [process.execPath, WEB]
    const service = { command, env: { HOST: ip }, pool: 'web', port: 3000, ip, ready: { tcp: true } }
    const config = { node: { name: `n${host}` }, services: { web: service } }
    const { process: agent, socket } = this.#configured(`n${host}`, host, config, BALANCER_HOST)
    this.#supervising.push(agent)
    const webPid = async (): Promise<number> => {
      const status: AgentStatus = await apiRequest(socket, 'GET /v1/status')
      const pid = status.services.find(service => service.name === 'web')?.pid
      if (pid === undefined) throw new Error(`n${host} has no web process`)
      return pid
    }
    return { ip, agent, webPid, revive: () => undefined }
  }

  #configured(name: string, host: number, config: MusterConfig, joins?: number): TierAgent {
    const cluster = { rpc: false, join: joins === undefined ? [] : [this.#tier.gossip(joins)] }
    return this.#tier.muster(name, host, { ...config, cluster })
  }
}

/**
 * Waits for a process to exit after it was told to stop.
 * @throws if that takes longer than `withinMs`
 */
export async function ended(started: TestProcess, withinMs: number): Promise<void> {
  if (started.child.exitCode !== null || started.child.signalCode !== null) return
  await once(started.child, 'exit', { signal: AbortSignal.timeout(withinMs) })
}
