import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import * as z from 'zod'
import {
  type Deps,
  JobQueue,
  messageOf,
  poll,
  runProgram,
  StateFile,
} from '../../../base/tools/index.ts'
import type { SerfMember } from '../../../gossip/serf/index.ts'
import type { ServiceSpec } from '../../supervisor/index.ts'
import { type Balancer, balancersAfter } from '../balancers.ts'
import type { FirewallSettings } from '../schema.ts'
import type { FirewallAlert } from '../sentences.ts'
import {
  type ClosedPorts,
  hasMark,
  markText,
  noTableText,
  refusedIn,
  tableOf,
  tableText,
} from '../table.ts'

/** The pause between two looks at the table. After `nft flush ruleset`, the ports are open this long. */
const CHECK_MS = 2_000

/**
 * The file is also written while the firewall is off. So a restart that switches it on cuts no balancer
 * off.
 */
const Saved = z.object({
  mayHaveTable: z.boolean(),
  balancers: z.array(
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
  /** The time for which an earlier agent's balancer is let in, if it does not appear in the cluster. */
  readonly forgetAfterMs: number
  /** True if this agent announces all its servers to Traefik. */
  readonly feedsTraefik: boolean
}

/** The facts that the table is made from. */
interface Sources {
  settings(): FirewallSettings
  /** Returns the specifications of all instances, also of those that are about to start. */
  instances(): readonly ServiceSpec[]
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
  #saved: Saved = { mayHaveTable: false, balancers: [] }
  #balancers: Balancer[] = []
  /** The text that was last loaded. Undefined if the kernel may have something else. */
  #loaded: string | undefined
  #problem: string | undefined
  #refused: string[] = []

  private constructor(config: FirewallConfig, settings: FirewallSettings, deps: Deps) {
    this.sources = { settings: () => settings, instances: () => [], members: () => [] }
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
    return balancersAfter([], this.sources.members(), 0).length > 0
  }

  /** Stops letting in the balancers that only an earlier agent has seen. */
  async forgetAbsentBalancers(): Promise<void> {
    this.#balancers = []
    await this.update()
  }

  /** Repairs the table, and reads its refused addresses, until `signal` aborts. */
  async watch(signal: AbortSignal): Promise<void> {
    const check = async () => {
      await this.#passes.run(() => this.#observe())
      await this.update()
    }
    await poll(check, { pauseMs: CHECK_MS, signal, clock: this.#deps.clock })
    await this.#file.whenWritten()
  }

  alerts(): FirewallAlert[] {
    const { enabled, allow } = this.sources.settings()
    if (!enabled && this.#limitedServices().length === 0) return []
    if (this.#problem !== undefined) return [{ code: 'ports-open', problem: this.#problem }]
    const announced = this.#servers().filter(spec => enabled && this.#isAnnounced(spec))
    const services = [...new Set(announced.map(({ name, replicaOf }) => replicaOf ?? name))]
    const addresses = this.#refused
    return [
      ...(services.length > 0 ? [{ code: 'ports-announced', services } as const] : []),
      ...(addresses.length > 0 ? [{ code: 'ports-refused', addresses, allow } as const] : []),
    ]
  }

  async #readSaved(): Promise<void> {
    const damaged = { mayHaveTable: true, balancers: [] }
    this.#saved = (await this.#file.read().catch(() => damaged)) ?? this.#saved
    const forgetAtMs = this.#deps.clock.wallMs() + this.#config.forgetAfterMs
    this.#balancers = this.#saved.balancers.map(balancer => ({ forgetAtMs, ...balancer }))
    if (!this.#saved.mayHaveTable) this.#loaded = noTableText(this.#table)
  }

  async #observe(): Promise<void> {
    const loaded = this.#loaded
    if (loaded === undefined || loaded === noTableText(this.#table)) return
    const listing = await runProgram('nft', `list table ${this.#table}`).catch(() => '')
    this.#refused = refusedIn(listing)
    if (!hasMark(listing, loaded)) this.#loaded = undefined
  }

  async #pass(): Promise<void> {
    const { clock, log } = this.#deps
    this.#balancers = balancersAfter(this.#balancers, this.sources.members(), clock.wallMs())
    try {
      await this.#load(this.#wantedText())
      this.#problem = undefined
    } catch (failure) {
      const reason = messageOf(failure)
      if (this.#problem === undefined) log.warn({ reason }, 'cannot change the table of the firewall')
      this.#problem = reason
    }
    this.#save()
  }

  /** Returns the commands for the wanted table. There is no table while no port is closed. */
  #wantedText(): string {
    const { enabled, allow } = this.sources.settings()
    const closed = this.#servers().filter(spec => enabled && !this.#isAnnounced(spec))
    const servers = {
      ports: closed.flatMap(({ port }) => port ?? []),
      containerPorts: closed.flatMap(({ containerPort }) => containerPort ?? []),
      allowed: [...this.#balancers.map(({ ip }) => ip), ...allow],
    }
    const others = this.#limitedServices()
    if (closed.length + others.length === 0) return noTableText(this.#table)
    const interfaces = readFileSync('/proc/net/dev', 'utf8').match(/[^\s:]+(?=:)/g) ?? []
    return tableText(this.#table, [servers, ...others], interfaces)
  }

  /** Returns the ports of each service with `allow_from`. */
  #limitedServices(): ClosedPorts[] {
    return this.sources.instances().flatMap(({ allow_from: allowed, port, ports = [] }) => {
      const published = ports.filter(({ outside, protocol }) => outside && protocol === 'tcp')
      const all = [port, ...published.map(({ outside }) => outside)].flatMap(each => each ?? [])
      if (allowed === undefined || all.length === 0) return []
      return { ports: all, containerPorts: published.map(({ inside }) => inside), allowed }
    })
  }

  async #load(text: string): Promise<void> {
    if (text === this.#loaded) return
    const path = join(this.#config.runDir, 'firewall.nft')
    const mark = text === noTableText(this.#table) ? '' : markText(this.#table, text)
    writeFileSync(path, text + mark, { mode: 0o600 })
    await runProgram('nft', '-f', path)
    this.#loaded = text
    this.#refused = []
  }

  /** Writes in the background, because a slow disk must not delay the start of a service. */
  #save(): void {
    const mayHaveTable = this.#loaded !== noTableText(this.#table)
    const next = { mayHaveTable, balancers: this.#balancers }
    if (JSON.stringify(next) === JSON.stringify(this.#saved)) return
    this.#saved = next
    this.#file.write(next).catch((failure: unknown) => {
      const message = 'cannot save the balancers; the next agent lets new ones in only after its join'
      this.#deps.log.warn({ reason: messageOf(failure) }, message)
    })
  }

  #servers(): ServiceSpec[] {
    return this.sources.instances().filter(({ pool, port }) => pool !== undefined && port !== undefined)
  }

  #isAnnounced({ register }: ServiceSpec): boolean {
    return register !== undefined || this.#config.feedsTraefik
  }
}
