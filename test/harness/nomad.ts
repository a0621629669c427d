/** A real Nomad agent on a host of a tier. Its tasks are plain processes. Needs root. */
import { mkdtempSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { condaProgram } from './conda.ts'
import type { Consul } from './consul.ts'
import type { TestProcess } from './test-process.ts'
import type { Tier } from './tier.ts'
import { eventually } from './wait.ts'

const PORT = 4646
/** The token that has all permissions when ACLs are enabled. */
const ROOT_TOKEN = '00000000-0000-0000-0000-000000000001'
const NS_PER_MS = 1e6
/**
 * Hides the cgroup file system from Nomad. Otherwise it would create a cgroup for each task, and those
 * would be left behind when the agent is killed.
 */
const WITHOUT_CGROUPS = ['unshare', '-m', 'sh', '-c', 'umount -l /sys/fs/cgroup; exec "$@"', 'sh']

interface NomadOptions {
  /** The host number. Default: 110. */
  readonly host?: number
  /** Enables ACLs, and denies all requests that have no token. */
  readonly hasAcls?: boolean
  /** Runs the agent as a client of this server. By default, the agent is the cluster's only server. */
  readonly server?: Nomad
  /** Runs the agent as a server only, so that it runs no tasks. */
  readonly isOnlyServer?: boolean
  /** The Consul agent with which Nomad registers services that have `provider: 'consul'`. */
  readonly consul?: Consul
  /** Extra Nomad configuration, in HCL. */
  readonly config?: string
}

/**
 * A job with one group, whose task runs the tier's application. The job registers the service `web`.
 */
export interface WebJob {
  /** Default: `shop`. */
  readonly name?: string
  readonly count?: number
  /**
   * The host whose IP address the tasks listen on, using the tier's `web` port. By default, they listen
   * on the Nomad agent's host, on a port that Nomad chooses.
   */
  readonly host?: number
  /**
   * The server name that the tasks put in their responses. Changing it triggers a rolling update.
   * Default: `v1`.
   */
  readonly version?: string
  readonly provider?: 'nomad' | 'consul'
  readonly tags?: readonly string[]
  /** Default: 3 s. */
  readonly shutdownDelayMs?: number
  readonly env?: Readonly<Record<string, string>>
  /** Extra fields for the task group, as in Nomad's API. */
  readonly group?: object
}

export class Nomad {
  readonly ip: string
  /** The address of its HTTP API, as `ip:port`. */
  readonly address: string
  /** The name of its node. */
  readonly name: string
  readonly #tier: Tier
  readonly #host: number
  readonly #options: NomadOptions
  #process: TestProcess | undefined

  private constructor(tier: Tier, options: NomadOptions) {
    this.#tier = tier
    this.#options = options
    this.#host = options.host ?? 110
    this.ip = tier.ip(this.#host)
    this.address = `${this.ip}:${PORT}`
    this.name = `nomad-${this.#host}`
  }

  /** Resolves once the agent can run jobs. The agent and its tasks are stopped with the tier. */
  static async start(tier: Tier, options: NomadOptions = {}): Promise<Nomad> {
    const nomad = new Nomad(tier, options)
    await nomad.startEmpty()
    return nomad
  }

  /** Like `start`, but doesn't wait. Use this for an agent that will never become ready. */
  static launch(tier: Tier, options: NomadOptions): Nomad {
    const nomad = new Nomad(tier, options)
    nomad.#launch()
    return nomad
  }

  /** Starts the agent with an empty data directory. You can call this again after `kill`. */
  async startEmpty(): Promise<void> {
    const { hasAcls, server, isOnlyServer } = this.#options
    const started = this.#launch()
    try {
      const bootstrap = () => this.api('POST', 'acl/bootstrap', { BootstrapSecret: ROOT_TOKEN })
      if (hasAcls && server === undefined) await eventually(bootstrap, Boolean)
      await eventually(
        () => this.api<{ Name: string; Status: string }[]>('GET', 'nodes'),
        nodes =>
          isOnlyServer || nodes.some(({ Name, Status }) => Name === this.name && Status === 'ready'),
      )
    } catch (cause) {
      throw new Error(`Nomad has not started: ${String(cause)}\n${started.output}`, { cause })
    }
  }

  /** Kills the agent. Its tasks keep running. */
  async kill(): Promise<void> {
    await this.#tier.signal(this.name, 'KILL', this.#host)
    await this.#process?.exited
  }

  /**
   * Calls the HTTP API with all permissions.
   * @param path The part of the path after `/v1/`.
   * @throws If the status is not 2xx.
   */
  async api<T = unknown>(method: string, path: string, body?: object): Promise<T> {
    const response = await fetch(`http://${this.address}/v1/${path}`, {
      method,
      headers: { connection: 'close', ...(this.#options.hasAcls && { 'x-nomad-token': ROOT_TOKEN }) },
      ...(body !== undefined && { body: JSON.stringify(body) }),
    })
    const text = await response.text()
    if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${text}`)
    return (text === '' ? undefined : JSON.parse(text)) as T
  }

  /** Creates an ACL token that has these capabilities in the `default` namespace. */
  async token(...capabilities: string[]): Promise<string> {
    const Name = `policy-${crypto.randomUUID()}`
    const Rules = `namespace "default" { capabilities = ${JSON.stringify(capabilities)} }`
    await this.api('POST', `acl/policy/${Name}`, { Name, Rules })
    const body = { Type: 'client', Policies: [Name] }
    return (await this.api<{ SecretID: string }>('POST', 'acl/token', body)).SecretID
  }

  /** Submits a job, and does not wait for it. */
  async run(job: WebJob = {}): Promise<void> {
    const { name = 'shop', count = 1, host, version = 'v1', provider = 'nomad', tags = [] } = job
    const tier = this.#tier
    const ip = host === undefined ? this.ip : tier.ip(host)
    const port = host === undefined ? undefined : String(tier.ports.web)
    const ledger = join(tier.directory, `${name}.ledger`)
    const names = { SERVER_IP: ip, SERVER_NAME: version, SERVER_LEDGER: ledger }
    const task = {
      Name: 'app',
      Driver: 'raw_exec',
      Config: { command: process.execPath, args: [tier.webapp] },
      Env: { ...names, HOST: ip, PORT: port ?? `\${NOMAD_PORT_http}`, ...job.env },
      Resources: { CPU: 20, MemoryMB: 256 },
      LogConfig: { Disabled: true },
    }
    const group = {
      Name: 'front',
      Count: count,
      // Replaces Nomad's default constraint, which requires Consul 1.8, because conda-forge only has
      // 1.7.
      Constraints: this.#options.consul && [{ LTarget: `\${attr.consul.version}`, Operand: 'is_set' }],
      ShutdownDelay: (job.shutdownDelayMs ?? 3_000) * NS_PER_MS,
      Networks: [{ DynamicPorts: [{ Label: 'http' }] }],
      Services: [
        { Name: 'web', Provider: provider, Address: ip, PortLabel: port ?? 'http', Tags: tags },
      ],
      Update: { MaxParallel: 1, HealthCheck: 'task_states', MinHealthyTime: 2_000 * NS_PER_MS },
      Tasks: [task],
      ...job.group,
    }
    await this.api('POST', 'jobs', {
      Job: { ID: name, Name: name, Type: 'service', TaskGroups: [group] },
    })
  }

  /**
   * Sets the group's count, as an operator would. Retries while a Nomad deployment blocks the change.
   */
  async scale(count: number, job = 'shop'): Promise<void> {
    const body = { Count: count, Target: { Group: 'front' } }
    await eventually(() => this.api('POST', `job/${job}/scale`, body), Boolean)
  }

  /** Waits until the newest version of a job is deployed, and no older allocation runs. */
  async untilDeployed(job = 'shop'): Promise<void> {
    const { Version } = await this.api<{ Version: number }>('GET', `job/${job}`)
    await eventually(
      () => this.api<{ Status: string; JobVersion: number } | null>('GET', `job/${job}/deployment`),
      last => last?.JobVersion === Version && last.Status === 'successful',
    )
    await eventually(
      () =>
        this.api<{ DesiredStatus: string; ClientStatus: string }[]>('GET', `job/${job}/allocations`),
      all =>
        all.every(
          ({ DesiredStatus, ClientStatus }) => DesiredStatus === 'run' || ClientStatus !== 'running',
        ),
    )
  }

  #launch(): TestProcess {
    const directory = mkdtempSync(join(this.#tier.directory, 'nomad-'))
    // Nomad merges the files of a directory.
    writeFileSync(join(directory, '1.hcl'), this.#config(directory))
    writeFileSync(join(directory, '2.hcl'), this.#options.config ?? '')
    const command = [...WITHOUT_CGROUPS, condaProgram('nomad'), 'agent', '-config', directory]
    const started = this.#tier.run(this.name, command, {}, this.#host)
    this.#process = started
    return started
  }

  #config(directory: string): string {
    const { hasAcls = false, server, isOnlyServer = false, consul } = this.#options
    const denied = `env_aws,env_gce,env_azure,env_digitalocean,vault${consul ? '' : ',consul'}`
    return `
      name = "${this.name}"
      data_dir = "${directory}"
      bind_addr = "${this.ip}"
      disable_update_check = true
      log_level = "warn"
      advertise {
        http = "${this.ip}"
        rpc = "${this.ip}"
        serf = "${this.ip}"
      }
      acl { enabled = ${hasAcls} }
      server {
        enabled = ${server === undefined}
        bootstrap_expect = 1
      }
      client {
        enabled = ${!isOnlyServer}
        servers = ["${(server ?? this).ip}"]
        network_interface = "lo"
        cpu_total_compute = 2000
        memory_total_mb = 16000
        options = {
          "driver.allowlist" = "raw_exec"
          "fingerprint.denylist" = "${denied}"
        }
      }
      plugin "raw_exec" {
        config { enabled = true }
      }
      consul {
        address = "${consul?.address ?? `${this.ip}:8500`}"
        auto_advertise = false
        server_auto_join = false
        client_auto_join = false
      }`
  }
}
