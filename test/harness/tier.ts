/**
 * The test harness, which runs real programs on several simulated hosts on one machine: Muster and Serf
 * agents, HAProxy and web servers. The hosts are either loopback addresses (`namespaces.ts`), or
 * network namespaces with virtual links between them (`machines.ts`).
 */
import { execFile } from 'node:child_process'
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { type AgentStatus, apiRequest, type ServerReport } from '../../src/cluster/api/index.ts'
import { alertText, Scope, systemClock, systemRandom } from '../../src/base/tools/index.ts'
import { type LoadGenerator, type LoadConfig, type LoadStats, startLoad } from '../../src/load/index.ts'
import { PORTS, type Ports } from '../../src/sandbox/index.ts'
import { classicTemplate } from './classic-template.ts'
import { bareLoopback, openLoopback, type TierHosts } from './namespaces.ts'
import { get } from '../../src/sandbox/drivers/get.ts'
import { MUSTER, PLAIN_WEBAPP, programPath, WEBAPP } from './programs.ts'
import { TestProcess } from './test-process.ts'
import { type AgentKind, members, type ClusterAgent } from './members.ts'
import { eventually } from './wait.ts'

export { PORTS }

const run = promisify(execFile)
/**
 * A shell script that writes its PID, as seen inside the namespace, to a file, and then replaces itself
 * with the command.
 */
const WITH_PID = 'echo $$ > "$0.new" && mv "$0.new" "$0" && exec "$@"'

/**
 * A health check whose timeout is long enough for a server to pass even on a busy machine. Use it in
 * tests in which no server hangs.
 */
export const LONG_TIMEOUT_CHECK = { http: '/', timeout: '10s' }

/** The cluster key that agents use in a tier created by `Tier.open`. */
export const CLUSTER_KEY = Buffer.alloc(32, 46).toString('base64')

/** A Muster agent that was started with `muster agent --config-file`. */
export interface TierAgent extends ClusterAgent {
  readonly tier: Tier
  readonly directory: string
  /** The unix socket of the agent's API. */
  readonly socket: string
  /**
   * @throws If the agent can't be reached. The error is a `PermanentError` if the agent exited with an
   *   error.
   */
  status(): Promise<AgentStatus>
}

/**
 * Owns the processes, hosts and files of a test, demo or benchmark. Disposing of the tier stops or
 * removes all of them.
 */
export class Tier implements AsyncDisposable {
  readonly directory: string
  readonly ports: Ports
  /** The agents that `launch` has started, by name. Only the latest agent with each name is kept. */
  readonly agents = new Map<string, ClusterAgent>()
  /** Flags that `launch` passes to every agent. */
  flags: readonly string[] = []
  /**
   * The cluster key for agents started from now on, unless they specify their own. If this is
   * undefined, they have no key.
   */
  defaultKey: string | undefined
  /** The Node executable for agents started from now on. */
  node = process.execPath
  /** The `bin/muster` for agents started from now on. */
  program = MUSTER
  /** The application for servers started from now on. */
  webapp = WEBAPP
  /** A scope for extra cleanup. It is disposed of with the tier, after the hosts. */
  readonly scope = new Scope()
  readonly #hosts: TierHosts
  readonly #processes: TestProcess[] = []
  /** The processes that `run` has started, by name. Only the latest process with each name is kept. */
  readonly #named = new Map<string, { readonly process: TestProcess; readonly host: number }>()

  /** @param hosts The hosts to run on, which are disposed of with the tier. */
  constructor(hosts: TierHosts, ports = PORTS, directory = mkdtempSync(join(tmpdir(), 'tier-'))) {
    this.#hosts = hosts
    this.ports = ports
    this.directory = directory
  }

  /**
   * Opens a tier for a test. Its agents use `CLUSTER_KEY`. Its servers don't support sessions, unless
   * you set `webapp` to `WEBAPP`.
   * @param hosts The hosts to run on, which are disposed of with the tier. Default: loopback addresses.
   */
  static async open(hosts?: TierHosts): Promise<Tier> {
    const tier = new Tier(hosts ?? (await openLoopback()))
    tier.webapp = PLAIN_WEBAPP
    tier.defaultKey = CLUSTER_KEY
    return tier
  }

  /**
   * Opens a tier without a PID namespace, so that the test can signal the agents directly. Use it only
   * for agents that have no services.
   * @param flags Flags for every agent.
   */
  static ofAgents(...flags: string[]): Tier {
    const tier = new Tier(bareLoopback())
    tier.flags = flags
    return tier
  }

  ip(host: number): string {
    return this.#hosts.ip(host)
  }

  gossip(host: number): string {
    return `${this.ip(host)}:${this.ports.gossip}`
  }

  get site(): string {
    return `http://${this.#hosts.siteIp}:${this.ports.site}/`
  }

  /**
   * Starts any program on a host.
   * @param log a file to append its output to
   */
  spawn(
    command: readonly string[],
    env: Readonly<Record<string, string>> = {},
    host = 1,
    log?: string,
  ): TestProcess {
    const entered = [...this.#hosts.enter(host), ...command]
    const started = new TestProcess(entered, { ...this.#hosts.env, ...env }, log)
    this.#processes.push(started)
    return started
  }

  /** Like `spawn`, but also gives the process a name that you can pass to `signal`. */
  run(
    name: string,
    command: readonly string[],
    env: Record<string, string> = {},
    host = 1,
    log?: string,
  ): TestProcess {
    rmSync(this.#pidFile(name), { force: true })
    const started = this.spawn(['sh', '-c', WITH_PID, this.#pidFile(name), ...command], env, host, log)
    this.#named.set(name, { process: started, host })
    return started
  }

  /** @throws PermanentError if the latest process with this name exited with an error. */
  assertNotFailed(name: string): void {
    this.#named.get(name)?.process.assertNotFailed(name)
  }

  /**
   * Runs a command on host 1, waits for it to exit, and returns its output.
   * @throws If the command fails.
   */
  async exec(...command: string[]): Promise<string> {
    const started = this.run(`command-${this.#processes.length}`, command)
    const exitCode = await started.exited
    if (exitCode !== 0)
      throw new Error(`${command.join(' ')}: exit code ${exitCode}\n${started.output}`)
    return started.output.trim()
  }

  /**
   * Runs a `muster` command against an agent, as an operator would, and returns its output.
   * @throws If the command fails.
   */
  ask(agent: TierAgent, ...args: string[]): Promise<string> {
    return this.exec(process.execPath, MUSTER, ...args, '--socket', agent.socket)
  }

  /**
   * Sends a signal to a process, given either the name that was passed to `run` or a PID in the host's
   * namespace.
   */
  async signal(
    target: string | number,
    signal: string,
    host = this.#named.get(String(target))?.host ?? 1,
  ): Promise<void> {
    const pid =
      typeof target === 'number' ? target : Number(readFileSync(this.#pidFile(target), 'utf8'))
    const [command, ...argv] = [...this.#hosts.enter(host), 'kill', '-s', signal, String(pid)]
    await run(command as string, argv)
  }

  /** Starts the sample web application on a host, without an agent. */
  web(name: string, host: number): TestProcess {
    return this.run(`${name}-web`, [process.execPath, this.webapp], this.webEnv(name, host), host)
  }

  /**
   * Starts an agent that is configured by flags instead of a file, without waiting for it to be ready.
   * @param given Extra flags. For a Serf agent, `-join=…` is replaced as described at `withRetryJoin`.
   */
  launch(
    kind: AgentKind,
    name: string,
    host: number,
    given: readonly string[] = [],
    env: Record<string, string> = {},
  ): ClusterAgent {
    const address = this.gossip(host)
    const rpc = `${this.ip(host)}:${this.ports.rpc}`
    const program = kind === 'serf' ? [programPath('serf')] : [this.node, this.program]
    const own = ['agent', `-node=${name}`, `-bind=${address}`, `-rpc-addr=${rpc}`]
    const flags = [...this.flags, ...(kind === 'serf' ? withRetryJoin(given) : given)]
    const hasKey = flags.some(flag => /^--?(encrypt|keyring-file)\b/.test(flag))
    if (this.defaultKey !== undefined && !hasKey) own.push(`-encrypt=${this.defaultKey}`)
    const files = join(this.directory, `${name}.${host}`)
    const places = { MUSTER_STATE_DIR: `${files}/s`, MUSTER_RUN_DIR: `${files}/r` }
    const started = this.run(name, [...program, ...own, ...flags], { ...places, ...env }, host)
    const agent = { kind, name, rpc, address, process: started }
    this.agents.set(name, agent)
    return agent
  }

  /** Launches an agent on a loopback address, and waits until it responds to RPC requests. */
  async start(
    kind: AgentKind,
    name: string,
    host: number,
    given: readonly string[] = [],
  ): Promise<ClusterAgent> {
    const agent = this.launch(kind, name, host, given)
    await eventually(
      () => members(agent).finally(() => this.assertNotFailed(name)),
      rows => rows.length > 0,
    )
    return agent
  }

  /** Launches a real `serf agent` on any kind of host, and waits until it logs that it is running. */
  async serf(
    name: string,
    host: number,
    flags: readonly string[],
    env: Record<string, string> = {},
  ): Promise<ClusterAgent> {
    const agent = this.launch('serf', name, host, flags, env)
    await agent.process.untilOutput('Serf agent running!')
    return agent
  }

  /**
   * Returns flags that make a Serf agent join host 1. They use `-retry-join`, because the `local`
   * profile gives host 1 only one second to respond, and with `-join` a late response would make the
   * agent exit.
   */
  joinQuickly(): string[] {
    return ['-profile=local', `-retry-join=${this.gossip(1)}`, '-retry-interval=1s']
  }

  /** Starts `muster agent` on a host. The agent's directories are kept across restarts. */
  muster(
    name: string,
    host: number,
    config: MusterConfig,
    env: Record<string, string> = {},
  ): TierAgent {
    const directory = join(this.directory, name)
    mkdirSync(directory, { recursive: true })
    const hasKey = 'keyring' in (config.cluster ?? {})
    const whole = {
      ...config,
      node: { name, ...config.node },
      cluster: {
        bind: this.gossip(host),
        encrypt: hasKey ? undefined : this.defaultKey,
        ...config.cluster,
      },
      state_dir: config.state_dir ?? join(directory, 's'),
      run_dir: join(directory, 'r'),
      api: { socket: join(directory, 'a.sock'), ...config.api },
    }
    // JSON is valid YAML.
    writeFileSync(join(directory, 'muster.yaml'), JSON.stringify(whole, undefined, 2))
    return this.startAgain(name, host, env)
  }

  /** Restarts `muster agent` with its existing configuration file. */
  startAgain(name: string, host: number, env: Record<string, string> = {}): TierAgent {
    const directory = join(this.directory, name)
    const socket = join(directory, 'a.sock')
    const command = [this.node, this.program, 'agent', '--config-file', join(directory, 'muster.yaml')]
    return {
      kind: 'muster',
      tier: this,
      name,
      rpc: `${this.ip(host)}:${this.ports.rpc}`,
      address: this.gossip(host),
      directory,
      socket,
      process: this.run(name, command, env, host),
      status: () =>
        apiRequest(socket, 'GET /v1/status').catch((failure: unknown) => {
          this.assertNotFailed(name)
          throw failure
        }),
    }
  }

  /**
   * Starts the load balancer `lb` on host 1, with the pool `web`.
   * @param check The pool's health check.
   */
  balancer(
    cluster: object = {},
    more: MusterConfig = {},
    check: object = { http: '/' },
    settings: object = {},
  ): TierAgent {
    const site = `${this.#hosts.siteIp}:${this.ports.site}`
    const stats = `${this.ip(1)}:${this.ports.stats}`
    return this.muster('lb', 1, {
      node: { tags: { role: 'balancer' } },
      cluster,
      balancer: {
        stats,
        frontends: { http: { bind: site, pool: 'web' } },
        pools: { web: { check } },
        ...settings,
      },
      ...more,
    })
  }

  /** Starts a server: an agent that joins host 1 and runs the sample application. */
  backend(name: string, host: number, more: MusterConfig & { restart?: object } = {}): TierAgent {
    const { restart = {}, ...config } = more
    const cluster = { join: [this.gossip(1)], ...config.cluster }
    return this.muster(name, host, { ...config, cluster, services: this.services(name, host, restart) })
  }

  /** Returns a `services` section that runs the sample application in the pool `web`. */
  services(name: string, host: number, restart: object = {}): object {
    const command = [process.execPath, this.webapp]
    const env = this.webEnv(name, host)
    return { web: { command, env, pool: 'web', port: this.ports.web, ready: { http: '/' }, restart } }
  }

  /**
   * Returns the IDs of all POST requests that the sample applications have executed. An ID appears once
   * for each time that its request was executed.
   */
  executed(): string[] {
    return readdirSync(this.directory)
      .filter(name => name.endsWith('.ledger'))
      .flatMap(name => linesOf(join(this.directory, name)))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    // SIGKILL also works on suspended processes.
    await Promise.all(this.#processes.map(started => started.killAndWait('SIGKILL')))
    await this.#hosts[Symbol.asyncDispose]()
    await this.scope[Symbol.asyncDispose]()
    rmSync(this.directory, { recursive: true, force: true })
  }

  #pidFile(name: string): string {
    return join(this.directory, `${encodeURIComponent(name)}.pid`)
  }

  protected webEnv(name: string, host: number): Record<string, string> {
    const ip = this.ip(host)
    const ledger = join(this.directory, `${name}.ledger`)
    const names = { SERVER_IP: ip, SERVER_NAME: name, SERVER_TAG: 'test', SERVER_LEDGER: ledger }
    return { PORT: String(this.ports.web), HOST: ip, ...names }
  }
}

/**
 * Replaces `-join=…` with `-retry-join=…`, because with `-join` a Serf agent exits if the first
 * response is late. The `local` profile allows only one second, which isn't enough on a busy machine.
 */
function withRetryJoin(flags: readonly string[]): string[] {
  return flags.flatMap(flag =>
    flag.startsWith('-join=') ? [flag.replace('-join=', '-retry-join='), '-retry-interval=1s'] : [flag],
  )
}

/** The sections of an agent's configuration. */
export interface MusterConfig {
  readonly node?: object
  readonly cluster?: object
  readonly balancer?: object
  readonly services?: object
  readonly services_dir?: string
  readonly state_dir?: string
  readonly firewall?: object
  readonly docker?: object
  readonly log?: object
  readonly providers?: object
  readonly acme?: object
  readonly api?: object
  readonly dashboard?: object
  readonly notify?: string
  readonly event_handlers?: readonly string[]
  readonly stop_timeout?: string
}

/** Returns the servers in the pool `web`, according to the load balancer's status. */
export async function poolOf(balancer: TierAgent): Promise<readonly ServerReport[]> {
  const { balancer: report } = await balancer.status()
  return report?.pools.find(pool => pool.name === 'web')?.servers ?? []
}

/** Returns the sorted names of the servers that are in rotation in the pool `web`. */
export async function readyIn(balancer: TierAgent): Promise<string[]> {
  const servers = await poolOf(balancer)
  return servers
    .filter(server => server.state === 'ready' || server.state === 'up')
    .map(server => server.name)
    .sort()
}

/**
 * Waits until exactly these servers are in rotation.
 * @param names The servers' names, which must be sorted.
 */
export async function untilReady(balancer: TierAgent, names: readonly string[]): Promise<void> {
  const wait = eventually(
    () => readyIn(balancer),
    ready => {
      for (const name of names) if (!ready.includes(name)) balancer.tier.assertNotFailed(name)
      return ready.join() === names.join()
    },
  )
  await wait.catch(async (failure: Error) => {
    const pool = JSON.stringify(await poolOf(balancer).catch(() => 'unknown'))
    throw new Error(`${failure.message}\nthe pool: ${pool}\n${balancer.process.output.slice(-8_000)}`)
  })
}

/**
 * Starts sending GET and POST requests to the site, at 50 requests per second unless `config` sets
 * another rate.
 */
export function loadOn(tier: Tier, config: Partial<LoadConfig> = {}): LoadGenerator {
  const usual = { url: tier.site, serverHeader: 'x-backend-name', echo: true }
  const fifth = (config.ratePerSecond ?? 50) / 5
  const rates = {
    close: 1.5 * fifth,
    'keep-alive': 1.5 * fifth,
    post: fifth,
    upload: fifth / 2,
    http2: fifth / 2,
  }
  return startLoad({ ...usual, rates, ...config }, { clock: systemClock, random: systemRandom })
}

/**
 * Stops the load generator, and compares its requests with the servers' ledgers. If requests were lost,
 * prints the first five and the last one, so that a failed run shows what users saw.
 */
export async function verdictOn(tier: Tier, load: LoadGenerator): Promise<LoadStats> {
  await load.stop()
  load.reconcileWithLedgers(tier.executed())
  const verdict = load.stats()
  const failures = verdict.failures.filter(({ countedAs }) => countedAs === 'lost')
  if (failures.length > 0) console.error('lost:', failures.slice(0, 5), '…', failures.at(-1))
  return verdict
}

/**
 * Sends one GET request on a new connection.
 * @returns The name of the server that responded, or the status if it wasn't 200.
 */
export async function ask(url: string): Promise<string> {
  const { status, headers } = await get(url)
  const name = headers['x-backend-name']
  return status === 200 && typeof name === 'string' ? name : `status ${status}`
}

/** Sends several requests in a row, and returns the sorted names of the servers that responded. */
export async function askMany(url: string, times = 12): Promise<string[]> {
  const names = new Set<string>()
  for (let i = 0; i < times; i++) names.add(await ask(url))
  return [...names].sort()
}

/** Returns the non-empty lines of a file, or an empty list if the file doesn't exist. */
export function linesOf(path: string): string[] {
  if (!existsSync(path)) return []
  return readFileSync(path, 'utf8').split('\n').filter(Boolean)
}

/**
 * Returns a `classicTemplate` that listens on port 8080 of host 1.
 * @param more An extra line for the backend.
 */
export function siteTemplate(tier: Tier, more = ''): string {
  const servers = '{{#each addresses}}  server {{host}} {{ip}}:3000 check\n{{/each}}\n'
  return classicTemplate({ bind: `${tier.ip(1)}:8080`, backends: `backend web\n  ${more}\n${servers}` })
}

/** Returns the text of each alert in a status, including pending alerts. */
export function sentencesIn({ alerts = [] }: AgentStatus): string[] {
  return alerts.map(alertText)
}
