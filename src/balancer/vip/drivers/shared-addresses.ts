/**
 * The control loop for all of this load balancer's virtual IPs. A pass runs on every event and on a
 * timer. Each pass observes the host, lets `LocalBalancer` decide, and applies the decision.
 */
import { join } from 'node:path'
import * as z from 'zod'
import {
  bootId,
  type Deps,
  hasProgram,
  Listeners,
  messageOf,
  StateFile,
  sumOf,
  type Timer,
} from '../../../base/tools/index.ts'
import type { ServiceStatus } from '../../../host/supervisor/index.ts'
import { type AddressDeps, SharedAddress } from './address.ts'
import { HookedAddress, type HookedAddressDeps } from './hooked-address.ts'
import { Keepalived, type KeepalivedDeps, keepalivedMemory, OWNER } from './keepalived.ts'
import { hasNetworkCapabilities, listHostAddresses, PROBES, releaseAddress } from './network.ts'
import { type AskForReport, REPORT_WAIT_MS, ReportPoller } from './report-poller.ts'
import { replaceRunFileSync } from './write-now.ts'
import { type Election, memory } from '../election.ts'
import { ANY_SUCCESSOR_MS } from '../planned-move.ts'
import { FAULT } from '../priority.ts'
import type { HealthFacts } from '../health.ts'
import { PROPAGATION_MS } from '../hook-failover.ts'
import { type GossipClaim, LocalBalancer, toJsonWithoutDurations } from '../local-balancer.ts'
import type { BalancerMembers } from '../other-balancers.ts'
import { type HostAddress, chooseInterface, assignRouterIds } from '../place.ts'
import { PortChecks } from '../port-checks.ts'
import { type Report, report } from '../report.ts'
import { type AddressSettings, DNS, listElectedAddresses } from '../schema.ts'
import { type Partition, type PartitionDetectorDeps, PartitionDetector } from '../partition.ts'
import {
  type AddressProblem,
  type AddressStatus,
  type TrafficTakeover,
  type HookAlert,
  type Move,
  type MoveRefusal,
  MoveRefusedError,
  type MoveRequest,
  type MoveTarget,
  type SharedAddresses,
} from '../status.ts'
import type { AddressFacts } from '../view.ts'

/** Lists the cluster's other load balancers, and exchanges messages with them. */
export interface BalancerCluster {
  balancers(): BalancerMembers
  /** True if this node is configured to join a cluster, but hasn't found another member yet. */
  isJoining(): boolean
  readonly ask: AskForReport
  /**
   * Pushes this load balancer's report to another load balancer, which passes it to `receiveReport`. Never
   * rejects.
   */
  sendReport(node: string, report: Report, signal: AbortSignal): Promise<unknown>
  /**
   * Announces through gossip that this load balancer is active. The other load balancers pass the claim
   * to `receiveGossipClaim`.
   */
  gossip(claim: GossipClaim): void
}

export interface VirtualIpControllerDeps
  extends Omit<Deps, 'random'>,
    KeepalivedDeps,
    Pick<AddressDeps, 'isFrontend' | 'endKeepAlive' | 'requestAges'>,
    Pick<HookedAddressDeps, 'node' | 'settings' | 'domains'>,
    Pick<PartitionDetectorDeps, 'hosts' | 'pools' | 'ports'> {
  /** The directory inside `run_dir` that holds keepalived's files and the saved state. */
  readonly directory: string
  readonly cluster: BalancerCluster
  readonly health: () => HealthFacts
  /** Returns the load balancers from which this host's HAProxy is still receiving stick tables. */
  readonly learningFrom: () => readonly string[]
  /** Describes why a service isn't running. */
  readonly explain: (status: ServiceStatus) => string | undefined
}

export const saved = z.object({
  bootId: z.string(),
  keepalived: keepalivedMemory,
  addresses: z.array(z.object({ ip: z.string(), routerId: z.int(), memory })),
  others: z.array(report),
})

const STATE_FILE = 'state.json'
const PASS_EVERY_MS = 250
const HOST_CHECK_EVERY_MS = 1_000
const FOREIGN_CHECK_EVERY_MS = 10_000
const FAILURE_SHOWN_MS = 60_000
/** The extra time that a stopping load balancer allows for its successor's hook to run. */
const SUCCESSOR_HOOK_WAIT_MS = 30_000
/**
 * How long an operator's move request waits for this host's hook. It must be under 9 s, because the
 * request may have been forwarded by another agent, which times out after 9 s.
 */
const LOCAL_HOOK_WAIT_MS = 8_000

/**
 * Cleans up a host that is no longer a load balancer: stops keepalived, and removes the virtual IPs and
 * their nftables tables. Does nothing if the host has no virtual IPs in its saved state.
 */
export async function releaseLeftoverVirtualIps(
  directory: string,
  deps: KeepalivedDeps,
): Promise<void> {
  const former = await readSavedState(directory)
  if (former === undefined || former.addresses.length === 0) return
  await new Keepalived(directory, undefined, deps, () => undefined).stop()
  for (const { ip } of former.addresses.filter(address => address.memory.isVerified))
    if (ip !== DNS) await releaseAddress(ip)
  replaceRunFileSync(join(directory, STATE_FILE), '{}')
}

export class VirtualIpController implements SharedAddresses, AsyncDisposable {
  readonly #deps: VirtualIpControllerDeps
  readonly #addresses = new Map<string, SharedAddress | HookedAddress>()
  readonly #keepalived: Keepalived
  readonly #balancer: LocalBalancer
  readonly #poller: ReportPoller
  readonly #moves: Listeners<Move>
  readonly #arrivals: Listeners<TrafficTakeover>
  readonly #detector: PartitionDetector
  readonly #portChecks: PortChecks
  readonly #passes: Listeners
  readonly #stopReports: () => void
  readonly #releases = new Set<Promise<void>>()
  #state: 'adopting' | 'running' | 'stopped' | 'ended' = 'adopting'
  #partition: Partition | undefined
  #version: number
  #versionJson = ''
  #savedJson = ''
  #timer: Timer | undefined
  #movedAwayAtMs: number | undefined
  #configuring: Promise<void> | undefined
  #configureAtMs = -Infinity
  #failure: { readonly detail: string; readonly atMs: number } | undefined
  #host = { atMs: -Infinity, problems: [] as AddressProblem[], wasFrozen: false }
  #foreign = { atMs: -Infinity, ids: new Map<number, string>() }

  /**
   * Starts the control loop, and adopts the previous agent's keepalived process and virtual IPs. A
   * failure doesn't stop the agent, but is reported by `problems`.
   */
  static async start(deps: VirtualIpControllerDeps): Promise<VirtualIpController> {
    const savedState = await readSavedState(deps.directory)
    const controller = new VirtualIpController(
      deps,
      savedState?.bootId === bootId() ? savedState : undefined,
    )
    await controller.#keepalived
      .adopt()
      .catch((failure: unknown) => controller.#recordFailure(messageOf(failure)))
    controller.#state = 'running'
    controller.wake()
    return controller
  }

  private constructor(deps: VirtualIpControllerDeps, former: z.output<typeof saved> | undefined) {
    const { clock, log, node } = deps
    this.#deps = deps
    // Start from the time, so that report versions differ from the previous agent's.
    this.#version = Math.floor(clock.wallMs())
    this.#moves = new Listeners('moves', log)
    this.#arrivals = new Listeners('arrivals', log)
    this.#passes = new Listeners('addresses', log)
    this.#keepalived = new Keepalived(deps.directory, former?.keepalived, deps, this.wake)
    this.#balancer = new LocalBalancer(node.name, former?.others ?? [], clock.nowMs())
    const { others } = this.#balancer
    this.#poller = new ReportPoller(others, deps.cluster.ask, clock, async (theirs, isNew, signal) => {
      if (isNew) this.wake()
      if (theirs.reached?.includes(node.name) === false && theirs.addresses.length > 0)
        await deps.cluster.sendReport(theirs.node, await this.waitForReport(undefined), signal)
    })
    this.#detector = new PartitionDetector(others, { ...deps, probes: PROBES, wake: this.wake })
    this.#portChecks = new PortChecks(others, { ...deps, probes: PROBES })
    // Only restore the previous agent's state if the virtual IP is still assigned. If Muster runs in a
    // container that was restarted, the saved state survives, but the network interfaces are new.
    const isStillHere = (ip: string) =>
      ip === DNS || listHostAddresses().some(address => address.ip === ip)
    for (const { ip, routerId, memory } of former?.addresses ?? []) {
      const election = this.#balancer.joinElection(
        ip,
        isStillHere(ip) ? memory : undefined,
        clock.nowMs(),
      )
      const address = this.#addAddress(election)
      if (address instanceof SharedAddress) address.routerId = routerId
    }
    this.#stopReports = deps.supervisor.onChange(({ owner }) => owner === OWNER && this.wake())
  }

  /** Runs a pass immediately. Call this when the settings or the load balancer's health change. */
  readonly wake = (): void => {
    if (this.#state === 'adopting' || this.#state === 'ended') return
    this.#timer?.cancel()
    try {
      this.#runPass(this.#deps.clock.nowMs())
    } catch (failure) {
      this.#recordFailure(messageOf(failure))
    }
    if (this.#addresses.size + this.#releases.size > 0)
      this.#timer = this.#deps.clock.after(PASS_EVERY_MS, this.wake)
    this.#passes.notify()
  }

  /**
   * Calls the listener after each pass.
   * @returns a function that removes the listener
   */
  onPass(listener: () => void): () => void {
    return this.#passes.add(listener)
  }

  onMove(listener: (move: Move) => void): () => void {
    return this.#moves.add(listener)
  }

  onTrafficTakeover(listener: (arrival: TrafficTakeover) => void): () => void {
    return this.#arrivals.add(listener)
  }

  /**
   * Accepts a report that another load balancer pushed to this one. The report is ignored while polling
   * that load balancer works, because it could be older than the polled report.
   */
  receiveReport(body: unknown): void {
    const { others } = this.#balancer
    const nowMs = this.#deps.clock.nowMs()
    const { data } = report.safeParse(body)
    if (
      data === undefined ||
      [this.#deps.node.name, ...others.listRespondingNodes(nowMs)].includes(data.node)
    )
      return
    if (others.receiveReport(data, nowMs, true)) this.wake()
  }

  /**
   * Returns this load balancer's report in response to a long poll. Waits until the report's version
   * differs from `since`, but no longer than `REPORT_WAIT_MS`.
   */
  async waitForReport(since: number | undefined): Promise<Report> {
    await this.#waitUntil(() => this.#version !== since, REPORT_WAIT_MS)
    return { ...this.#buildLocalReport(), version: this.#version }
  }

  /**
   * Records another load balancer's claim that it is active for the given virtual IPs. The claim
   * arrived through gossip, so any member could have forged it.
   */
  receiveGossipClaim(node: string, ips: readonly string[]): void {
    this.#balancer.others.receiveGossipClaim(node, ips, this.#deps.clock.nowMs())
  }

  status(): AddressStatus[] {
    return this.#balancer.status(this.#deps.clock.nowMs())
  }

  problems(): AddressProblem[] {
    if (this.#addresses.size === 0 || this.#state !== 'running') return []
    const nowMs = this.#deps.clock.nowMs()
    return [
      ...this.#listKeepalivedAddresses().flatMap(address => this.#listAddressProblems(address, nowMs)),
      // With a hook, both sides of a network partition keep serving, so two active load balancers
      // aren't a problem.
      ...this.#listHookedAddresses()
        .flatMap(({ election }) => this.#balancer.listProblems(election, [], nowMs))
        .filter(({ code }) => code !== 'vip-two-active'),
      ...this.#host.problems,
      ...this.#keepalivedProblems(nowMs),
      ...this.#poller.problems(nowMs),
      ...this.#balancer.listMoveObstacles(nowMs),
      ...this.#balancer.portProblems(nowMs),
    ]
  }

  hookAlerts(): HookAlert[] {
    return this.#listHookedAddresses().flatMap(({ failover }) => failover.alerts())
  }

  checkMove(request: MoveRequest): MoveTarget | MoveRefusal {
    if (request.to === this.#deps.node.name) return this.#checkMoveToSelf(request)
    const { ip } = request
    const election = this.#addresses.get(ip)?.election
    return election?.checkMove(request) ?? { code: 'move-not-active', ip, active: [] }
  }

  async move(request: MoveRequest): Promise<MoveTarget> {
    if (request.to === this.#deps.node.name) return await this.#moveToSelf(request)
    const { ip } = request
    const election = this.#addresses.get(ip)?.election
    if (election === undefined) throw new MoveRefusedError({ code: 'move-not-active', ip, active: [] })
    const target = election.beginMove(request, this.#deps.clock.nowMs())
    if ('code' in target) throw new MoveRefusedError(target)
    const { to } = target
    const { transfer } = election
    this.wake()
    await this.#waitUntil(() => election.transfer !== transfer)
    const hasMoved = () => election.active.names.includes(to)
    if (!election.isActive) await this.#waitUntil(hasMoved, ANY_SUCCESSOR_MS)
    if (hasMoved()) return target
    const refusal = election.isActive ? election.checkMove({ ...request, to }) : target
    throw new MoveRefusedError('code' in refusal ? refusal : { code: 'move-not-taken', ip, to })
  }

  /**
   * Moves all virtual IPs to other load balancers, if there are any. From then on, this load balancer
   * takes over a virtual IP only if no other load balancer can.
   * @param graceOver once this signal aborts, any successor is accepted, even one that is missing
   *   servers
   */
  async moveAllToOtherBalancers(graceOver: AbortSignal): Promise<void> {
    const { clock } = this.#deps
    const isDone = () =>
      [...this.#addresses.values()].every(({ election }) => !election.isMovingAway(clock.nowMs()))
    this.#balancer.beginLeaving()
    this.wake()
    await this.#waitUntil(isDone, Infinity, graceOver)
    this.#balancer.acceptAnySuccessor()
    this.wake()
    await this.#waitUntil(isDone)
    this.#movedAwayAtMs ??= clock.nowMs()
  }

  /**
   * Waits for the connections that remain after `moveAllToOtherBalancers` to close. Gives up when `failover.drain` has
   * elapsed since the move. If a hook is configured, the limit is extended by the time that the hook
   * and the hosting provider need.
   * @returns the number of connections that are still open
   */
  async drain(signal: AbortSignal): Promise<number> {
    const { clock, settings } = this.#deps
    const waitedMs = clock.nowMs() - (this.#movedAwayAtMs ?? clock.nowMs())
    const draining = () =>
      [...this.#addresses.values()].filter(({ election }) =>
        election.isFinishingConnections(clock.nowMs()),
      )
    const { drain, hook } = settings().failover
    const maxMs = drain + (hook === null ? 0 : SUCCESSOR_HOOK_WAIT_MS + PROPAGATION_MS)
    await this.#waitUntil(() => draining().length === 0, maxMs - waitedMs, signal)
    return sumOf(draining(), ({ election }) => election.report(clock.nowMs()).connections ?? 0)
  }

  /**
   * Stops keepalived. The virtual IPs stay on `lo` until this object is disposed, so that HAProxy can
   * finish its responses.
   */
  async stop(): Promise<void> {
    if (this.#state !== 'running') return
    this.#state = 'stopped'
    for (const address of this.#listKeepalivedAddresses()) await address.resetOldConnections()
    await this.#configuring
    await this.#keepalived.stop()
    this.wake()
  }

  /**
   * Stops the control loop. If `stop` or `moveAllToOtherBalancers` was called earlier, this also
   * removes the virtual IPs from the host. Otherwise they stay assigned for the next agent.
   */
  async [Symbol.asyncDispose](): Promise<void> {
    const isFinal = this.#state === 'stopped' || this.#balancer.isLeaving
    this.#state = 'ended'
    this.#timer?.cancel()
    this.#stopReports()
    this.#poller.pause()
    this.#keepalived.close()
    this.#passes.notify()
    await Promise.all([this.#configuring, ...this.#releases])
    for (const address of this.#addresses.values())
      await (isFinal ? address.release() : address.detach())
    if (isFinal) this.#addresses.clear()
    this.#save()
  }

  #checkMoveToSelf({ ip, isForced }: MoveRequest): MoveTarget | MoveRefusal {
    const address = this.#addresses.get(ip)
    const to = this.#deps.node.name
    const notActive = {
      code: 'move-not-active',
      ip,
      active: address?.election.active.names ?? [],
    } as const
    if (!(address instanceof HookedAddress)) return address?.election.isActive ? { to } : notActive
    const others = this.#balancer.others.listForAddress(ip, this.#deps.clock.nowMs())
    if (others.some(({ isFresh, role }) => isFresh && role === 'active')) return notActive
    const left = address.failover.listDomainsTakeoverWouldSkip(isForced)
    const health = this.#balancer.isUnreachable ? 'unreachable' : 'all-pools-empty'
    return left === undefined ? { code: 'move-to-worse', ip, to, health } : { to, left }
  }

  /**
   * Moves an address to this load balancer. For an address that a hook moves, the hook runs even if
   * this load balancer is already active, because only the hosting provider knows where the traffic
   * actually goes.
   */
  async #moveToSelf(request: MoveRequest): Promise<MoveTarget> {
    const { ip, isForced } = request
    const address = this.#addresses.get(ip)
    const target = this.#checkMoveToSelf(request)
    if ('code' in target) throw new MoveRefusedError(target)
    if (!(address instanceof HookedAddress)) return target
    const { hook } = address.failover
    const before = hook.activations
    address.failover.takeOver(isForced)
    this.wake()
    await this.#waitUntil(() => hook.activations > before, LOCAL_HOOK_WAIT_MS)
    if (!address.election.isActive)
      throw new MoveRefusedError({ code: 'move-not-taken', ip, ...target })
    if (hook.activations > before && hook.problem === undefined) return target
    throw new MoveRefusedError({ code: 'move-hook-fails', ip, detail: hook.problem })
  }

  #runPass(nowMs: number): void {
    const { cluster, settings, health, learningFrom } = this.#deps
    const { failover } = settings()
    const configured = listElectedAddresses(settings())
    this.#addConfiguredAddresses(configured, failover, nowMs)
    if (this.#addresses.size === 0) {
      this.#poller.pause()
      return this.#configureKeepalived(nowMs)
    }
    const addresses = this.#observe(nowMs)
    const inCluster = { members: cluster.balancers(), isJoining: cluster.isJoining() }
    this.#partition = failover.hook === null ? undefined : this.#detector.update(nowMs)
    const probed = { split: this.#partition, ports: this.#portChecks.update(nowMs) }
    const decided = this.#balancer.decide(
      {
        ...inCluster,
        ...probed,
        health: health(),
        learningFrom: learningFrom(),
        failover,
        configured,
        addresses,
      },
      nowMs,
    )
    const canWork = this.#host.problems.length === 0 && this.#state === 'running'
    for (const [ip, address] of this.#addresses) {
      const wanted = decided.get(ip)
      const facts = addresses.get(ip)
      if (wanted === undefined || facts === undefined) this.#removeAddress(address)
      else address.applyElectionDecision(wanted, facts, canWork, nowMs)
    }
    for (const { ip } of this.#listKeepalivedAddresses())
      this.#keepalived.setPriority(ip, decided.get(ip)?.priority ?? FAULT)
    this.#poller.refresh()
    this.#configureKeepalived(nowMs)
    this.#publishAndSaveState(nowMs)
    for (const { move } of decided.values()) if (move !== undefined) this.#notifyMove(move)
  }

  #notifyMove(move: Move): void {
    const { ip, from, to } = move
    this.#moves.notify(move)
    if (
      from !== undefined &&
      to === this.#deps.node.name &&
      this.#addresses.get(ip) instanceof SharedAddress
    )
      this.#arrivals.notify({ ...move, names: [ip] })
  }

  #observe(nowMs: number): Map<string, AddressFacts> {
    this.#keepalived.syncProcessState()
    this.#monitorHost(nowMs)
    const all = listHostAddresses()
    for (const address of this.#listKeepalivedAddresses()) this.#assignInterface(address, all)
    return new Map([...this.#addresses].map(([ip, address]) => [ip, address.observe(all, nowMs)]))
  }

  /**
   * Creates a driver for each configured address that doesn't have one. If `failover.hook` was added or
   * removed, the driver is replaced, and the new driver continues with the same election.
   */
  #addConfiguredAddresses(
    ips: readonly string[],
    failover: AddressSettings['failover'],
    nowMs: number,
  ): void {
    for (const ip of ips) {
      const existing = this.#addresses.get(ip)
      if (existing !== undefined && existing instanceof HookedAddress === (failover.hook !== null))
        continue
      void existing?.detach()
      this.#addAddress(existing?.election ?? this.#balancer.joinElection(ip, undefined, nowMs))
    }
    for (const [ip, routerId] of assignRouterIds(ips, failover.router_id)) {
      const address = this.#addresses.get(ip)
      if (address instanceof SharedAddress) address.routerId = routerId
    }
  }

  #addAddress(election: Election): SharedAddress | HookedAddress {
    const deps = {
      ...this.#deps,
      keepalived: this.#keepalived,
      balancer: this.#balancer,
      wake: this.wake,
      split: () => this.#partition,
      onArrival: (arrival: TrafficTakeover) => this.#arrivals.notify(arrival),
    }
    const hasHook = election.ip === DNS || deps.settings().failover.hook !== null
    const address = new (hasHook ? HookedAddress : SharedAddress)(election, deps)
    this.#addresses.set(election.ip, address)
    return address
  }

  #listKeepalivedAddresses(): SharedAddress[] {
    return [...this.#addresses.values()].filter(address => address instanceof SharedAddress)
  }

  #listHookedAddresses(): HookedAddress[] {
    return [...this.#addresses.values()].filter(address => address instanceof HookedAddress)
  }

  #removeAddress(address: SharedAddress | HookedAddress): void {
    this.#addresses.delete(address.ip)
    const release = this.#release(address).finally(() => this.#releases.delete(release))
    this.#releases.add(release)
  }

  async #release(address: SharedAddress | HookedAddress): Promise<void> {
    await this.#waitUntil(
      () => this.#keepalived.findInstanceState(address.ip) === undefined,
      ANY_SUCCESSOR_MS,
    )
    await (this.#addresses.has(address.ip) ? address.detach() : address.release())
    this.#save()
  }

  #assignInterface(address: SharedAddress, all: readonly HostAddress[]): void {
    const own = all.filter(({ ip, interface: name }) => name !== 'lo' && !this.#addresses.has(ip))
    const options = { clusterIp: this.#deps.node.ip, former: address.place }
    const place = chooseInterface(address.ip, own, this.#deps.settings().failover.interface, options)
    address.isPlaced = place !== undefined
    address.place = place ?? address.place
  }

  /**
   * Checks the host for missing programs and privileges, and for router IDs that other keepalived
   * processes use. Also restarts keepalived if it is frozen or stuck.
   */
  #monitorHost(nowMs: number): void {
    if (nowMs - this.#host.atMs < HOST_CHECK_EVERY_MS) return
    const changesNetwork = [...this.#addresses.keys()].some(ip => ip !== DNS)
    const needed = [this.#listKeepalivedAddresses().length > 0 && 'keepalived', changesNetwork && 'ip']
    const missing = needed.filter(name => name !== false).filter(name => !hasProgram(name))
    const problems: AddressProblem[] = missing.map(program => ({
      code: 'vip-program-missing',
      program,
    }))
    if (changesNetwork && !hasNetworkCapabilities()) problems.push({ code: 'vip-no-rights' })
    const isFrozen = this.#keepalived.isFrozen()
    const isStuck = this.#listKeepalivedAddresses().some(({ watchdog }) =>
      watchdog.isKeepalivedStuck(nowMs),
    )
    if (isStuck || (isFrozen && this.#host.wasFrozen)) {
      this.#recordFailure(
        `it ${isFrozen ? 'was frozen' : 'reported a state that did not match the addresses on the network interface'}, so Muster restarted it`,
      )
      this.#keepalived.kill()
    }
    this.#host = { atMs: nowMs, problems, wasFrozen: isFrozen }
    if (
      nowMs - this.#foreign.atMs < FOREIGN_CHECK_EVERY_MS ||
      this.#listKeepalivedAddresses().length === 0
    )
      return
    this.#foreign.atMs = nowMs
    this.#keepalived.findForeignRouterIds().then(
      ids => (this.#foreign.ids = ids),
      () => undefined, // out of file descriptors
    )
  }

  #configureKeepalived(nowMs: number): void {
    if (this.#configuring !== undefined || this.#state !== 'running' || nowMs < this.#configureAtMs)
      return
    // Don't reconfigure keepalived while the host has a problem, such as a missing program. If
    // keepalived is already running, it keeps its current configuration.
    if (this.#host.problems.length > 0 && this.#addresses.size > 0) return
    const instances = this.#listKeepalivedAddresses().flatMap(
      address => address.buildVrrpInstance() ?? [],
    )
    const before = this.#keepalived.memory.text
    this.#configuring = this.#keepalived
      .configure(instances, this.#deps.settings().failover.interval)
      .catch((failure: unknown) => {
        this.#recordFailure(messageOf(failure))
        this.#configureAtMs = this.#deps.clock.nowMs() + HOST_CHECK_EVERY_MS
      })
      .finally(() => {
        this.#configuring = undefined
        if (this.#keepalived.memory.text !== before) this.wake()
      })
  }

  #buildLocalReport(): Omit<Report, 'version'> {
    const own = this.#balancer.report(this.#deps.clock.nowMs())
    // During a handover, this agent's control loop has stopped, but keepalived keeps running, so keep
    // listing the virtual IPs in the report. Do the same for addresses that a hook moves, because their
    // traffic still arrives at this host.
    const isKept =
      this.#keepalived.memory.text !== '' ||
      (this.#state !== 'stopped' && this.#listHookedAddresses().length > 0)
    return this.#state !== 'running' && !isKept ? { ...own, addresses: [] } : own
  }

  #publishAndSaveState(nowMs: number): void {
    const json = toJsonWithoutDurations(this.#buildLocalReport())
    if (json !== this.#versionJson) this.#version++
    this.#versionJson = json
    const claim = this.#balancer.nextGossipClaim(nowMs)
    if (claim !== undefined) this.#deps.cluster.gossip(claim)
    this.#save()
  }

  #save(): void {
    if (this.#addresses.size === 0 && this.#savedJson === '') return
    const state = {
      keepalived: this.#keepalived.memory,
      addresses: [...this.#addresses.values()].map(address => ({
        ip: address.ip,
        routerId: address instanceof SharedAddress ? address.routerId : 0,
        memory: address.election.memory,
      })),
      others: this.#addresses.size === 0 ? [] : this.#balancer.others.reports(),
    }
    const json = toJsonWithoutDurations(state)
    if (json === this.#savedJson) return
    this.#savedJson = json
    try {
      replaceRunFileSync(
        join(this.#deps.directory, STATE_FILE),
        JSON.stringify({ ...state, bootId: bootId() }),
      )
    } catch (failure) {
      this.#recordFailure(messageOf(failure))
    }
  }

  #listAddressProblems(address: SharedAddress, nowMs: number): AddressProblem[] {
    const { ip, election, routerId } = address
    const problems = this.#balancer.listProblems(election, address.problems(nowMs), nowMs)
    const chosen = this.#deps.settings().failover.interface ?? undefined
    if (!address.isPlaced) problems.push({ code: 'vip-no-interface', ip, interface: chosen })
    const file = this.#foreign.ids.get(routerId)
    if (file !== undefined) problems.push({ code: 'vip-router-id-taken', ip, routerId, file })
    return problems
  }

  #keepalivedProblems(nowMs: number): AddressProblem[] {
    const status = this.#keepalived.status()
    const isFailing = status !== undefined && status.state !== 'ready' && (status.failures ?? 0) > 1
    const recent =
      nowMs - (this.#failure?.atMs ?? -Infinity) < FAILURE_SHOWN_MS ? this.#failure : undefined
    const faulty = this.#listKeepalivedAddresses().find(({ watchdog }) =>
      watchdog.isFaultUnexplained(nowMs),
    )
    const fault =
      faulty &&
      `it is stuck in the FAULT state for ${faulty.ip}; it may be unable to detect HAProxy or the network interface`
    const detail = (isFailing ? this.#deps.explain(status) : undefined) ?? recent?.detail ?? fault
    return detail === undefined
      ? []
      : [{ code: 'vip-keepalived-fails', detail, hasLog: status !== undefined }]
  }

  #recordFailure(detail: string): void {
    this.#failure = { detail, atMs: this.#deps.clock.nowMs() }
  }

  /**
   * Waits until `isDone` returns true after a pass. Also resolves after `maxMs`, when the signal
   * aborts, or when this object is disposed.
   */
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

/**
 * Reads the state that the previous agent saved. Returns undefined if the file is missing or invalid.
 */
function readSavedState(directory: string): Promise<z.output<typeof saved> | undefined> {
  return new StateFile(join(directory, STATE_FILE), saved).read().catch(() => undefined)
}
