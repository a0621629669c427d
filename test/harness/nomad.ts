/** A real Nomad agent on a host of a tier. Its tasks are plain processes. Needs root. */
import { mkdtempSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { condaProgram } from './conda.ts'
import type { Consul } from './consul.ts'
import type { TestProcess } from './test-process.ts'
import type { Tier } from './tier.ts'
import { eventually } from './wait.ts'

const PORT = 4646
/** Has all rights, if the agent has ACLs. */
const ROOT_TOKEN = '00000000-0000-0000-0000-000000000001'
const NS_PER_MS = 1e6
/** Nomad makes a cgroup for each task, which would outlive a killed agent. So it runs where it sees none. */
const WITHOUT_CGROUPS = ['unshare', '-m', 'sh', '-c', 'umount -l /sys/fs/cgroup; exec "$@"', 'sh']

interface NomadOptions {
  /** Default: 110. */
  readonly host?: number
  /** Denies everything to those without a token. */
  readonly hasAcls?: boolean
  /** Makes it a client of this server. Default: it is the only server. */
  readonly server?: Nomad
  /** Makes it a server that runs no tasks. */
  readonly isOnlyServer?: boolean
  /** Gets the services with `provider: 'consul'`. */
  readonly consul?: Consul
  /** More of Nomad's configuration, as HCL. */
  readonly config?: string
}

/** A job with one group, whose task is the tier's application. It has the service `web`. */
export interface WebJob {
  /** Default: `shop`. */
  readonly name?: string
  readonly count?: number
  /** Default: the agent's host, and a port that Nomad chooses. With a host, the tier's port for servers. */
  readonly host?: number
  /** The servers answer with this name. A new one makes a rolling update. Default: `v1`. */
  readonly version?: string
  readonly provider?: 'nomad' | 'consul'
  readonly tags?: readonly string[]
  /** Default: 3 s. */
  readonly shutdownDelayMs?: number
  readonly env?: Readonly<Record<string, string>>
  /** More fields of the group, as in Nomad's API. */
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

  /** Resolves when it can run jobs. It ends with the tier, and so do its tasks. */
  static async start(tier: Tier, options: NomadOptions = {}): Promise<Nomad> {
    const nomad = new Nomad(tier, options)
    await nomad.startEmpty()
    return nomad
  }

  /** Like `start`, but does not wait. For an agent that will not get ready. */
  static launch(tier: Tier, options: NomadOptions): Nomad {
    const nomad = new Nomad(tier, options)
    nomad.#launch()
    return nomad
  }

  /** Starts the agent without data, also after `kill`. */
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

  /** Its tasks go on. */
  async kill(): Promise<void> {
    await this.#tier.signal(this.name, 'KILL', this.#host)
    await this.#process?.exited
  }

  /** Calls the API with all rights. @param path follows `/v1/`. @throws if the status is not 200 */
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

  /** Makes a token with these capabilities in the namespace `default`. */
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
      // Replaces Nomad's own constraint, which wants Consul 1.8. conda-forge has only 1.7.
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

  /** Sets the count as an operator does. Waits while a deployment forbids that. */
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
