/**
 * Simulates two load balancers with `failover.hook`, and optionally a third host. The load balancers
 * run the real code for the election, the probes and the hook. Everything else is a model.
 */
import {
  HookFailover,
  LocalBalancer,
  type PoolHosts,
  PortChecks,
  PartitionDetector,
} from '../../../src/balancer/vip/index.ts'
import { type Random, seededRandom, silentLog } from '../../../src/base/tools/index.ts'
import { VirtualClock } from '../virtual-clock.ts'

export const BALANCERS = ['a', 'b']
export const FLOATING = '203.0.113.50'

/** A host's name doubles as its address within the cluster, and in upper case as its public address. */
export interface Application {
  readonly name: string
  readonly hosts: readonly string[]
  readonly database?: string | undefined
  readonly sleeps?: boolean
}

/**
 * The faults that a host can have:
 * - `dead`: the host has no power.
 * - `offline`: the host is running, but can't send or receive any packets.
 * - `closed`: the host's public ports are closed.
 * - `tunnel`: the host and the other hosts can't reach each other at their cluster addresses.
 * - `path`: like `tunnel`, but the public addresses are affected too.
 * - `one-way`: the host can't connect to the other hosts, but they can connect to it.
 * - `provider`: the hook's calls to the hosting or DNS provider fail on this host.
 */
export const FAULT_KINDS = [
  'dead',
  'offline',
  'closed',
  'tunnel',
  'path',
  'one-way',
  'provider',
] as const
export type FaultKind = (typeof FAULT_KINDS)[number]

export interface HookMove {
  readonly atMs: number
  readonly to: string
  readonly names: readonly string[]
  /** How much the move changed the number of domains that are served. */
  readonly gain: number
}

interface Agent {
  readonly balancer: LocalBalancer
  readonly failover: HookFailover
  readonly pass: () => void
}

/** Enough microtask turns for the longest promise chain that follows a probe or a hook call. */
const PROMISE_TURNS = 12
const PASS_MS = 250
const PROBE_MS = 1_500
/**
 * Gossip and HAProxy's health checks detect a network partition after this time, and detect its end
 * after half this time.
 */
const NOTICE_MS = 6_000
const FAILOVER = { interval: 100, drain: 60_000, hook: 'hook' }

export class HookSite {
  readonly clock = new VirtualClock()
  readonly random: Random
  readonly ip: string
  readonly hosts: readonly string[]
  readonly applications: readonly Application[]
  /** Maps each domain to the load balancer that receives its traffic. */
  readonly records = new Map<string, string>()
  readonly moves: HookMove[] = []
  /** The load balancers that have reported taking over traffic, in chronological order. */
  readonly told: string[] = []
  readonly agents = new Map<string, Agent>()
  /** For each load balancer, the time until which it doesn't notice hosts going up or down. */
  readonly lagsUntilMs = new Map<string, number>()
  /**
   * The tunnel between the two load balancers stays down until this time. This simulates that each pair
   * of hosts reconnects independently after a network partition.
   */
  balancersMeetAtMs = 0
  readonly #faults = new Set<string>()
  #hasResolved = false

  /** @param ip `DNS` for DNS failover, or `FLOATING` for a floating IP */
  constructor(seed: number, ip: string, applications: readonly Application[]) {
    this.random = seededRandom(seed)
    this.ip = ip
    this.applications = applications
    this.hosts = [
      ...new Set([
        ...BALANCERS,
        ...applications.flatMap(({ hosts, database }) => hosts.concat(database ?? [])),
      ]),
    ]
    for (const host of BALANCERS) this.#boot(host)
  }

  has(host: string, ...kinds: FaultKind[]): boolean {
    return kinds.some(kind => this.#faults.has(`${host} ${kind}`))
  }

  /** Starts a fault, or repairs it if the host already has it. */
  toggle(host: string, kind: FaultKind): void {
    if (!this.#faults.delete(`${host} ${kind}`)) this.#faults.add(`${host} ${kind}`)
    if (kind !== 'dead' || !BALANCERS.includes(host)) return
    if (!this.agents.delete(host)) this.#boot(host)
  }

  async run(forMs: number): Promise<void> {
    const untilMs = this.clock.nowMs() + forMs
    while (this.clock.step(untilMs)) {
      for (let turn = 0; this.#hasResolved && turn < PROMISE_TURNS; turn++) await Promise.resolve()
      this.#hasResolved = false
    }
    this.clock.advance(untilMs - this.clock.nowMs())
  }

  /**
   * Returns the domains that `balancer` could serve. Without an argument, it checks each domain on the
   * load balancer that the domain currently points to.
   */
  servedAt(balancer?: string): string[] {
    return this.applications.flatMap(({ name, hosts, database }) => {
      const at = balancer ?? this.records.get(name)
      if (at === undefined || this.has(at, 'dead', 'offline', 'closed')) return []
      return hosts.some(host => this.reaches(at, host)) && this.reaches(at, database ?? at) ? name : []
    })
  }

  /** Returns true if `from` can connect to `to`'s cluster address or, if `isPublic`, its public one. */
  reaches(from: string, to: string, isPublic = false): boolean {
    if (from === to) return true
    const areBalancers = BALANCERS.includes(from) && BALANCERS.includes(to)
    if (areBalancers && !isPublic && this.clock.nowMs() < this.balancersMeetAtMs) return false
    const isCut = [from, to].some(
      host => this.has(host, 'dead', 'offline', 'path') || (!isPublic && this.has(host, 'tunnel')),
    )
    return !isCut && !this.has(from, 'one-way') && !(isPublic && this.has(to, 'closed'))
  }

  #boot(name: string): void {
    const { clock, ip, applications } = this
    const balancer = new LocalBalancer(name, [], clock.nowMs())
    const isRunning = () => this.agents.get(name) === agent
    const seen = new Map([[name, { isUp: true, atMs: 0 }]])
    const isUp = (host: string) => seen.get(host)?.isUp === true
    const probe = (to: { ip: string }) => {
      const works = this.reaches(name, to.ip.toLowerCase(), !this.hosts.includes(to.ip))
      return this.#later(works ? 10 : PROBE_MS, () => works)
    }
    const pools = () =>
      applications.map(
        ({ name: pool, hosts, database, sleeps }): PoolHosts => ({
          pool,
          names: [pool],
          servers: sleeps
            ? []
            : hosts.flatMap(host => (seen.has(host) ? { ip: host, isReady: isUp(host) } : [])),
          hosts,
          wakesOn: sleeps ? hosts : [],
          backing: database === undefined ? [] : [database],
        }),
      )
    const deps = {
      node: { name, ip: name },
      probes: { isHaproxyResponding: probe, isOpen: probe },
      hosts: () =>
        this.hosts.map(host => ({
          node: seen.has(host) ? host : undefined,
          ip: host,
          port: 7946,
          isAlive: isUp(host),
          isNamedBalancer: BALANCERS.includes(host),
        })),
      pools,
      ports: () => ({ httpPort: 80 }),
      wake: () => pass(),
    }
    const detector = new PartitionDetector(balancer.others, deps)
    const portChecks = new PortChecks(balancer.others, deps)
    const failover = new HookFailover(balancer.joinElection(ip, undefined, clock.nowMs()), {
      ...deps,
      clock,
      balancer,
      log: silentLog,
      onArrival: ({ to }) => this.told.push(to),
      call: (action, { domains }, _, signal) =>
        this.#later(200 + this.random.below(800), () => {
          if (signal.aborted || !isRunning() || this.has(name, 'offline', 'provider'))
            return 'exit status 1'
          if (action === 'activate') this.#route(domains, name)
          return undefined
        }),
    })
    const input = {
      command: 'hook',
      env: {},
      ip,
      node: name,
      publicIps: [name],
      domains: applications.map(each => each.name),
    }
    const other = BALANCERS.find(host => host !== name) ?? ''
    const pass = () => {
      if (!isRunning()) return
      const nowMs = clock.nowMs()
      const split = detector.update(nowMs)
      const livePools = pools().filter(
        ({ servers, wakesOn }) => wakesOn.some(isUp) || servers.some(({ isReady }) => isReady),
      ).length
      const wanted = balancer
        .decide(
          {
            health: { haproxy: 'running', isDrained: false, livePools, isAlone: false },
            members: new Map(seen.has(other) ? [[other, isUp(other) ? 'alive' : 'failed']] : []),
            isJoining: seen.size === 1,
            learningFrom: [],
            failover: FAILOVER,
            configured: [ip],
            addresses: new Map([[ip, failover.observe(name.toUpperCase(), FAILOVER.drain, nowMs)]]),
            ports: portChecks.update(nowMs),
            split,
          },
          nowMs,
        )
        .get(ip)
      if (wanted !== undefined) failover.apply(wanted, split, input, nowMs)
    }
    const agent = { balancer, failover, pass }
    const loop = () => {
      if (!isRunning()) return
      for (const host of this.hosts) {
        const works = this.reaches(name, host)
        const last = seen.get(host)
        const isNoticed = last
          ? last.isUp === works || clock.nowMs() - last.atMs > NOTICE_MS / (works ? 2 : 1)
          : works
        const lags = clock.nowMs() < (this.lagsUntilMs.get(name) ?? 0)
        if (isNoticed && !lags) seen.set(host, { isUp: works, atMs: clock.nowMs() })
      }
      if (this.reaches(name, other)) this.#poll(name, agent, other)
      pass()
      clock.after(PASS_MS, loop)
    }
    this.agents.set(name, agent)
    clock.after(this.random.below(PASS_MS), loop)
  }

  #poll(name: string, { balancer }: Agent, other: string): void {
    const nowMs = this.clock.nowMs()
    const theirs = this.agents.get(other)?.balancer
    if (theirs === undefined) return
    const report = { ...theirs.report(nowMs), version: nowMs }
    balancer.others.receiveReport(report, nowMs)
    if (!report.reached?.includes(name))
      theirs.others.receiveReport({ ...balancer.report(nowMs), version: nowMs }, nowMs, true)
  }

  #route(all: readonly string[], to: string): void {
    const before = this.servedAt().length
    const names = all.filter(name => (this.records.get(name) ?? to) !== to)
    for (const name of all) this.records.set(name, to)
    if (names.length > 0)
      this.moves.push({ atMs: this.clock.nowMs(), to, names, gain: this.servedAt().length - before })
  }

  #later<T>(delayMs: number, result: () => T): Promise<T> {
    return new Promise(resolve =>
      this.clock.after(delayMs, () => {
        this.#hasResolved = true
        resolve(result())
      }),
    )
  }
}
