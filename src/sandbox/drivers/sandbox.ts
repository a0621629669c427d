import { randomBytes } from 'node:crypto'
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  writeFileSync,
} from 'node:fs'
import { getPriority, tmpdir } from 'node:os'
import { join } from 'node:path'
import { createPlaceholderPem } from '../../balancer/acme/index.ts'
import { type AgentStatus, apiRequest, NotFoundError } from '../../cluster/api/index.ts'
import {
  type Address,
  type Clock,
  formatAddress,
  identifyProcess,
  type ProcessIdentity,
  signalProcess,
} from '../../base/tools/index.ts'
import { get } from './get.ts'
import { carefulTemplate, handWrittenTemplate } from '../templates.ts'
import { DEMO_MARKER_ENV, findProcessesWithEnv, cleanUpDemo } from './leftovers.ts'
import { MUSTER, WEBAPP } from '../programs.ts'
import { ChildProgram } from './child-program.ts'
import { canListen, type Ports } from './ports.ts'
import { waitUntilGone } from './processes.ts'

export interface SandboxConfig {
  readonly directory: string
  /** The ID that marks all processes of this demo. */
  readonly run: string
  readonly ports: Ports
  /** Makes the web servers exit immediately on SIGTERM, even during a request. */
  readonly diesAtOnce: boolean
}

/**
 * The HAProxy template to use. `slots` and `named` are built in, `classic` resembles a handwritten
 * template, and `file` is a template file that `writeTemplate` can change.
 */
export type SandboxTemplate = 'slots' | 'named' | 'classic' | 'file'

/** An agent that runs from the `muster.yaml` in its directory. */
export interface SandboxAgent {
  readonly name: string
  readonly ip: string
  readonly directory: string
  /** The unix socket of the agent's API. */
  readonly socket: string
  readonly process: ChildProgram
  /**
   * Fetches the agent's status.
   * @throws If the agent can't be reached.
   */
  status(): Promise<AgentStatus>
}

/** The sections of an agent's `muster.yaml` that differ between the agents of a sandbox. */
export interface AgentSections {
  readonly node?: object
  readonly balancer?: object
  readonly services?: object
  readonly dashboard?: object
}

export interface SandboxServer {
  readonly name: string
  readonly host: number
  readonly ip: string
  readonly port: number
  agent: SandboxAgent
  /** The web server's process. Only set if the agent doesn't supervise the web server. */
  readonly plain: ChildProgram | undefined
}

/**
 * An environment variable that marks an agent started by `addHost` and all of its processes, so that
 * `killHost` can find them.
 */
const HOST_MARK = 'DEMO_HOST_OF_MUSTER'
/** The socket's name is short, because a Unix socket path is limited to 108 bytes. */
const API_SOCKET = 'a.sock'
const HOST_LAST = 250
/**
 * The number of server slots in HAProxy. A crashed server keeps its slot for a while, and this many
 * slots last for an hour of crashes without a reload.
 */
const SLOTS = 160

/**
 * A cluster on this machine, with a load balancer on 127.0.0.1 and servers on 127.0.0.2 and up. It
 * needs no namespaces, so any user can run it. An environment variable marks all of its processes, so
 * that they can be found and killed even after they have lost their parent.
 */
export class Sandbox implements AsyncDisposable {
  readonly directory: string
  readonly ports: Ports
  readonly servers: SandboxServer[] = []
  readonly #config: SandboxConfig
  readonly #clock: Clock
  readonly #clusterKey = randomBytes(32).toString('base64')
  readonly #children: ChildProgram[] = []
  #balancer: SandboxAgent | undefined
  #nextHost = 2
  #template: SandboxTemplate = 'slots'
  #queueMs = 5000

  constructor(config: SandboxConfig, clock: Clock) {
    this.directory = config.directory
    this.ports = config.ports
    this.#config = config
    this.#clock = clock
  }

  /** Returns the loopback address of a host. The load balancer is host 1. */
  ip(host: number): string {
    return `127.0.0.${host}`
  }

  get site(): string {
    return `http://${this.ip(1)}:${this.ports.site}/`
  }

  get httpsAddress(): Address {
    return { ip: this.ip(1), port: this.ports.https }
  }

  get statsUrl(): string {
    return `http://${this.ip(1)}:${this.ports.stats}/`
  }

  get balancerAgent(): SandboxAgent {
    if (this.#balancer === undefined) throw new Error('the load balancer has not been started')
    return this.#balancer
  }

  /**
   * Makes the load balancer serve HTTPS too, and trust the proxies on this machine. Call this before
   * `startBalancer`.
   */
  async enableHttps(): Promise<void> {
    writeFileSync(this.#pemPath, await createPlaceholderPem(), { mode: 0o600 })
  }

  /** Starts the load balancer's agent, or restarts it after it was killed. */
  startBalancer(template: SandboxTemplate = this.#template, more: AgentSections = {}): SandboxAgent {
    this.#template = template
    const site = `${this.ip(1)}:${this.ports.site}`
    const stats = `${this.ip(1)}:${this.ports.stats}`
    if (template === 'classic')
      writeFileSync(this.#templatePath, handWrittenTemplate({ site, stats, webPort: this.ports.web }))
    else if (template === 'file' && !existsSync(this.#templatePath)) this.writeTemplate(0)
    const haproxy = join(this.directory, 'haproxy')
    const https = existsSync(this.#pemPath) && {
      tls: { bind: formatAddress(this.httpsAddress), certificates: [this.#pemPath] },
      redirect_to_https: false,
    }
    this.#balancer = this.#startAgent('balancer', 1, {
      ...more,
      node: { tags: { role: 'balancer' } },
      balancer: {
        template: ['slots', 'named'].includes(template) ? template : this.#templatePath,
        ...(existsSync(haproxy) ? { haproxy } : {}),
        stats,
        ...(https && { trusted_proxies: ['127.0.0.0/8'] }),
        frontends: { http: { bind: site, pool: 'web', ...https } },
        pools: this.#pools(),
      },
    })
    return this.#balancer
  }

  /**
   * Changes the pool's queue timeout, which requires an HAProxy reload. Rewrites the agent's
   * configuration and sends SIGHUP.
   */
  changeQueueTimeout(ms: number): void {
    this.#queueMs = ms
    this.#updateAgentConfig(this.balancerAgent, config => {
      config.balancer = { ...config.balancer, pools: this.#pools() }
    })
  }

  /** Returns the contents of HAProxy's current configuration file. */
  readHaproxyConfig(): string {
    return readFileSync(join(this.directory, 'balancer/s/haproxy.cfg'), 'utf8')
  }

  /** Starts another server and its agent on the next loopback address whose ports are free. */
  async addServer(): Promise<SandboxServer> {
    const { host, name } = await this.#allocateServerHost()
    const command = [process.execPath, WEBAPP]
    const env = this.#webEnv(name, host)
    const web = { command, env, pool: 'web', port: this.ports.web, ready: { http: '/' } }
    const agent = this.#startAgent(name, host, { services: { web } })
    return this.#registerServer({ name, host, agent, plain: undefined })
  }

  /**
   * Starts another server that its agent doesn't supervise. The server is announced only through the
   * agent's tags, as it would be with HashiCorp's Serf.
   */
  async addUnsupervisedServer(): Promise<SandboxServer> {
    const { host, name } = await this.#allocateServerHost()
    const plain = this.#startProgram(
      `${name}-web`,
      [process.execPath, WEBAPP],
      this.#webEnv(name, host),
    )
    const node = { tags: this.#unsupervisedServerTags(1) }
    const agent = this.#startAgent(name, host, { node })
    return this.#registerServer({ name, host, agent, plain })
  }

  /**
   * Changes the `weight` tag of a server that was added with `addUnsupervisedServer`. Rewrites the agent's
   * configuration and sends SIGHUP.
   */
  changeWeight(server: SandboxServer, weight: number): void {
    this.#updateAgentConfig(server.agent, config => {
      config.node = { ...config.node, tags: this.#unsupervisedServerTags(weight) }
    })
  }

  /**
   * Reads a server's current weight from HAProxy's statistics. Returns undefined if HAProxy doesn't
   * have the server.
   */
  async readWeight(server: SandboxServer): Promise<number | undefined> {
    const { body } = await get(`${this.statsUrl};csv`)
    const [head = [], ...rows] = body.split('\n').map(line => line.split(','))
    const [name, weight] = ['svname', 'weight'].map(column => head.indexOf(column))
    const inPool = (await this.balancerAgent.status()).balancer?.pools[0]?.servers.find(
      ({ name }) => name === server.name,
    )
    const row = rows.find(cells => cells[name as number] === (inPool?.slot ?? server.name))
    return row === undefined ? undefined : Number(row[weight as number])
  }

  /**
   * Writes the template file. Once HAProxy uses the new template, responses carry the number
   * `generation` in the `x-generation` header, so that a client can tell which version of the template
   * is active.
   * @param flaw Text to append to the template, to make it invalid on purpose.
   */
  writeTemplate(generation: number, flaw = ''): void {
    replaceFile(this.#templatePath, carefulTemplate(generation) + flaw)
  }

  /**
   * Copies the HAProxy executable to where `startBalancer` looks for it. An existing copy is replaced,
   * as in a package upgrade.
   */
  installHaproxy(from: string): void {
    const path = join(this.directory, 'haproxy')
    copyFileSync(from, `${path}.new`)
    renameSync(`${path}.new`, path)
  }

  /** Returns HAProxy's master process, as reported by the load balancer's agent. */
  async findHaproxyProcess(): Promise<ProcessIdentity> {
    const pid = (await this.balancerAgent.status()).balancer?.haproxy.pid
    const identity = pid === undefined ? undefined : identifyProcess(pid)
    if (identity === undefined) throw new Error('HAProxy is not running')
    return identity
  }

  /**
   * Drains a server, as `muster drain` does. Call it repeatedly to poll the same drain.
   * @returns True once the drain has finished.
   */
  async drain(server: SandboxServer): Promise<boolean> {
    const order = { server: server.name, user: 'prove', reason: 'muster prove' }
    return (await apiRequest(this.balancerAgent.socket, 'POST /v1/drain', order)).done
  }

  /**
   * Undoes a server's drain. Safe to call repeatedly.
   * @returns True if the server is no longer drained.
   */
  async undrain(server: SandboxServer): Promise<boolean> {
    const { socket } = this.balancerAgent
    const target = { server: server.name }
    const order = { ...target, user: 'prove' }
    await apiRequest(socket, 'DELETE /v1/drain', order).catch((failure: unknown) => {
      // Ignore "not found", because the drain may already have been undone. The request below checks
      // whether it really is gone.
      if (!(failure instanceof NotFoundError)) throw failure
    })
    const { drains, silent } = await apiRequest(socket, 'GET /v1/drains', target)
    return drains.length === 0 && silent.length === 0
  }

  /**
   * Copies the logs and HAProxy's configuration to a directory that outlives the sandbox, and returns
   * that directory's path.
   */
  keepLogs(): string {
    const kept = mkdtempSync(join(tmpdir(), 'muster-prove-logs-'))
    const logs = readdirSync(this.directory).filter(name => name.endsWith('.log'))
    for (const name of logs) copyFileSync(join(this.directory, name), join(kept, name))
    writeFileSync(join(kept, 'haproxy.cfg'), this.readHaproxyConfig())
    return kept
  }

  /** Restarts a server's agent while its web server is still running. */
  restartAgent(server: SandboxServer): void {
    server.agent = this.#runAgent(server.name, server.host)
  }

  /** Restarts a stopped server, and adds it back to `servers`. */
  restartServer(server: SandboxServer): void {
    this.restartAgent(server)
    this.servers.push(server)
  }

  /**
   * Stops an agent with a handover, which leaves its HAProxy and services running. Resolves when the
   * agent has exited.
   */
  async handOver(agent: SandboxAgent): Promise<void> {
    await apiRequest(agent.socket, 'POST /v1/handover')
    await agent.process.exited
  }

  /** Kills a server's agent with SIGKILL. Its web server keeps running. */
  async killAgent(server: SandboxServer): Promise<void> {
    signalProcess(server.agent.process.identity, 'SIGKILL')
    await waitUntilGone(this.#clock, [server.agent.process.identity])
  }

  /**
   * Freezes a server and its agent with SIGSTOP.
   * @returns A function that resumes them.
   */
  async freeze(server: SandboxServer): Promise<() => void> {
    const web = await this.findWebProcess(server)
    const all = [web, server.agent.process.identity].filter(identity => identity !== undefined)
    for (const identity of all) signalProcess(identity, 'SIGSTOP')
    return () => {
      for (const identity of all) signalProcess(identity, 'SIGCONT')
    }
  }

  /**
   * Sends SIGTERM to a server's agent, which drains the server and leaves the cluster. Resolves when
   * the agent has exited.
   */
  async stopServer(server: SandboxServer): Promise<void> {
    this.#forget(server)
    signalProcess(server.agent.process.identity, 'SIGTERM')
    await server.agent.process.exited
  }

  /**
   * Kills a server's web process with SIGKILL, after which its agent starts a new one.
   * @returns The killed process, once it is gone.
   */
  async killWeb(server: SandboxServer): Promise<ProcessIdentity> {
    const web = await this.findWebProcess(server)
    if (web === undefined) throw new Error(`${server.name} has no web process`)
    signalProcess(web, 'SIGKILL')
    await waitUntilGone(this.#clock, [web])
    return web
  }

  /**
   * Kills a server's agent and web process together, as if the host had vanished. Resolves when
   * both are gone.
   */
  async killServer(server: SandboxServer): Promise<void> {
    const web = await this.findWebProcess(server)
    this.#forget(server)
    const all = [server.agent.process.identity, web].filter(identity => identity !== undefined)
    for (const identity of all) signalProcess(identity, 'SIGKILL')
    await waitUntilGone(this.#clock, all)
  }

  /**
   * Starts an agent with a custom configuration. `killHost` can later kill the agent together with all
   * of its processes.
   */
  addHost(name: string, host: number, config: AgentSections): SandboxAgent {
    return this.#startAgent(name, host, config, { [HOST_MARK]: `${this.#config.run}/${name}` })
  }

  /**
   * Kills an agent that was started by `addHost`, and all of its processes, with SIGKILL. Resolves when
   * they are gone.
   */
  async killHost({ name, process: { identity } }: SandboxAgent): Promise<void> {
    // Freeze the agent first, or it would tell the load balancer that its replicas died.
    signalProcess(identity, 'SIGSTOP')
    const all = findProcessesWithEnv(HOST_MARK, `${this.#config.run}/${name}`)
    for (const member of all) signalProcess(member, 'SIGKILL')
    await waitUntilGone(this.#clock, all)
  }

  /** Kills the load balancer's agent with SIGKILL. HAProxy keeps running. */
  async killBalancerAgent(): Promise<void> {
    signalProcess(this.balancerAgent.process.identity, 'SIGKILL')
    await waitUntilGone(this.#clock, [this.balancerAgent.process.identity])
  }

  /** Returns a server's web process, or undefined if none is running. */
  async findWebProcess(server: SandboxServer): Promise<ProcessIdentity | undefined> {
    if (server.plain !== undefined) return server.plain.identity
    const status = await server.agent.status()
    const pid = status.services.find(service => service.name === 'web')?.pid
    return pid === undefined ? undefined : identifyProcess(pid)
  }

  /** Returns the last lines of an agent's log. */
  readLogTail(name: string, lines = 15): string {
    const text = readFileSync(this.#logPath(name), 'utf8').trimEnd()
    return text.split('\n').slice(-lines).join('\n')
  }

  /**
   * Returns the IDs of the POST requests that the sample applications executed. An ID appears once for
   * each execution.
   */
  readExecutedRequestIds(): string[] {
    return readdirSync(this.directory)
      .filter(name => name.endsWith('.ledger'))
      .flatMap(name => readFileSync(join(this.directory, name), 'utf8').split('\n').filter(Boolean))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    // Kill the direct children first. A child that was only just forked doesn't have the `DEMO_MARKER_ENV`
    // environment variable yet, so `cleanUpDemo` could miss it.
    await Promise.all(this.#children.map(child => child.killAndWait('SIGKILL')))
    await cleanUpDemo(this.#config.run, this.directory, this.#clock)
  }

  #startAgent(
    name: string,
    host: number,
    sections: AgentSections,
    env: Record<string, string> = {},
  ): SandboxAgent {
    const directory = join(this.directory, name)
    const gossip = (host: number) => `${this.ip(host)}:${this.ports.gossip}`
    const config = {
      ...sections,
      node: { name, ...sections.node },
      cluster: {
        bind: gossip(host),
        encrypt: this.#clusterKey,
        rpc: false,
        join: host === 1 ? [] : [gossip(1)],
      },
      state_dir: join(directory, 's'),
      run_dir: join(directory, 'r'),
      api: { socket: join(directory, API_SOCKET) },
    }
    mkdirSync(directory, { recursive: true })
    writeFileSync(join(directory, 'muster.yaml'), JSON.stringify(config, undefined, 2)) // JSON is valid YAML.
    return this.#runAgent(name, host, env)
  }

  #runAgent(name: string, host: number, env: Record<string, string> = {}): SandboxAgent {
    const directory = join(this.directory, name)
    const socket = join(directory, API_SOCKET)
    const command = [process.execPath, MUSTER, 'agent', '--config-file', join(directory, 'muster.yaml')]
    const status = () => apiRequest(socket, 'GET /v1/status')
    return {
      name,
      ip: this.ip(host),
      directory,
      socket,
      process: this.#startProgram(name, command, env),
      status,
    }
  }

  /**
   * Starts a program in the sandbox. `setsid` keeps Ctrl-C from reaching the program, and `nice` resets
   * the raised priority that it would inherit from the load generator.
   */
  #startProgram(name: string, command: readonly string[], env: Record<string, string>): ChildProgram {
    const detached = ['nice', '-n', `${0 - getPriority()}`, 'setsid', ...command]
    const child = new ChildProgram(
      detached,
      { ...env, [DEMO_MARKER_ENV]: this.#config.run },
      this.#logPath(name),
    )
    this.#children.push(child)
    return child
  }

  #webEnv(name: string, host: number): Record<string, string> {
    return {
      HOST: this.ip(host),
      PORT: String(this.ports.web),
      SERVER_IP: this.ip(host),
      SERVER_NAME: name,
      SERVER_TAG: 'demo',
      SERVER_LEDGER: join(this.directory, `${name}.ledger`),
      ...(this.#config.diesAtOnce ? { SERVER_DIES_AT_ONCE: '1' } : {}),
    }
  }

  #pools(): object {
    return { web: { slots: SLOTS, check: { http: '/' }, timeouts: { queue: `${this.#queueMs}ms` } } }
  }

  /**
   * Returns the tags that announce a web server in the same way as on a host that runs HashiCorp's
   * Serf.
   */
  #unsupervisedServerTags(weight: number): Record<string, string> {
    return { role: 'backend', port: String(this.ports.web), weight: String(weight) }
  }

  get #templatePath(): string {
    return join(this.directory, 'site.hbs')
  }

  get #pemPath(): string {
    return join(this.directory, 'site.pem')
  }

  #logPath(name: string): string {
    return join(this.directory, `${name}.log`)
  }

  #registerServer(server: Omit<SandboxServer, 'ip' | 'port'>): SandboxServer {
    const added = { ...server, ip: this.ip(server.host), port: this.ports.web }
    this.servers.push(added)
    return added
  }

  #forget(server: SandboxServer): void {
    const index = this.servers.indexOf(server)
    if (index >= 0) this.servers.splice(index, 1)
  }

  /** Finds the next host whose ports are free. */
  async #allocateServerHost(): Promise<Pick<SandboxServer, 'name' | 'host'>> {
    const { web, gossip } = this.ports
    while (this.#nextHost < HOST_LAST) {
      const host = this.#nextHost++
      const free = await Promise.all([web, gossip].map(port => canListen(this.ip(host), port)))
      if (free.every(Boolean)) return { name: `web-${host - 1}`, host }
    }
    throw new Error('this machine has no free loopback address left')
  }

  /** Changes an agent's configuration file, and sends SIGHUP so that the agent reloads it. */
  #updateAgentConfig(
    { directory, process: { identity } }: SandboxAgent,
    change: (config: WrittenConfig) => void,
  ): void {
    const file = join(directory, 'muster.yaml')
    const config = JSON.parse(readFileSync(file, 'utf8')) as WrittenConfig
    change(config)
    replaceFile(file, JSON.stringify(config, undefined, 2))
    signalProcess(identity, 'SIGHUP')
  }
}

interface WrittenConfig {
  node: object
  balancer?: object
}

/** Replaces a file in one step, so that no reader sees half of it. */
function replaceFile(path: string, text: string): void {
  writeFileSync(`${path}.new`, text)
  renameSync(`${path}.new`, path)
}
