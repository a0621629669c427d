import { type ChildProcess, spawn } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import * as z from 'zod'
import { DockerClient } from '../../../base/docker/index.ts'
import {
  type Deps,
  isLoopback,
  METADATA_ADDRESSES,
  parseHostPort,
  JobQueue,
  messageOf,
  poll,
  tryProcAccess,
  runProgram,
  StateFile,
  findSystemProgram,
} from '../../../base/tools/index.ts'
import { isBalancer, TRAEFIK_TAG } from '../../../cluster/tags/tags.ts'
import type { SerfMember } from '../../../gossip/serf/index.ts'
import type { HostPort, ServiceSpec } from '../../supervisor/index.ts'
import { type AnnouncedPorts, listExpectedPorts, parseAnnouncedPorts } from '../access.ts'
import { buildIsolationCommands } from '../isolation.ts'
import { type KnownMember, listAllowedMembers, toKnownMember } from '../members.ts'
import {
  listSocketsToBlock,
  isAnnouncedExternally,
  type OwnedPort,
  type PortRules,
  computePortRules,
  portText,
  RecentPorts,
} from '../ports.ts'
import type { FirewallSettings } from '../schema.ts'
import type { FirewallAlert } from '../sentences.ts'
import {
  hasDigestMark,
  LIST_RULES,
  buildDigestMarkCommand,
  METADATA_SET,
  parseMetadataCounters,
  buildDeleteTableCommands,
  parseSetElements,
  parseRefusedSetNames,
  computeTableName,
  buildTableCommands,
} from '../table.ts'
import { type ApplicationUsers, type TenantFacts, Tenants } from './tenants.ts'

/** The interval between two checks of the nftables table and of the UDP ports in use. */
const CHECK_INTERVAL_MS = 2_000
/**
 * How long a server's port stays reserved after the server exits, because load balancers may still send
 * requests to it.
 */
const RESERVED_MS = 10_000
/**
 * How long another program's UDP port stays open after it was last seen. The grace period is needed
 * because the kernel's socket list can miss a socket while other sockets are closing.
 */
const UDP_PORT_GRACE_MS = 60_000
/** The maximum number of ports listed in an alert. */
const NAMED_PORTS_MAX = 20

/**
 * The contents of `firewall.json`. The file is written even while the firewall is disabled, so that an
 * agent that is restarted with the firewall enabled already knows which members to allow.
 */
export const Saved = z.object({
  mayHaveTable: z.boolean(),
  members: z.array(
    z.object({
      name: z.string(),
      ip: z.union([z.ipv4(), z.ipv6()]),
      ports: z.record(z.string(), z.string()).optional(),
      forgetAtMs: z.number().optional(),
    }),
  ),
  /** The name of the Docker network of each bridge, in case Docker doesn't respond to the next agent. */
  networks: z.record(z.string().regex(/^br-[0-9a-f]{12}$/), z.string()).optional(),
})
type Saved = z.output<typeof Saved>

interface FirewallConfig {
  readonly stateDir: string
  readonly runDir: string
  /**
   * After the agent restarts, the firewall still allows the members in the previous agent's saved list.
   * A member that doesn't reappear in the cluster within this time is no longer allowed.
   */
  readonly forgetAfterMs: number
  /** True if this agent announces all its servers to Traefik. */
  readonly feedsTraefik: boolean
  readonly dockerSocket: string
  /** Returns the port at which an agent with this gossip port takes requests from other agents. */
  readonly toPeerPort: (gossipPort: number) => number
}

/** The inputs from which the firewall rules are generated. */
interface Sources {
  settings(): FirewallSettings
  /**
   * Returns the specs of the configured services and of all instances, including instances that are
   * about to start.
   */
  services(): readonly ServiceSpec[]
  /** Includes the applications that have no release yet. */
  applications(): readonly ApplicationUsers[]
  /** Returns the ports on which Muster itself listens. */
  musterPorts(): readonly HostPort[]
  clusterIp(): string
  /** Returns the ports of the instances that are ready. */
  readyPorts(): readonly number[]
  /** Returns the other members. */
  members(): readonly SerfMember[]
}

/**
 * Keeps the nftables table in sync with `sources`. Its methods never reject: failures are reported as
 * alerts instead.
 */
export class Firewall {
  /**
   * The sources start as placeholders. The agent replaces each one once the component that provides it
   * has started.
   */
  readonly sources: Sources
  readonly #config: FirewallConfig
  readonly #deps: Deps
  readonly #table: string
  readonly #file: StateFile<Saved>
  /** Called with this host's ports after every pass. */
  onPorts: (ports: AnnouncedPorts) => void = () => undefined
  readonly #tenants = new Tenants()
  readonly #docker: DockerClient
  readonly #passes = new JobQueue()
  /** The pass that is queued but hasn't started yet. All calls to `update` share it until it starts. */
  #nextPass: Promise<void> | undefined
  #saved: Saved = { mayHaveTable: false, members: [] }
  #members: KnownMember[] = []
  readonly #reserved = new RecentPorts(RESERVED_MS)
  /** The UDP ports recently used by programs other than deployed applications. */
  readonly #otherUdpPorts = new RecentPorts(UDP_PORT_GRACE_MS)
  #monitor: ChildProcess | undefined
  /**
   * The nftables commands that were last loaded, or undefined if the kernel's rules may differ from
   * them.
   */
  #loaded: string | undefined
  #problem: string | undefined
  #refused: string[] = []
  #metadata = { count: '', applications: [] as string[] }

  private constructor(config: FirewallConfig, settings: FirewallSettings, deps: Deps) {
    this.sources = {
      settings: () => settings,
      services: () => [],
      applications: () => [],
      musterPorts: () => [],
      clusterIp: () => '',
      readyPorts: () => [],
      members: () => [],
    }
    this.#config = config
    this.#deps = deps
    this.#docker = new DockerClient(config.dockerSocket)
    this.#table = computeTableName(config.stateDir)
    this.#file = new StateFile(join(config.stateDir, 'firewall.json'), Saved)
  }

  /**
   * Creates a firewall from the state that the previous agent saved. The existing nftables table is
   * left unchanged until the first `update`.
   */
  static async open(config: FirewallConfig, settings: FirewallSettings, deps: Deps): Promise<Firewall> {
    const firewall = new Firewall(config, settings, deps)
    await firewall.#readSavedState()
    return firewall
  }

  /**
   * Updates the nftables table. Resolves once the table matches `sources`, or loading it has failed.
   */
  update(): Promise<void> {
    this.#nextPass ??= this.#passes.run(async () => {
      await Promise.resolve() // Yield first, because `#nextPass` may not be assigned yet.
      this.#nextPass = undefined
      await this.#reconcileRules()
    })
    return this.#nextPass
  }

  /** Returns true if another member is a load balancer or announces its servers to Traefik. */
  hasBalancerInCluster(): boolean {
    return this.sources.members().some(({ tags }) => isBalancer(tags) || TRAEFIK_TAG in tags)
  }

  /**
   * Stops allowing the members that the previous agent saved but that haven't reappeared in the
   * cluster.
   */
  async forgetAbsentMembers(): Promise<void> {
    this.#members = []
    await this.update()
  }

  /**
   * Periodically restores the nftables table if it was changed, and reads which addresses it blocked.
   * Runs until `signal` aborts.
   */
  async watch(signal: AbortSignal): Promise<void> {
    const check = async () => {
      await this.#passes.run(() => this.#observe())
      await this.update()
      if (this.#hasTable && !signal.aborted) this.#monitor ??= this.#startMonitor()
    }
    await poll(check, { pauseMs: CHECK_INTERVAL_MS, signal, clock: this.#deps.clock })
    this.#monitor?.kill()
    await this.#file.whenWritten()
  }

  alerts(): FirewallAlert[] {
    if (!this.#hasTable) return this.#portAlerts()
    const isMetadata = (address: string) =>
      METADATA_ADDRESSES.includes(parseHostPort(address, 0)?.host ?? '')
    const { blocked } = this.#tenants
    const withMetadata = new Set([
      ...this.#metadata.applications,
      ...blocked.flatMap(([application, addresses]) => (addresses.some(isMetadata) ? application : [])),
    ])
    return [
      ...this.#portAlerts(),
      ...[...withMetadata].map(application => ({ code: 'metadata-refused', application }) as const),
      ...blocked.flatMap(([application, all]): FirewallAlert | [] => {
        const addresses = all.filter(address => !isMetadata(address))
        return addresses.length > 0 ? { code: 'connection-refused', application, addresses } : []
      }),
    ]
  }

  /** Returns the `ports` section of this host's record. */
  listAnnouncedPorts(): AnnouncedPorts {
    const facts = this.#readTenantFacts()
    return facts ? this.#tenants.listPorts(facts).announced : {}
  }

  #portAlerts(): FirewallAlert[] {
    const { enabled, allow } = this.sources.settings()
    const specs = this.#guardedServices()
    if (enabled !== true && specs.length === 0) return []
    if (this.#problem !== undefined)
      return [{ code: 'ports-open', problem: this.#problem, ports: this.#listPortsToBlock(specs) }]
    const announced = specs.filter(spec => isAnnouncedExternally(spec, this.#config.feedsTraefik))
    const services = [...new Set(announced.map(({ name, replicaOf }) => replicaOf ?? name))]
    const addresses = this.#refused
    return [
      ...(services.length > 0 ? [{ code: 'ports-announced', services } as const] : []),
      ...(addresses.length > 0 ? [{ code: 'ports-refused', addresses, allow } as const] : []),
    ]
  }

  async #readSavedState(): Promise<void> {
    const damaged = { mayHaveTable: true, members: [] }
    this.#saved = (await this.#file.read().catch(() => damaged)) ?? this.#saved
    const forgetAtMs = this.#deps.clock.wallMs() + this.#config.forgetAfterMs
    this.#members = this.#saved.members.map(member => ({ forgetAtMs, ...member }))
    this.#tenants.networks = this.#saved.networks ?? {}
    if (!this.#saved.mayHaveTable) this.#loaded = buildDeleteTableCommands(this.#table)
  }

  async #observe(): Promise<void> {
    this.#tenants.forgetSockets()
    if (!this.#hasTable) return
    const list = (...args: string[]) => runProgram('nft', ...args).catch(() => '')
    const rules = await list(...LIST_RULES)
    if (!hasDigestMark(rules, this.#loaded ?? '')) this.#loaded = undefined
    const sets = await Promise.all(
      parseRefusedSetNames(rules).map(set => list(`list set ${this.#table} ${set}`)),
    )
    this.#refused = parseSetElements(sets.join(''))
    const all = this.sources.applications()
    const names = all.map(({ name }) => name)
    await this.#tenants.observe(names, this.#table, rules, this.#deps.clock.nowMs())
    const count = parseMetadataCounters(rules)
    if (count === this.#metadata.count && this.#metadata.applications.length === 0) return
    const refused = parseSetElements(await list(`list set ${this.#table} ${METADATA_SET}`))
    const uids = readLocalUsers()
    const applications = all.flatMap(({ name, user, builder }) =>
      [user, builder].some(each => refused.includes(String(uids.get(each)))) ? name : [],
    )
    this.#metadata = { count, applications }
  }

  get #hasTable(): boolean {
    return this.#loaded !== undefined && this.#loaded !== buildDeleteTableCommands(this.#table)
  }

  /**
   * Starts `nft monitor`, so that the table is reloaded as soon as someone deletes it, for example with
   * `nft flush ruleset`. The monitor exits together with the agent.
   */
  #startMonitor(): ChildProcess {
    const update = () => this.update()
    const args = ['--pdeathsig', 'KILL', findSystemProgram('nft'), 'monitor', 'destroy', 'tables']
    const monitor = spawn(findSystemProgram('setpriv'), args, {
      stdio: ['ignore', 'pipe', 'ignore'],
      env: {},
    })
    monitor.stdout?.on('data', (lines: Buffer) => {
      if (monitor.killed || !lines.includes(this.#table)) return
      void this.#passes.run(() => this.#observe()).then(update, update)
    })
    // A failure of the monitor is harmless, because the next periodic check also detects a deleted
    // table.
    return monitor.on('error', () => undefined).on('close', () => (this.#monitor = undefined))
  }

  async #reconcileRules(): Promise<void> {
    const { clock, log } = this.#deps
    const previous = new Map(this.#members.map(member => [member.name, member]))
    const members = this.sources
      .members()
      .map(each => toKnownMember(each, this.#config.toPeerPort(each.port), previous.get(each.name)))
    this.#members = listAllowedMembers(this.#members, members, clock.wallMs())
    try {
      if (this.sources.services().some(({ application, image }) => application && image))
        await this.#tenants.identifyBridges(this.#docker, listInterfaces())
      this.onPorts(this.listAnnouncedPorts())
      await this.#loadRules(this.#buildDesiredCommands())
      this.#problem = undefined
    } catch (failure) {
      const reason = messageOf(failure)
      if (this.#problem === undefined) log.warn({ reason }, 'cannot update the firewall rules')
      this.#problem = reason
    }
    this.#saveState()
  }

  /** Returns the nftables commands that create the desired table, or delete it if it has nothing to do. */
  #buildDesiredCommands(): string {
    const ports = this.#buildPortCommands()
    if (ports === undefined) return buildDeleteTableCommands(this.#table)
    const facts = this.#readTenantFacts()
    if (facts === undefined) return ports
    const isolation = buildIsolationCommands(this.#table, {
      tenants: this.#tenants.list(facts),
      local: this.#tenants.listPorts(facts).local,
      others: this.#members.map(({ ip, ports: announced }) =>
        parseAnnouncedPorts(ip, { ...listExpectedPorts(ip, facts.applications), ...announced }),
      ),
    })
    return ports + isolation
  }

  /** Returns undefined if there are no applications to isolate. */
  #readTenantFacts(): TenantFacts | undefined {
    const { sources } = this
    const applications = sources.settings().enabled === false ? [] : sources.applications()
    if (applications.length === 0) return undefined
    return {
      applications,
      specs: sources.services(),
      uids: readLocalUsers(),
      musterPorts: sources.musterPorts(),
      clusterIp: sources.clusterIp(),
      feedsTraefik: this.#config.feedsTraefik,
    }
  }

  /** Returns undefined if there are no ports to protect. */
  #buildPortCommands(): string | undefined {
    const rules = this.#computeRules(this.#guardedServices())
    if (rules.closed.length + rules.uids.length === 0 && !rules.hasContainers) return undefined
    const nowMs = this.#deps.clock.nowMs()
    // The rules only recognize an application's port when it responds, and a UDP server may never do that.
    const udp = this.#listReachableSockets().filter(({ protocol }) => protocol === 'udp')
    const others = udp.filter(({ uid }) => !rules.uids.includes(uid))
    const sockets = [...udp, ...this.#otherUdpPorts.renew(others, nowMs)]
    const closed = [...rules.closed, ...listSocketsToBlock(sockets, rules)]
    const reserved = alwaysUsesSynCookies() ? [] : this.#reserved.renew(rules.reserved, nowMs)
    const ready = new Set(this.sources.readyPorts())
    const readyPorts = reserved.map(({ port }) => port).filter(port => ready.has(port))
    const allowed = [...this.#members.map(({ ip }) => ip), ...this.sources.settings().allow]
    return buildTableCommands(
      this.#table,
      { ...rules, closed, reserved, readyPorts },
      allowed,
      listInterfaces(),
    )
  }

  #guardedServices(): ServiceSpec[] {
    const { enabled } = this.sources.settings()
    return this.sources.services().filter(({ application }) => enabled ?? application !== undefined)
  }

  #computeRules(specs: readonly ServiceSpec[]): PortRules {
    // A build or a first `pre_deploy` has no service yet.
    const { uids = new Map<string, number>(), applications = [] } = this.#readTenantFacts() ?? {}
    const own = applications.flatMap(({ user, builder }) =>
      [user, builder].flatMap(name => uids.get(name) ?? []),
    )
    const rules = computePortRules(specs, uids, this.#config.feedsTraefik)
    return { ...rules, uids: [...rules.uids, ...own] }
  }

  /** Lists the ports that the firewall would block if its rules were loaded now. */
  #listPortsToBlock(specs: readonly ServiceSpec[]): string[] {
    const rules = this.#computeRules(specs)
    const names = [...rules.closed, ...listSocketsToBlock(this.#listReachableSockets(), rules)]
      .sort((a, b) => a.port - b.port)
      .map(portText)
    return [...new Set(names)].slice(0, NAMED_PORTS_MAX)
  }

  /** Returns the listening sockets that other hosts can reach. */
  #listReachableSockets(): OwnedPort[] {
    return this.#tenants.sockets.filter(({ ip }) => !isLoopback(ip))
  }

  async #loadRules(text: string): Promise<void> {
    if (text === this.#loaded) return
    const path = join(this.#config.runDir, 'firewall.nft')
    const mark =
      text === buildDeleteTableCommands(this.#table) ? '' : buildDigestMarkCommand(this.#table, text)
    const run = (commands: string) => {
      writeFileSync(path, commands, { mode: 0o600 })
      return runProgram('nft', '-f', path)
    }
    // If loading fails, delete the table and retry, because a table from another version of Muster may
    // define different sets under the same names.
    await run(text + mark).catch(() => run(buildDeleteTableCommands(this.#table) + text + mark))
    this.#loaded = text
    this.#refused = []
  }

  /** Saves the state in the background, because a slow disk must not delay the start of a service. */
  #saveState(): void {
    const mayHaveTable = this.#loaded !== buildDeleteTableCommands(this.#table)
    const next = { mayHaveTable, members: this.#members, networks: this.#tenants.networks }
    if (JSON.stringify(next) === JSON.stringify(this.#saved)) return
    this.#saved = next
    this.#file.write(next).catch((failure: unknown) => {
      const message =
        'cannot save the member list; after a restart, the firewall will block new members until the agent rejoins the cluster'
      this.#deps.log.warn({ reason: messageOf(failure) }, message)
    })
  }
}

function listInterfaces(): string[] {
  return readFileSync('/proc/net/dev', 'utf8').match(/[^\s:]+(?=:)/g) ?? []
}

/**
 * Returns true if the kernel responds to every TCP handshake with a SYN cookie. Such a response doesn't
 * belong to any user, so the firewall rules can't use it to tell which user is listening on a port.
 */
function alwaysUsesSynCookies(): boolean {
  return (
    tryProcAccess('', () => readFileSync('/proc/sys/net/ipv4/tcp_syncookies', 'utf8')).trim() === '2'
  )
}

/**
 * Returns a map from user name to uid, read from /etc/passwd. It includes each application's user,
 * because `useradd` adds them to that file.
 */
function readLocalUsers(): Map<string, number> {
  const entries = readFileSync('/etc/passwd', 'utf8').matchAll(/^([^:\n]+):[^:\n]*:(\d+):/gm)
  return new Map([...entries].map(([, name = '', uid]) => [name, Number(uid)]))
}
