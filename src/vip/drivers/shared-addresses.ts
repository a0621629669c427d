/** The loop for all addresses of this balancer. Each event and a timer ask for a pass. */
import { join } from 'node:path'
import * as z from 'zod'
import { bootId, type Deps, Listeners, messageOf, type Timer } from '../../base/index.ts'
import type { ServiceStatus } from '../../supervisor/index.ts'
import { type AddressDeps, SharedAddress } from './address.ts'
import { Keepalived, type KeepalivedDeps, keepalivedMemory, OWNER } from './keepalived.ts'
import {
  hasNetworkRights,
  hasProgram,
  hostAddresses,
  releaseAddress,
  resetConnections,
} from './network.ts'
import { readJson, writeNow } from './state-file.ts'
import { memory } from '../election.ts'
import { balancingOfferOf, targetOf } from '../offers.ts'
import { type BalancerRing, OtherBalancers, REPORT_WAIT_MS } from '../other-balancers.ts'
import { type HostAddress, isIpv6, placeOf, routerIdsOf } from '../place.ts'
import { type AddressReport, isCandidate, type Report, report, type Standing } from '../report.ts'
import type { AddressSettings } from '../schema.ts'
import {
  type AddressProblem,
  type AddressStatus,
  type Move,
  type MoveRefusal,
  MoveRefusedError,
  type MoveRequest,
  type Participant,
  type SharedAddresses,
} from '../status.ts'
import { type Health, UsefulnessMeter } from '../usefulness.ts'

export interface SharingDeps
  extends Omit<Deps, 'random'>,
    KeepalivedDeps,
    Pick<AddressDeps, 'isFrontend' | 'endKeepAlive' | 'requestAges'> {
  readonly node: { readonly name: string; readonly ip: string }
  /** A directory in `run_dir`. */
  readonly directory: string
  readonly ring: BalancerRing & { isJoining(): boolean }
  readonly settings: () => AddressSettings
  readonly health: () => Health
  /** Returns the balancers whose stick tables are still on their way to this one. */
  readonly learningFrom: () => readonly string[]
  /** Says why a service does not run. */
  readonly explain: (status: ServiceStatus) => string | undefined
}

const saved = z.object({
  bootId: z.string(),
  isSpare: z.boolean(),
  keepalived: keepalivedMemory,
  addresses: z.array(z.object({ ip: z.string(), routerId: z.int(), memory })),
  others: z.array(report),
})

const PASS_EVERY_MS = 250
const HOST_CHECK_EVERY_MS = 1_000
const FOREIGN_CHECK_EVERY_MS = 10_000
/** How long a new agent waits for the other balancers. With a hook, no ARP probe protects the holder. */
const START_MS_MAX = { arp: 5_000, hook: 30_000 }
/** How long a balancer that stops waits for a successor with all servers, and then for any. */
const SUCCESSOR_MS = { good: 8_000, any: 4_000 }
/** The reports must show one move before the next one for the balance begins. */
const BALANCE_PAUSE_MS = 2_000
const FAILURE_SHOWN_MS = 60_000

/** Takes keepalived, addresses and tables from a host that is no balancer any more. Does nothing on other hosts. */
export async function releaseLeftovers(directory: string, deps: KeepalivedDeps): Promise<void> {
  const path = join(directory, 'state.json')
  const former = saved.safeParse(readJson(path)).data
  if (former === undefined || former.addresses.length === 0) return
  await new Keepalived(directory, undefined, deps, () => undefined).stop()
  for (const { ip } of former.addresses.filter(address => address.memory.isVerified))
    await releaseAddress(ip)
  writeNow(path, '{}')
}

export class Sharing implements SharedAddresses, AsyncDisposable {
  readonly #deps: SharingDeps
  readonly #addresses = new Map<string, SharedAddress>()
  readonly #keepalived: Keepalived
  readonly #others: OtherBalancers
  readonly #meter = new UsefulnessMeter()
  readonly #moves: Listeners<Move>
  readonly #passes: Listeners
  readonly #stopReports: () => void
  readonly #releases = new Set<Promise<void>>()
  #state: 'adopting' | 'running' | 'stopped' | 'ended' = 'adopting'
  #startedAtMs: number
  #isStarting = true
  #self: Standing
  #version: number
  #versionJson = ''
  #savedJson = ''
  #timer: Timer | undefined
  #leavingSinceMs: number | undefined
  #isUrgent = false
  #movedAtMs = -Infinity
  #configuring: Promise<void> | undefined
  #configureAtMs = -Infinity
  #failure: { readonly detail: string; readonly atMs: number } | undefined
  #host = { atMs: -Infinity, problems: [] as AddressProblem[], wasFrozen: false }
  #foreign = { atMs: -Infinity, ids: new Map<number, string>() }

  /** Adopts what an earlier agent has left. A problem does not end the agent: `problems` names it. */
  static async start(deps: SharingDeps): Promise<Sharing> {
    const found = saved.safeParse(readJson(join(deps.directory, 'state.json'))).data
    const sharing = new Sharing(deps, found?.bootId === bootId() ? found : undefined)
    await sharing.#keepalived
      .adopt()
      .catch((failure: unknown) => sharing.#noteFailure(messageOf(failure)))
    sharing.#state = 'running'
    sharing.wake()
    return sharing
  }

  private constructor(deps: SharingDeps, former: z.output<typeof saved> | undefined) {
    const { clock, log, node } = deps
    this.#deps = deps
    this.#startedAtMs = clock.nowMs()
    this.#version = Math.floor(clock.wallMs()) // so that it differs from the previous agent's
    this.#moves = new Listeners('moves', log)
    this.#passes = new Listeners('addresses', log)
    this.#keepalived = new Keepalived(deps.directory, former?.keepalived, deps, this.wake)
    this.#others = new OtherBalancers(deps.ring, former?.others ?? [], clock, this.wake)
    const isSpare = former?.isSpare ?? false
    this.#self = { node: node.name, usefulness: 'down', isSteady: false, livePools: 0, isSpare }
    // A restarted container has its old files, but a new network.
    const isStillHere = (ip: string) => hostAddresses().some(address => address.ip === ip)
    for (const { ip, routerId, memory } of former?.addresses ?? [])
      this.#add(ip, routerId, isStillHere(ip) ? memory : undefined)
    this.#stopReports = deps.supervisor.onChange(({ owner }) => owner === OWNER && this.wake())
  }

  /** Makes a pass now. Call it when the settings or the health have changed. */
  readonly wake = (): void => {
    if (this.#state === 'adopting' || this.#state === 'ended') return
    this.#timer?.cancel()
    try {
      this.#pass(this.#deps.clock.nowMs())
    } catch (failure) {
      this.#noteFailure(messageOf(failure))
    }
    if (this.#addresses.size > 0) this.#timer = this.#deps.clock.after(PASS_EVERY_MS, this.wake)
    this.#passes.notify()
  }

  /** Calls the listener after each pass. @returns a function that removes the listener */
  onPass(listener: () => void): () => void {
    return this.#passes.add(listener)
  }

  onMove(listener: (move: Move) => void): () => void {
    return this.#moves.add(listener)
  }

  /** Answers another balancer: when the version is not `since`, or after `REPORT_WAIT_MS`. */
  async report(since: number | undefined): Promise<Report> {
    await this.#waitUntil(() => this.#version !== since, REPORT_WAIT_MS)
    return { ...this.#self, version: this.#version, addresses: this.#addressReports() }
  }

  status(): AddressStatus[] {
    const nowMs = this.#deps.clock.nowMs()
    return [...this.#addresses.values()].map(address => {
      const { ip, election } = address
      const holders = election.holders.names
      const others = this.#others
        .of(ip, nowMs)
        .filter(({ node, isFresh }) => isFresh || holders.includes(node) || this.#others.isMember(node))
      const all = [{ ...this.#self, ...address.report(nowMs), isFresh: true }, ...others]
      const movingTo = all.find(({ node }) => holders.includes(node))?.offer?.to
      const balancers = all.map(participantOf).sort((a, b) => (a.name < b.name ? -1 : 1))
      return { ip, holders, movingTo, balancers }
    })
  }

  problems(): AddressProblem[] {
    if (this.#addresses.size === 0 || this.#state !== 'running') return []
    const nowMs = this.#deps.clock.nowMs()
    const fresh = [this.#self, ...this.#others.freshReports(nowMs)]
    const obstacles = fresh.flatMap(({ node: balancer, obstacle }) =>
      obstacle === undefined || obstacle === 'hook'
        ? []
        : ({ code: 'vip-move-breaks', balancer, obstacle } as const),
    )
    return [
      ...[...this.#addresses.values()].flatMap(address => this.#problemsOf(address, nowMs)),
      ...this.#host.problems,
      ...this.#keepalivedProblems(nowMs),
      ...this.#others.problems(nowMs),
      ...obstacles,
    ]
  }

  checkMove(request: MoveRequest): { readonly to: string } | MoveRefusal {
    const { ip, to } = request
    const election = this.#addresses.get(ip)?.election
    if (election?.isHolder !== true)
      return { code: 'move-not-holder', ip, holders: election?.holders.names ?? [] }
    // A move that has begun cannot be turned to another balancer.
    const underWay = election.offer?.to
    if (underWay !== undefined)
      return to === undefined || to === underWay ? { to: underWay } : { code: 'move-no-target', ip, to }
    return targetOf(request, this.#self, this.#others.of(ip, this.#deps.clock.nowMs()))
  }

  async move(request: MoveRequest): Promise<{ readonly to: string }> {
    const { ip, isForced } = request
    const target = this.checkMove(request)
    if ('code' in target) throw new MoveRefusedError(target)
    const { election } = this.#addresses.get(ip) as SharedAddress
    const { clock, settings } = this.#deps
    if (election.offer === undefined)
      election.makeOffer(
        { ...target, cause: 'operator', isForced },
        settings().failover.interval,
        clock.nowMs(),
      )
    this.wake()
    await this.#waitUntil(() => election.offer === undefined)
    const hasMoved = () => election.holders.names.includes(target.to)
    if (!election.isHolder) await this.#waitUntil(hasMoved, SUCCESSOR_MS.any)
    if (hasMoved()) {
      this.#self = { ...this.#self, isSpare: true }
      return target
    }
    const refusal = election.isHolder ? this.checkMove({ ...request, ...target }) : target
    throw new MoveRefusedError('code' in refusal ? refusal : { code: 'move-not-taken', ip, ...target })
  }

  /**
   * Gives all addresses to other balancers, if there are any. Takes none from now on, unless it is the last one.
   * @param patience aborted when any successor will do, also one that lacks servers
   */
  async handOver(patience: AbortSignal): Promise<void> {
    this.#leavingSinceMs ??= this.#deps.clock.nowMs()
    this.wake()
    const isDone = () =>
      [...this.#addresses.values()].every(address => !this.#canHandOver(address, 'isPresent'))
    await this.#waitUntil(isDone, SUCCESSOR_MS.good, patience)
    this.#isUrgent = true
    this.wake()
    await this.#waitUntil(isDone, SUCCESSOR_MS.any)
  }

  /**
   * Waits for the connections of a balancer that has handed over, until `failover.drain` has passed since then.
   * @returns the number of connections that are left
   */
  async drain(signal: AbortSignal): Promise<number> {
    const { clock, settings } = this.#deps
    const waitedMs = clock.nowMs() - (this.#leavingSinceMs ?? clock.nowMs())
    const draining = () =>
      [...this.#addresses.values()].filter(({ election }) => election.isFinishing(clock.nowMs()))
    await this.#waitUntil(() => draining().length === 0, settings().failover.drain - waitedMs, signal)
    return draining().reduce(
      (sum, address) => sum + (address.report(clock.nowMs()).connections ?? 0),
      0,
    )
  }

  /** Ends keepalived. The addresses stay on `lo` until the disposal, so that HAProxy can finish its answers. */
  async stop(): Promise<void> {
    if (this.#state !== 'running') return
    this.#state = 'stopped'
    // Nobody will pass their packets on, and HAProxy would wait for them until it is killed.
    for (const { ip, election } of this.#addresses.values())
      if (election.memory.isDraining) await resetConnections(ip)
    await this.#configuring
    await this.#keepalived.stop()
    this.wake()
  }

  /** Without `stop` or `handOver`, all stays as it is, for the next agent. */
  async [Symbol.asyncDispose](): Promise<void> {
    const isFinal = this.#state === 'stopped' || this.#leavingSinceMs !== undefined
    this.#state = 'ended'
    this.#timer?.cancel()
    this.#stopReports()
    this.#others.pause()
    this.#keepalived.close()
    this.#passes.notify()
    await Promise.all([this.#configuring, ...this.#releases])
    for (const address of this.#addresses.values())
      await (isFinal ? address.release() : address.whenIdle())
    if (isFinal) this.#addresses.clear()
    if (isFinal) this.#self = { ...this.#self, isSpare: false }
    this.#save()
  }

  #pass(nowMs: number): void {
    const { address: ips, failover } = this.#deps.settings()
    this.#followSettings(ips, failover.router_id, nowMs)
    if (this.#addresses.size === 0) {
      this.#others.pause()
      return this.#configure(nowMs)
    }
    this.#others.refresh()
    this.#keepalived.followProcess()
    this.#checkHost(nowMs)
    this.#measure(nowMs)
    const hasHook = failover.hook !== null
    const mayMissSome = this.#deps.ring.isJoining() || (hasHook && this.#others.isEmpty)
    const hasHeardAll = !mayMissSome && this.#others.haveAllAnswered()
    this.#isStarting &&=
      !hasHeardAll && nowMs - this.#startedAtMs < START_MS_MAX[hasHook ? 'hook' : 'arp']
    const addresses = hostAddresses()
    const facts = {
      self: this.#self,
      isStarting: this.#isStarting,
      isUrgent: this.#isUrgent,
      learningFrom: this.#deps.learningFrom(),
      intervalMs: failover.interval,
      canWork: this.#host.problems.length === 0 && this.#state === 'running',
      hasHook,
      addresses,
    }
    const moves: Move[] = []
    for (const address of this.#addresses.values()) {
      const { ip, isRemoved } = address
      this.#place(address, addresses)
      const others = this.#others.of(ip, nowMs)
      const { priority, move } = address.update({ ...facts, isRemoved, others }, nowMs)
      this.#keepalived.setPriority(ip, priority)
      if (move !== undefined) moves.push(move)
    }
    if (moves.length > 0) this.#movedAtMs = nowMs
    if (moves.some(({ from, to }) => from !== undefined && to === this.#self.node))
      this.#self = { ...this.#self, isSpare: false }
    this.#balance(nowMs)
    this.#configure(nowMs)
    this.#publish()
    for (const move of moves) this.#moves.notify(move)
  }

  /** An address that has left the settings stays until its planned move has ended. */
  #followSettings(ips: readonly string[], firstId: number | null, nowMs: number): void {
    if (this.#addresses.size === 0) [this.#isStarting, this.#startedAtMs] = [true, nowMs]
    for (const [ip, routerId] of routerIdsOf(ips, firstId))
      (this.#addresses.get(ip) ?? this.#add(ip, routerId, undefined)).routerId = routerId
    for (const address of this.#addresses.values()) {
      const { ip, election } = address
      address.isRemoved = !ips.includes(ip)
      const isNeeded = election.isFinishing(nowMs)
      if (!address.isRemoved || this.#isStarting || isNeeded || this.#canHandOver(address)) continue
      this.#addresses.delete(ip)
      const release = this.#release(address).finally(() => this.#releases.delete(release))
      this.#releases.add(release)
    }
  }

  async #release(address: SharedAddress): Promise<void> {
    await this.#waitUntil(() => this.#keepalived.instanceOf(address.ip) === undefined, SUCCESSOR_MS.any)
    if (!this.#addresses.has(address.ip)) await address.release()
    this.#save()
  }

  #add(ip: string, routerId: number, former: z.output<typeof memory> | undefined): SharedAddress {
    const deps = { ...this.#deps, keepalived: this.#keepalived, wake: this.wake }
    const address = new SharedAddress(ip, routerId, former, deps)
    this.#addresses.set(ip, address)
    return address
  }

  /** @param sign with `isPresent`, a balancer counts while the ring says that it lives. On a busy host, reports come late */
  #canHandOver({ ip, election }: SharedAddress, sign: 'isFresh' | 'isPresent' = 'isFresh'): boolean {
    const others = this.#others.of(ip, this.#deps.clock.nowMs())
    const hasSuccessor = others.some(
      other => isCandidate({ ...other, isFresh: other[sign] }) && other.usefulness !== 'leaving',
    )
    return election.isHolder && (hasSuccessor || election.offer !== undefined)
  }

  #place(address: SharedAddress, all: readonly HostAddress[]): void {
    const own = all.filter(({ ip, interface: name }) => name !== 'lo' && !this.#addresses.has(ip))
    const options = { ringIp: this.#deps.node.ip, former: address.place }
    const place = placeOf(address.ip, own, this.#deps.settings().failover, options)
    address.isPlaced = place !== undefined
    address.place = place ?? address.place
  }

  #measure(nowMs: number): void {
    const { health, settings } = this.#deps
    const sharing = this.#others.freshReports(nowMs).filter(({ addresses }) => addresses.length > 0)
    const livePoolsElsewhere = Math.max(0, ...sharing.map(({ livePools }) => livePools))
    const isLeaving = this.#leavingSinceMs !== undefined
    const obstacles = [...this.#addresses.values()].flatMap(address => address.obstacle(nowMs) ?? [])
    this.#self = {
      ...this.#self,
      ...this.#meter.measure(health(), isLeaving, livePoolsElsewhere, nowMs),
      obstacle: obstacles[0] ?? (settings().failover.hook === null ? undefined : 'hook'),
    }
  }

  /** Finds what the host lacks, and replaces a keepalived that no longer works. */
  #checkHost(nowMs: number): void {
    if (nowMs - this.#host.atMs < HOST_CHECK_EVERY_MS) return
    const missing = ['keepalived', 'ip'].filter(program => !hasProgram(program))
    const problems: AddressProblem[] = missing.map(program => ({
      code: 'vip-program-missing',
      program,
    }))
    if (!hasNetworkRights()) problems.push({ code: 'vip-no-rights' })
    const isFrozen = this.#keepalived.isFrozen()
    const isStuck = [...this.#addresses.values()].some(address => address.isKeepalivedStuck(nowMs))
    if (isStuck || (isFrozen && this.#host.wasFrozen)) {
      this.#noteFailure(
        `it ${isFrozen ? 'was frozen' : 'did not do what it reported'}, and has been replaced`,
      )
      this.#keepalived.kill()
    }
    this.#host = { atMs: nowMs, problems, wasFrozen: isFrozen }
    if (nowMs - this.#foreign.atMs < FOREIGN_CHECK_EVERY_MS) return
    this.#foreign.atMs = nowMs
    this.#keepalived.foreignRouterIds().then(
      ids => (this.#foreign.ids = ids),
      () => undefined, // no file descriptor is free
    )
  }

  #balance(nowMs: number): void {
    const all = [...this.#addresses.values()]
    const isMoving = all.some(({ election }) => election.offer !== undefined)
    if (isMoving || this.#isStarting || nowMs - this.#movedAtMs < BALANCE_PAUSE_MS) return
    for (const { ip, election } of all.filter(address => address.election.isHolder).reverse()) {
      const family = all.filter(address => isIpv6(address.ip) === isIpv6(ip))
      const countHeld = (node: string) =>
        family.filter(address => address.election.holders.names.includes(node)).length
      const others = election.withoutPaused(this.#others.of(ip, nowMs), nowMs)
      const offer = balancingOfferOf(this.#self, others, countHeld)
      if (offer !== undefined)
        return election.makeOffer(offer, this.#deps.settings().failover.interval, nowMs)
    }
  }

  #configure(nowMs: number): void {
    if (this.#configuring !== undefined || this.#state !== 'running' || nowMs < this.#configureAtMs)
      return
    if (this.#host.problems.length > 0 && this.#addresses.size > 0) return // a keepalived that runs goes on
    const instances = [...this.#addresses.values()].flatMap(address => address.instance() ?? [])
    const before = this.#keepalived.memory.text
    this.#configuring = this.#keepalived
      .configure(instances, this.#deps.settings().failover.interval)
      .catch((failure: unknown) => {
        this.#noteFailure(messageOf(failure))
        this.#configureAtMs = this.#deps.clock.nowMs() + HOST_CHECK_EVERY_MS
      })
      .finally(() => {
        this.#configuring = undefined
        if (this.#keepalived.memory.text !== before) this.wake()
      })
  }

  #addressReports(): AddressReport[] {
    const nowMs = this.#deps.clock.nowMs()
    const hasStopped = this.#state !== 'running' && this.#keepalived.memory.text === ''
    return hasStopped ? [] : [...this.#addresses.values()].map(address => address.report(nowMs))
  }

  #publish(): void {
    const json = withoutDurations([this.#self, this.#addressReports()])
    if (json !== this.#versionJson) this.#version++
    this.#versionJson = json
    this.#save()
  }

  #save(): void {
    if (this.#addresses.size === 0 && this.#savedJson === '') return
    const state = {
      isSpare: this.#self.isSpare,
      keepalived: this.#keepalived.memory,
      addresses: [...this.#addresses.values()].map(({ ip, routerId, election }) => ({
        ip,
        routerId,
        memory: election.memory,
      })),
      others: this.#addresses.size === 0 ? [] : this.#others.reports(),
    }
    const json = withoutDurations(state)
    if (json === this.#savedJson) return
    this.#savedJson = json
    try {
      writeNow(join(this.#deps.directory, 'state.json'), JSON.stringify({ ...state, bootId: bootId() }))
    } catch (failure) {
      this.#noteFailure(messageOf(failure))
    }
  }

  #problemsOf(address: SharedAddress, nowMs: number): AddressProblem[] {
    const { ip, election, routerId } = address
    const isStarting = nowMs - this.#startedAtMs < START_MS_MAX.arp || this.#isStarting
    const own = isStarting ? [] : address.problems(nowMs) // the owner may be a balancer that has not answered yet
    const all = this.#others.of(ip, nowMs)
    // Without its cable, this balancer hears neither VRRP nor the agent of the holder.
    const isBlind =
      election.report(nowMs).role === 'fault' &&
      all.some(({ node, isFresh }) => !isFresh && this.#others.isMember(node))
    const mayBeHeld = isStarting || isBlind || own.some(({ code }) => code === 'vip-taken')
    const problems = [...election.holders.problems(mayBeHeld, nowMs), ...own]
    const chosen = this.#deps.settings().failover.interface ?? undefined
    if (!address.isPlaced) problems.push({ code: 'vip-no-interface', ip, interface: chosen })
    const file = this.#foreign.ids.get(routerId)
    if (file !== undefined) problems.push({ code: 'vip-router-id-taken', ip, routerId, file })
    const [holder] = election.holders.names
    const others = all.filter(({ isFresh }) => isFresh)
    for (const { node: balancer, isDeaf } of [{ ...this.#self, ...election.report(nowMs) }, ...others])
      if (isDeaf && holder !== undefined)
        problems.push({ code: 'vip-vrrp-blocked', ip, balancer, holder })
    return problems
  }

  #keepalivedProblems(nowMs: number): AddressProblem[] {
    const status = this.#keepalived.status()
    const isFailing = status !== undefined && status.state !== 'ready' && (status.failures ?? 0) > 1
    const recent =
      nowMs - (this.#failure?.atMs ?? -Infinity) < FAILURE_SHOWN_MS ? this.#failure : undefined
    const faulty = [...this.#addresses.values()].find(address => address.isFaultUnexplained(nowMs))
    const fault =
      faulty && `it stays in the state FAULT for ${faulty.ip}; it may not see HAProxy or the interface`
    const detail = (isFailing ? this.#deps.explain(status) : undefined) ?? recent?.detail ?? fault
    return detail === undefined
      ? []
      : [{ code: 'vip-keepalived-fails', detail, hasLog: status !== undefined }]
  }

  #noteFailure(detail: string): void {
    this.#failure = { detail, atMs: this.#deps.clock.nowMs() }
  }

  /** Resolves when the condition holds after a pass, or the time is up, or the signal is aborted, or this ends. */
  #waitUntil(isDone: () => boolean, maxMs = Infinity, signal?: AbortSignal): Promise<void> {
    const hasEnded = () => this.#state === 'ended' || signal?.aborted === true || isDone()
    if (hasEnded()) return Promise.resolve()
    return new Promise(resolve => {
      const finish = () => {
        timer.cancel()
        stopLooking()
        resolve()
      }
      const timer = this.#deps.clock.after(maxMs, finish)
      const stopLooking = this.#passes.add(() => hasEnded() && finish())
    })
  }
}

function participantOf(
  balancer: Standing & AddressReport & { readonly isFresh: boolean },
): Participant {
  const { node: name, role, usefulness, isDraining, connections, oldestMs, obstacle } = balancer
  return {
    name,
    role,
    usefulness,
    isSilent: !balancer.isFresh,
    isDraining,
    connections,
    oldestMs,
    obstacle,
  }
}

/** Durations change all the time, and are no news. */
function withoutDurations(value: unknown): string {
  return JSON.stringify(value, (key, field: unknown) => (key.endsWith('Ms') ? undefined : field))
}
