import { type ChildProcess, spawn } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import * as z from 'zod'
import {
  type Deps,
  isLoopback,
  JobQueue,
  listeningSockets,
  messageOf,
  poll,
  readProc,
  runProgram,
  StateFile,
  systemProgram,
} from '../../../base/tools/index.ts'
import { isBalancer, TRAEFIK_TAG } from '../../../cluster/tags/tags.ts'
import type { SerfMember } from '../../../gossip/serf/index.ts'
import type { ServiceSpec } from '../../supervisor/index.ts'
import { type KnownMember, membersAfter } from '../members.ts'
import {
  closedAmong,
  isAnnounced,
  type OwnedPort,
  type PortRules,
  portRulesOf,
  portText,
  RecentPorts,
} from '../ports.ts'
import type { FirewallSettings } from '../schema.ts'
import type { FirewallAlert } from '../sentences.ts'
import {
  hasMark,
  LIST_RULES,
  markText,
  METADATA_SET,
  metadataCountIn,
  metadataText,
  noTableText,
  refusedIn,
  refusedSetsIn,
  tableOf,
  tableText,
} from '../table.ts'

/** The pause between two looks at the table and at the UDP ports. */
const CHECK_MS = 2_000
/** The port of a server stays reserved this long after its end. Balancers may still send requests there. */
const RESERVED_MS = 10_000
/** Another program's UDP port stays open this long after it was seen. A listing misses sockets while others close. */
const SEEN_MS = 60_000
/** The most ports that an alert names. */
const NAMED_PORTS_MAX = 20

/**
 * The file is also written while the firewall is off. So a restart that switches it on cuts no member
 * off.
 */
const Saved = z.object({
  mayHaveTable: z.boolean(),
  members: z.array(
    z.object({
      name: z.string(),
      ip: z.union([z.ipv4(), z.ipv6()]),
      forgetAtMs: z.number().optional(),
    }),
  ),
})
type Saved = z.output<typeof Saved>

interface FirewallConfig {
  readonly stateDir: string
  readonly runDir: string
  /** The time for which an earlier agent's member is let in, if it does not appear in the cluster. */
  readonly forgetAfterMs: number
  /** True if this agent announces all its servers to Traefik. */
  readonly feedsTraefik: boolean
}

/** The facts that the table is made from. */
interface Sources {
  settings(): FirewallSettings
  /** Returns the specifications of the configured services, and of all instances, also if they are about to start. */
  services(): readonly ServiceSpec[]
  /** Maps the users of all applications and of their builds to the application, also before its first release. */
  users(): ReadonlyMap<string, string>
  /** Returns the ports of the instances that are ready. */
  readyPorts(): readonly number[]
  /** Returns the other members. */
  members(): readonly SerfMember[]
}

/** Keeps the table as the sources want it. No method rejects: a failure becomes an alert. */
export class Firewall {
  /** The agent replaces each source when the part that owns it has started. */
  readonly sources: Sources
  readonly #config: FirewallConfig
  readonly #deps: Deps
  readonly #table: string
  readonly #file: StateFile<Saved>
  readonly #passes = new JobQueue()
  /** The pass that has not begun yet. Many events share it. */
  #nextPass: Promise<void> | undefined
  #saved: Saved = { mayHaveTable: false, members: [] }
  #members: KnownMember[] = []
  readonly #reserved = new RecentPorts(RESERVED_MS)
  /** The UDP ports of the programs that are no applications. */
  readonly #otherUdpPorts = new RecentPorts(SEEN_MS)
  /** The UDP sockets of the last look. A program that never answers would not show its port to the table. */
  #udpSockets: OwnedPort[] = []
  #monitor: ChildProcess | undefined
  /** The text that was last loaded. Undefined if the kernel may have something else. */
  #loaded: string | undefined
  #problem: string | undefined
  #refused: string[] = []
  #metadata = { count: '', applications: [] as string[] }

  private constructor(config: FirewallConfig, settings: FirewallSettings, deps: Deps) {
    this.sources = {
      settings: () => settings,
      services: () => [],
      users: () => new Map(),
      readyPorts: () => [],
      members: () => [],
    }
    this.#config = config
    this.#deps = deps
    this.#table = tableOf(config.stateDir)
    this.#file = new StateFile(join(config.stateDir, 'firewall.json'), Saved)
  }

  /** Reads what an earlier agent has saved. Its table stays as it is until the first `update`. */
  static async open(config: FirewallConfig, settings: FirewallSettings, deps: Deps): Promise<Firewall> {
    const firewall = new Firewall(config, settings, deps)
    await firewall.#readSaved()
    return firewall
  }

  /** Resolves when the table fits the sources, or cannot be loaded. */
  update(): Promise<void> {
    this.#nextPass ??= this.#passes.run(async () => {
      await Promise.resolve() // `#nextPass` may not be set yet
      this.#nextPass = undefined
      await this.#pass()
    })
    return this.#nextPass
  }

  /** True if another member is a balancer, or an agent that feeds Traefik. */
  hasBalancerInCluster(): boolean {
    return this.sources.members().some(({ tags }) => isBalancer(tags) || TRAEFIK_TAG in tags)
  }

  /** Stops letting in the members that only an earlier agent has seen. */
  async forgetAbsentMembers(): Promise<void> {
    this.#members = []
    await this.update()
  }

  /** Repairs the table, and reads its refused addresses, until `signal` aborts. */
  async watch(signal: AbortSignal): Promise<void> {
    const check = async () => {
      await this.#passes.run(() => this.#observe())
      await this.update()
      if (this.#hasTable && !signal.aborted) this.#monitor ??= this.#startMonitor()
    }
    await poll(check, { pauseMs: CHECK_MS, signal, clock: this.#deps.clock })
    this.#monitor?.kill()
    await this.#file.whenWritten()
  }

  alerts(): FirewallAlert[] {
    const refused = this.#hasTable ? this.#metadata.applications : []
    return [
      ...this.#portAlerts(),
      ...refused.map(application => ({ code: 'metadata-refused', application }) as const),
    ]
  }

  #portAlerts(): FirewallAlert[] {
    const { enabled, allow } = this.sources.settings()
    const specs = this.#guardedServices()
    if (enabled !== true && specs.length === 0) return []
    if (this.#problem !== undefined)
      return [{ code: 'ports-open', problem: this.#problem, ports: this.#portsToClose(specs) }]
    const announced = specs.filter(spec => isAnnounced(spec, this.#config.feedsTraefik))
    const services = [...new Set(announced.map(({ name, replicaOf }) => replicaOf ?? name))]
    const addresses = this.#refused
    return [
      ...(services.length > 0 ? [{ code: 'ports-announced', services } as const] : []),
      ...(addresses.length > 0 ? [{ code: 'ports-refused', addresses, allow } as const] : []),
    ]
  }

  async #readSaved(): Promise<void> {
    const damaged = { mayHaveTable: true, members: [] }
    this.#saved = (await this.#file.read().catch(() => damaged)) ?? this.#saved
    const forgetAtMs = this.#deps.clock.wallMs() + this.#config.forgetAfterMs
    this.#members = this.#saved.members.map(member => ({ forgetAtMs, ...member }))
    if (!this.#saved.mayHaveTable) this.#loaded = noTableText(this.#table)
  }

  async #observe(): Promise<void> {
    if (!this.#hasTable) return
    this.#udpSockets = socketsOf('udp')
    const list = (...args: string[]) => runProgram('nft', ...args).catch(() => '')
    const rules = await list(...LIST_RULES)
    if (!hasMark(rules, this.#loaded ?? '')) this.#loaded = undefined
    const sets = await Promise.all(
      refusedSetsIn(rules).map(set => list(`list set ${this.#table} ${set}`)),
    )
    this.#refused = refusedIn(sets.join(''))
    const count = metadataCountIn(rules)
    if (count === this.#metadata.count && this.#metadata.applications.length === 0) return
    const [refused, uids] = [
      refusedIn(await list(`list set ${this.#table} ${METADATA_SET}`)),
      localUsers(),
    ]
    const applications = [...this.sources.users()].flatMap(([user, application]) =>
      refused.includes(String(uids.get(user))) ? application : [],
    )
    this.#metadata = { count, applications: [...new Set(applications)] }
  }

  get #hasTable(): boolean {
    return this.#loaded !== undefined && this.#loaded !== noTableText(this.#table)
  }

  /** Loads the table again as soon as somebody deletes it, as `nft flush ruleset` does. The monitor ends with the agent. */
  #startMonitor(): ChildProcess {
    const update = () => this.update()
    const args = ['--pdeathsig', 'KILL', systemProgram('nft'), 'monitor', 'destroy', 'tables']
    const monitor = spawn(systemProgram('setpriv'), args, {
      stdio: ['ignore', 'pipe', 'ignore'],
      env: {},
    })
    monitor.stdout?.on('data', (lines: Buffer) => {
      if (monitor.killed || !lines.includes(this.#table)) return
      void this.#passes.run(() => this.#observe()).then(update, update)
    })
    // Without a monitor, the next look finds the loss.
    return monitor.on('error', () => undefined).on('close', () => (this.#monitor = undefined))
  }

  async #pass(): Promise<void> {
    const { clock, log } = this.#deps
    this.#members = membersAfter(this.#members, this.sources.members(), clock.wallMs())
    try {
      await this.#load(this.#wantedText())
      this.#problem = undefined
    } catch (failure) {
      const reason = messageOf(failure)
      if (this.#problem === undefined) log.warn({ reason }, 'cannot update the firewall rules')
      this.#problem = reason
    }
    this.#save()
  }

  /** Returns the commands for the wanted table. There is no table while nothing is closed. */
  #wantedText(): string {
    const rules = this.#rulesOf(this.#guardedServices())
    if (rules.closed.length + rules.uids.length === 0 && !rules.hasContainers) {
      const mayBuild = this.sources.settings().enabled !== false && this.sources.users().size > 0
      return mayBuild ? metadataText(this.#table) : noTableText(this.#table)
    }
    const nowMs = this.#deps.clock.nowMs()
    const others = this.#udpSockets.filter(({ uid }) => !rules.uids.includes(uid))
    const sockets = [...this.#udpSockets, ...this.#otherUdpPorts.renew(others, nowMs)]
    const closed = [...rules.closed, ...closedAmong(sockets, rules)]
    const reserved = hasOnlySynCookies() ? [] : this.#reserved.renew(rules.reserved, nowMs)
    const ready = new Set(this.sources.readyPorts())
    const readyPorts = reserved.map(({ port }) => port).filter(port => ready.has(port))
    const allowed = [...this.#members.map(({ ip }) => ip), ...this.sources.settings().allow]
    const interfaces = readFileSync('/proc/net/dev', 'utf8').match(/[^\s:]+(?=:)/g) ?? []
    return tableText(this.#table, { ...rules, closed, reserved, readyPorts }, allowed, interfaces)
  }

  #guardedServices(): ServiceSpec[] {
    const { enabled } = this.sources.settings()
    return this.sources.services().filter(({ application }) => enabled ?? application !== undefined)
  }

  #rulesOf(specs: readonly ServiceSpec[]): PortRules {
    const hasUsers = specs.some(({ application }) => application !== undefined)
    return portRulesOf(specs, hasUsers ? localUsers() : new Map(), this.#config.feedsTraefik)
  }

  /** Lists the ports that the table would close now. */
  #portsToClose(specs: readonly ServiceSpec[]): string[] {
    const rules = this.#rulesOf(specs)
    const names = [...rules.closed, ...closedAmong([...socketsOf('tcp'), ...socketsOf('udp')], rules)]
      .sort((a, b) => a.port - b.port)
      .map(portText)
    return [...new Set(names)].slice(0, NAMED_PORTS_MAX)
  }

  async #load(text: string): Promise<void> {
    if (text === this.#loaded) return
    const path = join(this.#config.runDir, 'firewall.nft')
    const mark = text === noTableText(this.#table) ? '' : markText(this.#table, text)
    const run = (commands: string) => {
      writeFileSync(path, commands, { mode: 0o600 })
      return runProgram('nft', '-f', path)
    }
    // The table of another version may have other sets with the same names.
    await run(text + mark).catch(() => run(noTableText(this.#table) + text + mark))
    this.#loaded = text
    this.#refused = []
  }

  /** Writes in the background, because a slow disk must not delay the start of a service. */
  #save(): void {
    const mayHaveTable = this.#loaded !== noTableText(this.#table)
    const next = { mayHaveTable, members: this.#members }
    if (JSON.stringify(next) === JSON.stringify(this.#saved)) return
    this.#saved = next
    this.#file.write(next).catch((failure: unknown) => {
      const message =
        'cannot save the member list; after a restart, the firewall will block new members until the agent rejoins the cluster'
      this.#deps.log.warn({ reason: messageOf(failure) }, message)
    })
  }
}

/** Returns the listening sockets that other hosts can reach. */
function socketsOf(protocol: OwnedPort['protocol']): OwnedPort[] {
  return listeningSockets('/proc/net', protocol)
    .filter(({ ip }) => !isLoopback(ip))
    .map(({ port, uid }) => ({ port, protocol, uid }))
}

/** True if the kernel answers each handshake with a SYN cookie. Then the table cannot see who listens. */
function hasOnlySynCookies(): boolean {
  return readProc('', () => readFileSync('/proc/sys/net/ipv4/tcp_syncookies', 'utf8')).trim() === '2'
}

/** Maps the users in /etc/passwd to their ids. `useradd` puts the user of each application there. */
function localUsers(): Map<string, number> {
  const entries = readFileSync('/etc/passwd', 'utf8').matchAll(/^([^:\n]+):[^:\n]*:(\d+):/gm)
  return new Map([...entries].map(([, name = '', uid]) => [name, Number(uid)]))
}
