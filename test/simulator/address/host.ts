/**
 * A simulated load balancer that runs the real `LocalBalancer` class. The agent's control loop,
 * keepalived, HAProxy and the kernel are models.
 */
import type { Clock, Random, Timer } from '../../../src/base/tools/index.ts'
import {
  type AddressFacts,
  type Election,
  type HealthFacts,
  LocalBalancer,
  type Report,
  type WantedVip,
  toJsonWithoutDurations,
} from '../../../src/balancer/vip/index.ts'
import { INTERVAL_MS, Vrrp } from './vrrp.ts'

export const IP = '10.0.0.50'
export const POOLS = 2
export const FAILOVER = { interval: INTERVAL_MS, drain: 10_000, hook: null }

/** The network and the cluster that a host interacts with. */
export interface Lan {
  readonly clock: Clock
  readonly random: Random
  membersSeenBy(host: Host): Map<string, 'alive' | 'failed' | 'left'>
  isAlone(host: Host): boolean
  /** True if another machine answers this host's ARP probe. */
  isAnswered(host: Host): boolean
  connectionsOf(host: Host): number
  sendVrrp(from: Host, toSource: string, priority: number): void
  sendReport(from: Host, report: Report): void
  sendClaim(from: Host, to: readonly string[]): void
  announce(host: Host): void
  onTransfer(from: Host, transfer: NonNullable<Election['transfer']>): void
}

interface Agent {
  readonly balancer: LocalBalancer
  readonly election: Election
  published: { readonly text: string; readonly atMs: number }
  transfer: Election['transfer']
  forwarding: AddressFacts['forwarding']
  counted: AddressFacts['counted']
  isUnanswered: boolean
  /** The names of the slow commands that are currently running. */
  readonly jobs: Set<string>
}

const PASS_EVERY_MS = 250
/** After a network outage, HAProxy's health checks need at least this long to mark a server as up. */
const CHECK_MS = 500

export class Host {
  readonly name: string
  readonly source: string
  power: 'on' | 'off' | 'frozen' = 'off'
  /** If false, the host can't send or receive packets, even though its interface is up. */
  hasCable = true
  haproxy: HealthFacts['haproxy'] = 'running'
  livePools = POOLS
  isDrained = false
  hasLeft = false
  /** The load balancer to which the kernel forwards the packets of unknown connections. */
  forwardsTo: string | undefined
  agent: Agent | undefined
  keepalived: Vrrp | undefined
  readonly #lan: Lan
  #saved: { readonly memory: Election['memory']; readonly reports: Report[] } | undefined
  #cutAtMs = -Infinity
  #boots = 0
  #version = 0

  constructor(number: number, lan: Lan) {
    this.name = `lb-${number}`
    this.source = `10.0.0.${number}`
    this.#lan = lan
  }

  get hasAddress(): boolean {
    return this.keepalived?.hasAddress === true
  }

  get isReachable(): boolean {
    return this.power === 'on' && this.hasCable
  }

  get canServe(): boolean {
    return this.isReachable && this.haproxy === 'running' && this.livePools === POOLS
  }

  boot(): void {
    if (this.power !== 'off') return
    this.power = 'on'
    this.hasLeft = false
    this.startAgent()
  }

  cutPower(): void {
    this.power = 'off'
    this.#boots++
    this.agent = this.keepalived = this.forwardsTo = this.#saved = undefined
  }

  /** Kills only the agent. keepalived, HAProxy and the nftables table keep working without it. */
  killAgent(): void {
    if (this.agent === undefined) return
    const { election, balancer } = this.agent
    this.#saved = { memory: election.memory, reports: balancer.others.reports() }
    this.agent = undefined
  }

  startAgent(): void {
    if (this.agent !== undefined || this.power === 'off') return
    const nowMs = this.#lan.clock.nowMs()
    const balancer = new LocalBalancer(this.name, this.#saved?.reports ?? [], nowMs)
    const agent: Agent = {
      balancer,
      election: balancer.joinElection(IP, this.#saved?.memory, nowMs),
      published: { text: '', atMs: nowMs },
      transfer: undefined,
      forwarding: undefined,
      counted: undefined,
      isUnanswered: false,
      jobs: new Set(),
    }
    this.agent = agent
    const loop = () => {
      if (this.agent !== agent) return
      this.pass()
      this.after(PASS_EVERY_MS, loop)
    }
    this.after(0, loop)
  }

  /** Kills keepalived. The agent restarts it in its next pass. */
  killKeepalived(): void {
    this.keepalived?.kill()
    this.keepalived = undefined
  }

  /**
   * Shuts down gracefully, as after SIGTERM: moves the virtual IP to another load balancer, waits for
   * open connections to finish, and powers off.
   */
  stop(onEnd: () => void): void {
    const { agent } = this
    const { clock } = this.#lan
    let drainsUntilMs: number | undefined
    const look = () => {
      if (agent === undefined || this.agent !== agent) return onEnd()
      const nowMs = clock.nowMs()
      if (!agent.election.isMovingAway(nowMs)) drainsUntilMs ??= nowMs + FAILOVER.drain
      const mustWait = agent.election.isFinishingConnections(nowMs) && nowMs < (drainsUntilMs ?? 0)
      if (drainsUntilMs === undefined || mustWait) return void clock.after(20, look)
      this.keepalived?.setPriority(0)
      this.cutPower()
      this.hasLeft = true
      onEnd()
    }
    agent?.balancer.beginLeaving()
    this.pass()
    look()
  }

  /**
   * Sets a timer for a process on this host. A freeze delays the timer, and a power loss cancels it.
   */
  after(delayMs: number, fn: () => void): Timer {
    const { clock, random } = this.#lan
    const boot = this.#boots
    const run = () => {
      if (this.#boots !== boot) return
      if (this.power === 'frozen') timer = clock.after(20 + random.below(20), run)
      else fn()
    }
    let timer = clock.after(delayMs, run)
    return { cancel: () => timer.cancel() }
  }

  /** Runs one pass of the agent's control loop: observe, decide, apply. */
  pass(): void {
    const { agent } = this
    if (agent === undefined || this.power !== 'on') return
    const lan = this.#lan
    const nowMs = lan.clock.nowMs()
    const { haproxy, isDrained } = this
    if (!this.hasCable) this.#cutAtMs = nowMs
    const livePools = nowMs - this.#cutAtMs > CHECK_MS ? this.livePools : 0
    const facts = {
      health: { haproxy, isDrained, livePools, isAlone: lan.isAlone(this) },
      members: lan.membersSeenBy(this),
      isJoining: false,
      learningFrom: [],
      failover: FAILOVER,
      configured: [IP],
      addresses: new Map([[IP, this.#observe(agent)]]),
    }
    const wanted = agent.balancer.decide(facts, nowMs).get(IP)
    if (wanted !== undefined) this.#apply(agent, wanted)
    this.#publish(agent, nowMs)
  }

  #observe({ isUnanswered, forwarding, counted }: Agent): AddressFacts {
    return {
      vrrp: this.keepalived?.facts,
      hasAddress: this.hasAddress,
      source: this.source,
      hasSource: true,
      isUnanswered,
      forwarding,
      counted,
      oldestSinceMs: undefined,
      obstacle: undefined,
    }
  }

  #apply(agent: Agent, { priority, peers, isArmed, forwardTo, needsCount }: WantedVip): void {
    const lan = this.#lan
    this.keepalived?.setPriority(priority)
    this.#start(agent, 'configure', this.keepalived === undefined ? 200 : 30, () => {
      const isNew = this.keepalived === undefined
      this.keepalived ??= this.#newKeepalived()
      this.keepalived.configure(peers, isArmed)
      return isNew
    })
    if (!agent.election.memory.isVerified)
      this.#start(agent, 'probe', 1_200, () => (agent.isUnanswered = !lan.isAnswered(this)))
    const to = forwardTo?.node
    if (this.forwardsTo !== to || agent.forwarding?.to !== to)
      this.#start(agent, 'table', 20, () => {
        this.forwardsTo = to
        agent.forwarding = to === undefined ? undefined : { to, works: true }
        return true
      })
    if (needsCount)
      this.#start(agent, 'count', 400, () => {
        agent.counted = { open: lan.connectionsOf(this), atMs: lan.clock.nowMs() }
        return true
      })
  }

  #publish(agent: Agent, nowMs: number): void {
    const { balancer, election, published } = agent
    if (election.transfer !== undefined && election.transfer !== agent.transfer)
      this.#lan.onTransfer(this, election.transfer)
    agent.transfer = election.transfer
    const claim = balancer.nextGossipClaim(nowMs)
    if (claim !== undefined) this.#lan.sendClaim(this, claim.to)
    const report = balancer.report(nowMs)
    const text = toJsonWithoutDurations(report)
    if (text === published.text && nowMs - published.atMs < PASS_EVERY_MS) return
    if (text !== published.text) this.#version++
    agent.published = { text, atMs: nowMs }
    this.#lan.sendReport(this, { ...report, version: this.#version })
  }

  /**
   * Simulates a slow command, unless the same command is already running.
   * @param work performs the command's effect, and returns true if the agent should run another pass
   */
  #start(agent: Agent, job: string, minMs: number, work: () => boolean): void {
    if (agent.jobs.has(job)) return
    agent.jobs.add(job)
    this.after(minMs + this.#lan.random.below(80), () => {
      agent.jobs.delete(job)
      if (this.agent === agent && work()) this.pass()
    })
  }

  #newKeepalived(): Vrrp {
    const lan = this.#lan
    return new Vrrp({
      source: this.source,
      nowMs: () => lan.clock.nowMs(),
      after: (delayMs, fn) => this.after(delayMs, fn),
      send: (to, priority) => lan.sendVrrp(this, to, priority),
      announce: () => lan.announce(this),
      onChange: () => void this.after(1 + lan.random.below(20), () => this.pass()),
    })
  }
}
