/** A balancer and its servers, joined by gossip: by Muster, or by what people put together by hand. */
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
  /** The pid of its web process, now. */
  webPid(): Promise<number>
  /** Starts the web process again where nobody else does. */
  revive(): void
}

/** The steps of a benchmark on a tier, for either make. */
export class Chain implements AsyncDisposable {
  readonly make: Make
  readonly #tier: Tier
  readonly #supervising: TestProcess[] = []
  #balancer: TestProcess | undefined

  /** @param hosts its own. What a killed agent of another chain leaves running still has its addresses */
  constructor(make: Make, hosts: TierHosts, directory: string) {
    this.make = make
    this.#tier = new Tier(hosts, PORTS, directory)
    mkdirSync(directory, { recursive: true })
  }

  get site(): string {
    return `http://${this.ip(BALANCER_HOST)}:8080/`
  }

  /** HAProxy's socket for commands. */
  get adminSocket(): string {
    return join(this.#tier.directory, this.make === 'muster' ? 'lb/r/haproxy.sock' : 'haproxy.sock')
  }

  /** The balancer's agent. */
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

  /** Waits until HAProxy answers or, by hand, where it starts with the first server, until the agent runs. */
  async untilBalancing(): Promise<void> {
    const isByHand = this.make === 'hand-made'
    await eventually(
      async () =>
        isByHand ? this.balancer.output.includes('agent running') : await serving(this.adminSocket),
      Boolean,
    )
  }

  /** Counts the failed members that the balancer's agent knows; by hand, failures since its start. */
  async failed(): Promise<number> {
    if (this.make === 'hand-made') return this.balancer.output.split('EventMemberFailed').length - 1
    const status: AgentStatus = await apiRequest(
      join(this.#tier.directory, 'lb/a.sock'),
      'GET /v1/status',
    )
    return status.members.failed
  }

  /** A web server that listens, without an agent. */
  async web(host: number): Promise<TestProcess> {
    const web = this.webStarting([host])
    await eventually(
      () => fetch(`http://${this.ip(host)}:3000/`),
      response => response.ok,
    )
    return web
  }

  /** One web server on all of these hosts, which have to be one; it may not listen yet. */
  webStarting(hosts: readonly number[]): TestProcess {
    return this.#tier.spawn(
      [process.execPath, WEB],
      { HOST: hosts.map(host => this.ip(host)).join() },
      hosts[0],
    )
  }

  /**
   * An agent with nothing but a role, by the same flags in both chains.
   * @param host joins the balancer's host, unless it is that itself
   * @param joins address and port to join instead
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

  /** A server with an agent, whose web process is there to be killed; Muster supervises it, by hand nobody does. */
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
    for (const agent of this.#supervising) agent.child.kill('SIGTERM') // killed, it would leave its services running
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

/** Waits for the end of a process that was told to end. @throws when it takes longer than `withinMs` */
export async function ended(started: TestProcess, withinMs: number): Promise<void> {
  if (started.child.exitCode !== null || started.child.signalCode !== null) return
  await once(started.child, 'exit', { signal: AbortSignal.timeout(withinMs) })
}
