/** A real Consul agent on a host of a tier. */
import { mkdtempSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { condaProgram } from './conda.ts'
import type { TestProcess } from './test-process.ts'
import type { Tier } from './tier.ts'
import { eventually } from './wait.ts'

const PORT = 8500
/** The token that has all permissions when ACLs are enabled. */
const ROOT_TOKEN = 'root-token'

interface ConsulOptions {
  /** The host number. Default: 100. */
  readonly host?: number
  /** Enables ACLs, and denies all requests that have no token. */
  readonly hasAcls?: boolean
  /** Runs the agent as a client of this server. By default, the agent is the cluster's only server. */
  readonly server?: Consul
  /** Extra Consul configuration. */
  readonly config?: { readonly ports?: object; readonly [key: string]: unknown }
}

export class Consul {
  readonly ip: string
  /** The address of its HTTP API, as `ip:port`. */
  readonly address: string
  /** The name of its node. */
  readonly name: string
  readonly #tier: Tier
  readonly #host: number
  readonly #options: ConsulOptions
  #process: TestProcess | undefined

  private constructor(tier: Tier, options: ConsulOptions) {
    this.#tier = tier
    this.#options = options
    this.#host = options.host ?? 100
    this.ip = tier.ip(this.#host)
    this.address = `${this.ip}:${PORT}`
    this.name = `consul-${this.#host}`
  }

  /** Resolves once the agent's node is in the catalog. The agent is stopped with the tier. */
  static async start(tier: Tier, options: ConsulOptions = {}): Promise<Consul> {
    const consul = new Consul(tier, options)
    await consul.startEmpty()
    return consul
  }

  /** Starts the agent with an empty data directory. You can call this again after `kill`. */
  async startEmpty(): Promise<void> {
    const { hasAcls = false, server, config = {} } = this.#options
    const directory = mkdtempSync(join(this.#tier.directory, 'consul-'))
    const tokens = { master: ROOT_TOKEN, agent: ROOT_TOKEN }
    const whole = {
      node_name: this.name,
      data_dir: directory,
      bind_addr: this.ip,
      client_addr: this.ip,
      disable_update_check: true,
      log_level: 'warn',
      ...(server === undefined
        ? { server: true, bootstrap: true, performance: { raft_multiplier: 1 } }
        : { retry_join: [server.ip], retry_interval: '1s' }),
      ...(hasAcls && { acl: { enabled: true, default_policy: 'deny', tokens } }),
      ...config,
      ports: { http: PORT, dns: -1, serf_wan: -1, ...config.ports },
    }
    const file = join(directory, 'consul.json')
    writeFileSync(file, JSON.stringify(whole))
    const command = [condaProgram('consul'), 'agent', '-config-file', file]
    const started = this.#tier.run(this.name, command, {}, this.#host)
    this.#process = started
    await eventually(
      () => this.api<unknown[]>('GET', `health/node/${this.name}`),
      checks => checks.length > 0,
    ).catch((cause: Error) => {
      throw new Error(`Consul has not started: ${cause.message}\n${started.output}`, { cause })
    })
  }

  async kill(): Promise<void> {
    await this.#tier.signal(this.name, 'KILL', this.#host)
    await this.#process?.exited
  }

  /**
   * Calls the HTTP API with the root token.
   * @param path The part of the path after `/v1/`.
   * @throws If the status is not 2xx.
   */
  async api<T = unknown>(method: string, path: string, body?: object): Promise<T> {
    const response = await fetch(`http://${this.address}/v1/${path}`, {
      method,
      headers: { 'x-consul-token': ROOT_TOKEN, connection: 'close' },
      ...(body !== undefined && { body: JSON.stringify(body) }),
    })
    const text = await response.text()
    if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${text}`)
    return (text === '' ? undefined : JSON.parse(text)) as T
  }

  /**
   * Runs a `consul` command, such as `catalog services`, with the root token and returns its output.
   */
  cli(...args: string[]): Promise<string> {
    const env = [`CONSUL_HTTP_ADDR=${this.address}`, `CONSUL_HTTP_TOKEN=${ROOT_TOKEN}`]
    return this.#tier.exec('env', ...env, condaProgram('consul'), ...args)
  }

  /**
   * Creates an ACL token.
   * @param rules The token's policy, such as `service "web" { policy = "read" }`.
   */
  async token(rules: string): Promise<string> {
    const Name = `policy-${crypto.randomUUID()}`
    await this.api('PUT', 'acl/policy', { Name, Rules: rules })
    const made = await this.api<{ SecretID: string }>('PUT', 'acl/token', { Policies: [{ Name }] })
    return made.SecretID
  }
}
