import * as z from 'zod'
import {
  type Clock,
  computeLargeClusterDelayMs,
  Listeners,
  type Log,
  messageOf,
  type Scope,
  StateFile,
  sumOf,
  TickTimer,
} from '../../base/tools/index.ts'
import { toBalancerAnnouncement, toPeer, LocalReplicasSchema } from '../../cluster/tags/index.ts'
import type { QueryDefinition, Peers } from '../../cluster/peers/index.ts'
import type { SharedState } from '../../cluster/state/index.ts'
import type { NodeTags } from '../../host/announce/index.ts'
import { Drains } from '../../balancer/drain/index.ts'
import type { EventLog } from '../../base/event-log/index.ts'
import {
  type ReplicaCause,
  type PlacementEffect,
  Placement,
  parseSavedPlacement,
  type PlacementInput,
} from '../placement/index.ts'
import { emptyLocalReplicas, type Peer, type LocalReplicas } from '../../cluster/tags/local-replicas.ts'
import { isPoolName } from '../../cluster/tags/tags.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import type { Supervisor, StopUrgency } from '../../host/supervisor/index.ts'
import type { Applications } from '../applications/index.ts'
import { RotationCounter } from './in-rotation.ts'
import type { HostMemory, Problem } from './capacity.ts'
import { RecordWait } from './record-wait.ts'
import { SavedReplicas } from './saved.ts'
import {
  isAwaitingReplacementReplicas,
  ScaledService,
  listUndrainedPeerReplicas,
  type Template,
} from './scaled-service.ts'
import { toSentence } from './sentences.ts'

interface SchedulerDeps {
  readonly clock: Clock
  readonly log: Log
  readonly serf: Pick<Serf, 'members' | 'local' | 'onChange'>
  readonly peers: Peers
  readonly state: SharedState
  readonly supervisor: Supervisor
  readonly tags: NodeTags
  readonly eventLog: Pick<EventLog, 'append'>
  readonly memory: HostMemory
  readonly applications: Pick<Applications, 'getDeployState' | 'isTesting' | 'onChange'>
  /** The replica counts that were set with `muster scale`. */
  readonly overrides: {
    get(service: string): number | undefined
    onChange(listener: () => void): () => void
  }
  /** The path of the state file, which the agent reads at its next start. */
  readonly path: string
  /** True if the settings name members to join, or a way to find them. */
  readonly joinsOthers: boolean
}

/**
 * Asks a host for its current local replicas of a service. The request is the service's name. It is
 * sent as a gossip query instead of an API request, because a host that doesn't answer quickly counts
 * as dead, and the API's TLS handshake could take too long.
 */
const LOCAL_REPLICAS_CALL: QueryDefinition<string, LocalReplicas> = {
  name: 'local-replicas',
  request: z.string().refine(isPoolName),
  response: LocalReplicasSchema,
  timeoutMs: 1_000,
}

/**
 * A pass runs at least this often, because free memory and the ages of replicas change without
 * triggering an event.
 */
const PASS_MS = 1_000
/**
 * The longer interval between passes while all replicas are serving. In that state, only free memory
 * can change without an event.
 */
const STEADY_PASS_MS = 10_000
/** If the timer hasn't fired for this long, the host is assumed to have been suspended. */
const SLEEP_MS = 3_000
/**
 * The pause after a pass, as a multiple of the pass's duration. This leaves the agent time for other
 * work when it boots with 100 services.
 */
const PAUSE_FACTOR = 6
/**
 * With at least `servicesMin` services, a pass is slow enough to hold up other work. It is therefore
 * delayed by `delayMs`, so that urgent reactions to the same event, such as taking a server out of
 * rotation, can run first.
 */
const LONG_PASS = { servicesMin: 10, delayMs: 50 }
const MEASURE_MS = 30_000
/** The delay between a new replica starting to serve and the first measurement of its memory. */
const FIRST_MEASURE_MS = 2_000

/**
 * Announces the replicas that are still running from the previous agent, so that this node's first
 * gossip message includes them.
 */
export function announceAdoptedReplicas(supervisor: Supervisor, tags: NodeTags): void {
  const locals = listScaledTemplates(supervisor).map(({ name, pool, scale: { min, max } }) => {
    const running = supervisor.replicasOf(name).filter(({ state }) => state === 'ready')
    const serving = new Set(running.map(status => status.name)).size
    return [name, emptyLocalReplicas({ min, max, pool, serving })] as const
  })
  tags.setEntries('replicas', new Map(locals))
}

/**
 * Starts and stops this host's replicas. Each event triggers a pass, which observes the cluster,
 * decides and carries out the decisions.
 */
export class Scheduler {
  readonly #deps: SchedulerDeps
  readonly #file: StateFile<SavedReplicas>
  readonly #placement: Placement
  readonly #drains: Drains
  readonly #rotationCounter: RotationCounter
  readonly #services = new Map<string, ScaledService>()
  /**
   * The services that have reached their desired replicas at least once. A service that was removed from
   * the configuration keeps running until all remaining services are in this set.
   */
  readonly #placed = new WeakSet<ScaledService>()
  readonly #newInstances = new Set<string>()
  readonly #recordWait = new RecordWait()
  readonly #timer: TickTimer
  readonly #passes: Listeners
  #saved: SavedReplicas | undefined
  #savedJson = ''
  #written: Promise<void> = Promise.resolve()
  #locals: ReadonlyMap<string, LocalReplicas> = new Map()
  #peers: readonly Peer[] = []
  #awakeAtMs: number | undefined
  #nextMeasureMs = 0
  #hasKnownPeers: boolean
  #isAlone = false
  /** True if something has changed since the last pass. */
  #isWoken = false
  #pauseEndMs = Number.NEGATIVE_INFINITY
  /** Until this time, passes only run in response to events. */
  #idleUntilMs = Number.NEGATIVE_INFINITY
  #isLeaving = false
  #isStopped = false

  private constructor(
    file: StateFile<SavedReplicas>,
    saved: SavedReplicas | undefined,
    deps: SchedulerDeps,
  ) {
    const { clock, log } = deps
    this.#deps = deps
    this.#file = file
    this.#saved = saved
    this.#hasKnownPeers = saved?.hasKnownPeers ?? false
    const placement =
      saved && parseSavedPlacement(saved.placement, Math.max(0, clock.wallMs() - saved.atMs))
    this.#placement = new Placement(placement, clock.nowMs())
    this.#drains = new Drains(deps)
    this.#rotationCounter = new RotationCounter(deps)
    this.#timer = new TickTimer(clock, () => this.#tick())
    this.#passes = new Listeners('scheduler', log)
  }

  /** Reads the saved state, and starts the scheduler. Never throws. */
  static async start(deps: SchedulerDeps, scope: Scope): Promise<Scheduler> {
    const { log, serf, peers, supervisor, overrides, path } = deps
    const file = new StateFile(path, SavedReplicas)
    const saved = await file.read().catch((failure: unknown) => {
      log.warn(
        { path, reason: messageOf(failure) },
        'cannot read the replica state that the previous agent saved; rebuilding it',
      )
      return undefined
    })
    const scheduler = new Scheduler(file, saved, deps)
    const wake = () => scheduler.wake()
    scope.defer(() => scheduler.stop())
    scope.defer(serf.onChange(wake))
    scope.defer(supervisor.onChange(wake))
    scope.defer(supervisor.onConfigured(wake))
    scope.defer(overrides.onChange(wake))
    scope.defer(deps.applications.onChange(wake))
    scope.defer(scheduler.#drains.onChange(wake))
    scope.defer(peers.answer(LOCAL_REPLICAS_CALL, service => scheduler.#handleReplicasQuery(service)))
    scheduler.#pass()
    return scheduler
  }

  /**
   * Requests a pass. It runs as soon as possible, but not before the pause after the previous pass has
   * ended.
   */
  wake(): void {
    if (this.#isWoken) return
    this.#isWoken = true
    queueMicrotask(() => {
      if (!this.#isWoken) return
      const nowMs = this.#deps.clock.nowMs()
      const dueMs = Math.max(
        this.#pauseEndMs,
        nowMs + (this.#services.size < LONG_PASS.servicesMin ? 0 : LONG_PASS.delayMs),
      )
      if (nowMs < dueMs) this.#timer.schedule(dueMs)
      else this.#pass()
    })
  }

  /** Lists the services for which this host can't start more replicas, each with the reason. */
  problems(): Problem[] {
    return [...this.#locals].flatMap(([service, { unschedulable }]) => {
      const hasDetail = unschedulable === 'no-image' || unschedulable === 'starts-fail'
      const detail = hasDetail ? this.#services.get(service)?.detail : undefined
      return unschedulable === undefined ? [] : { service, unschedulable, detail }
    })
  }

  localReplicasOf(service: string): LocalReplicas | undefined {
    return this.#locals.get(service)
  }

  /**
   * Returns `on` if a deploy is testing the service on this host, and undefined if not. Returns `off`
   * if a deploy would test the service but the operator has scaled it to 0.
   */
  getDeployTestState(service: string): 'on' | 'off' | undefined {
    return this.#services.get(service)?.getDeployTestState(this.#deps.overrides.get(service))
  }

  /**
   * Hands this host's replicas over to other hosts, and starts no new replicas from now on. Never
   * rejects. Resolves as soon as one of these is true:
   * - all replicas are draining,
   * - no other host can take them,
   * - the service's `ready.timeout` has passed,
   * - `signal` is aborted.
   */
  async moveReplicasToOtherHosts(signal: AbortSignal): Promise<void> {
    const { clock, log } = this.#deps
    this.#isLeaving = true
    this.#pass()
    const startedMs = clock.nowMs()
    const waiting = () =>
      [...this.#services.values()].filter(
        service =>
          this.#isAwaitingReplacementReplicas(service.name) &&
          clock.nowMs() < startedMs + service.startMsMax,
      )
    const isOver = () => signal.aborted || this.#isStopped || waiting().length === 0
    if (isOver()) return
    const services = waiting().map(({ name }) => name)
    log.info(
      { services },
      'waiting until other hosts have replaced the replicas; to stop now, press Ctrl-C again or send a second SIGTERM',
    )
    const { promise, resolve } = Promise.withResolvers<void>()
    const check = () => isOver() && resolve()
    const stopChecking = this.#passes.add(check)
    signal.addEventListener('abort', check, { once: true })
    await promise
    stopChecking()
    const left = services.filter(name => (this.#locals.get(name)?.serving ?? 0) > 0)
    if (left.length > 0)
      log.warn({ services: left }, 'stopping some replicas before another host has replaced them')
  }

  /** Stops the scheduler, but leaves the replicas running. Safe to call twice. */
  async stop(): Promise<void> {
    this.#isStopped = true
    this.#timer.stop()
    for (const service of this.#services.values()) service.stop()
    this.#passes.notify()
    await this.#written
  }

  #tick(): void {
    const nowMs = this.#deps.clock.nowMs()
    if (this.#isWoken || nowMs >= this.#idleUntilMs || this.#wasHostSuspended()) return this.#pass()
    this.#awakeAtMs = nowMs
    this.#timer.schedule(Math.min(this.#idleUntilMs, nowMs + PASS_MS))
  }

  #wasHostSuspended(): boolean {
    return this.#awakeAtMs !== undefined && this.#deps.clock.nowMs() - this.#awakeAtMs > SLEEP_MS
  }

  #isSteady(): boolean {
    const isComplete = ([name, own]: [string, LocalReplicas]) =>
      own.serving + sumOf(listUndrainedPeerReplicas(this.#peers, name), 'serving') === own.desired
    return (
      !this.#isLeaving &&
      this.#newInstances.size === 0 &&
      [...this.#services.values()].every(service => service.isSteady) &&
      [...this.#locals].every(isComplete)
    )
  }

  #pass(): void {
    const { clock, tags } = this.#deps
    if (this.#isStopped) return
    const startMs = clock.nowMs()
    this.#isWoken = false
    const hadServices = this.#services.size > 0
    this.#syncWithConfiguration()
    if (this.#services.size === 0 && !hadServices)
      return this.#deps.supervisor.allowStoppingRemovedServices()
    this.#peers = this.#observePeers()
    const mayStart = !this.#recordWait.isWaiting(this.#deps.serf.members(), startMs)
    const perform = (effect: PlacementEffect) =>
      (mayStart || effect.kind !== 'start') && this.#perform(effect)
    let decision = this.#placement.decide(this.#observe(), clock.nowMs())
    // Decide again after each start or stop, so that the local replicas already reflect the change when
    // another host queries them.
    while (decision.effects.map(perform).includes(true))
      decision = this.#placement.decide(this.#observe(), clock.nowMs())
    this.#measureMemoryIfDue(decision.locals)
    this.#locals = new Map(
      [...decision.locals].map(([name, local]) => [
        name,
        { ...local, ...this.#services.get(name)?.factsToAnnounce(local) },
      ]),
    )
    tags.setEntries('replicas', this.#locals)
    this.#freeCapacityIfNeeded()
    this.#letRemovedServicesStopIfSafe()
    this.#save()
    this.#awakeAtMs = this.#services.size === 0 ? undefined : clock.nowMs()
    this.#pauseEndMs = clock.nowMs() + Math.min(PASS_MS, PAUSE_FACTOR * (clock.nowMs() - startMs))
    const dueMs = Math.min(decision.nextAtMs ?? Number.POSITIVE_INFINITY, clock.nowMs() + PASS_MS)
    const restMs = mayStart && this.#isSteady() ? STEADY_PASS_MS : 0
    const measureMs = this.#nextMeasureMs > startMs ? this.#nextMeasureMs : Infinity
    this.#idleUntilMs = Math.min(decision.nextAtMs ?? Infinity, measureMs, startMs + restMs)
    this.#timer.schedule(
      Math.max(dueMs, this.#pauseEndMs, clock.nowMs() + computeLargeClusterDelayMs(this.#peers)),
    )
    this.#passes.notify()
  }

  #syncWithConfiguration(): void {
    const { supervisor } = this.#deps
    const templates = listScaledTemplates(supervisor)
    for (const template of templates) {
      const isSaved = ({ name }: { readonly name: string }) => name === template.name
      const service =
        this.#services.get(template.name) ??
        new ScaledService(template, this.#saved?.services.find(isSaved), {
          ...this.#deps,
          drains: this.#drains,
          newInstances: this.#newInstances,
          onChange: () => this.wake(),
        })
      service.configure(template)
      this.#services.set(template.name, service)
    }
    const names = new Set(templates.map(({ name }) => name))
    for (const [name, service] of this.#services) {
      service.isRemoved = !names.has(name)
      if (!service.isRemoved) continue
      const hasLostScale = supervisor
        .configuredServices('configuration')
        .some(spec => spec.name === name)
      if (!hasLostScale && service.instances().length > 0) continue
      service.stop()
      this.#services.delete(name)
    }
  }

  /**
   * Returns the other members. Also notifies placement if this host was suspended, or has just
   * recovered from being partitioned from all other members.
   */
  #observePeers(): Peer[] {
    const { clock, serf } = this.#deps
    const self = serf.local().name
    const peers = serf
      .members()
      .filter(({ name }) => name !== self)
      .map(toPeer)
    const count = (wanted: Peer['status']) => peers.filter(({ status }) => status === wanted).length
    // This host only counts as cut off if at least two other members have failed. If just one has,
    // there is no way to tell whether that member or this host lost its connection.
    const isAlone = count('alive') === 0 && count('failed') > 1
    if (this.#wasHostSuspended() || (this.#isAlone && !isAlone))
      this.#placement.resetAfterAbsence(clock.nowMs())
    this.#isAlone = isAlone
    if (peers.length > 0)
      this.#hasKnownPeers = count('left') < peers.length || peers.some(({ locals }) => locals.size > 0)
    return peers
  }

  #observe(): PlacementInput {
    const { serf, tags, memory, overrides, joinsOthers } = this.#deps
    const peers = this.#peers
    const services = [...this.#services.values()]
    const balancer = toBalancerAnnouncement(tags.asSeenByOthers())
    const others = peers.flatMap(peer => (peer.status === 'alive' ? (peer.balancer ?? []) : []))
    const { usedBytes, totalBytes } = memory.now()
    const facts = {
      peers,
      balancers: balancer === undefined ? others : [balancer, ...others],
      freeBytes:
        totalBytes -
        usedBytes -
        services.reduce((sum, service) => sum + service.computeReservedBytes(), 0),
      totalBytes,
      isLeaving: this.#isLeaving,
    }
    return {
      self: serf.local().name,
      services: services.map(service =>
        service.observe({ ...facts, override: overrides.get(service.name) }),
      ),
      balancer,
      peers,
      expectsPeers: joinsOthers || this.#hasKnownPeers,
    }
  }

  /**
   * Carries out an effect that placement returned.
   * @returns True if this host's replicas changed.
   */
  #perform(effect: PlacementEffect): boolean {
    const { supervisor, eventLog, log } = this.#deps
    if (effect.kind === 'ask') {
      void this.#askForLocalReplicas(effect)
      return false
    }
    const { service, cause } = effect
    const replica = effect.kind === 'start' ? supervisor.addReplica(service) : effect.replica
    if (replica === undefined) return false
    if (effect.kind === 'stop') supervisor.removeReplica(replica, toUrgency(cause))
    else this.#shortenDrainsAboveMax(service)
    const why = {
      code: effect.kind === 'start' ? 'replica-starts' : 'replica-stops',
      replica,
      cause,
    } as const
    const what = toSentence(why)
    log.info({ service }, what)
    eventLog.append({
      kind: 'scale',
      service,
      what,
      pool: this.#services.get(service)?.template.pool,
      why,
    })
    return true
  }

  async #askForLocalReplicas({
    id,
    service,
    hosts,
  }: Extract<PlacementEffect, { kind: 'ask' }>): Promise<void> {
    const { clock, peers } = this.#deps
    const deliverResponse = (host: string, local: LocalReplicas) => {
      this.#placement.handleResponse(id, host, local, clock.nowMs())
      this.wake()
    }
    let counted: ReturnType<RotationCounter['fetchServerCounts']> | undefined
    const onResponse = (host: string, local: LocalReplicas) => {
      const { pool, marked = 0 } = this.#locals.get(service) ?? {}
      if (pool === undefined || marked === 0) return deliverResponse(host, local)
      // Before this host drains a replica, it must know how many of the other host's replicas are in
      // rotation, and asking the load balancers takes time. Until they answer, pass on the response
      // with zero serving replicas, so that placement immediately learns that the other host is alive.
      deliverResponse(host, { ...local, serving: 0 })
      counted ??= this.#rotationCounter.fetchServerCounts(pool)
      void counted.then(countOf =>
        deliverResponse(host, { ...local, serving: Math.min(local.serving, countOf(host)) }),
      )
    }
    await peers.askNodes(LOCAL_REPLICAS_CALL, hosts, service, onResponse)
  }

  #handleReplicasQuery(service: string): Promise<LocalReplicas> | undefined {
    // Respond even if this node doesn't have the service, because hosts also use this query to probe
    // load balancers. They would treat a load balancer that doesn't respond as dead, and ignore its
    // reports about which servers are up.
    if (!this.#services.has(service)) return Promise.resolve(emptyLocalReplicas())
    if (this.#isWoken) this.#pass()
    const local = this.#locals.get(service)
    return local && Promise.resolve(local)
  }

  #isAwaitingReplacementReplicas(service: string): boolean {
    const own = this.#locals.get(service)
    return (
      own !== undefined &&
      isAwaitingReplacementReplicas(own, listUndrainedPeerReplicas(this.#peers, service))
    )
  }

  /**
   * Shortens the drains of replicas in excess of `max`. WebSockets can keep a draining replica alive
   * for hours, so every traffic spike would otherwise leave more replicas behind. Workers are exempt,
   * so that they can finish their jobs.
   */
  #shortenDrainsAboveMax(service: string): void {
    const { pool, scale } = this.#services.get(service)?.template ?? {}
    if (pool === undefined || scale === undefined) return
    const others = listUndrainedPeerReplicas(this.#peers, service)
    this.#deps.supervisor.endExcessGracePeriods(
      service,
      scale.max - sumOf(others, 'serving') - sumOf(others, 'starting'),
    )
  }

  /**
   * Shortens this host's drains if a replica is missing and no host has capacity for it, because a
   * draining replica still uses capacity. Workers are exempt, so that they can finish their jobs.
   */
  #freeCapacityIfNeeded(): void {
    for (const [service, own] of this.#locals) {
      if (own.pool === undefined) continue
      const locals = [own, ...listUndrainedPeerReplicas(this.#peers, service)]
      const isShort = sumOf(locals, 'serving') + sumOf(locals, 'starting') < own.desired
      if (isShort && !own.isDrained && sumOf(locals, 'capacity') === 0)
        this.#deps.supervisor.endGracePeriods(service)
    }
  }

  #letRemovedServicesStopIfSafe(): void {
    const services = [...this.#services.values()]
    for (const service of services) {
      const locals = [
        this.#locals.get(service.name) ?? [],
        listUndrainedPeerReplicas(this.#peers, service.name),
      ].flat()
      const serving = sumOf(locals, 'serving')
      const coming = sumOf(locals, 'starting') + sumOf(locals, 'capacity')
      if (serving >= (locals[0]?.desired ?? 0) || (serving > 0 && coming === 0))
        this.#placed.add(service)
    }
    const isSafe = (service: ScaledService) =>
      service.isRemoved ? !this.#isAwaitingReplacementReplicas(service.name) : this.#placed.has(service)
    if (services.every(isSafe)) this.#deps.supervisor.allowStoppingRemovedServices()
  }

  #measureMemoryIfDue(locals: ReadonlyMap<string, LocalReplicas>): void {
    const { clock, memory, log } = this.#deps
    const hasNewReplica = [...locals].some(
      ([name, { serving }]) => serving > (this.#locals.get(name)?.serving ?? 0),
    )
    if (hasNewReplica)
      this.#nextMeasureMs = Math.min(this.#nextMeasureMs, clock.nowMs() + FIRST_MEASURE_MS)
    if (clock.nowMs() < this.#nextMeasureMs || sumOf([...locals.values()], 'serving') === 0) return
    this.#nextMeasureMs = clock.nowMs() + MEASURE_MS
    const recordUsage = (measured: Awaited<ReturnType<HostMemory['byInstance']>>) => {
      for (const service of this.#services.values()) service.recordMemoryUsage(measured)
    }
    memory
      .byInstance()
      .then(recordUsage, (failure: unknown) =>
        log.debug({ reason: messageOf(failure) }, "cannot measure the replicas' memory usage"),
      )
  }

  #save(): void {
    const { clock, log, path } = this.#deps
    const facts = {
      hasKnownPeers: this.#hasKnownPeers,
      services: [...this.#services.values()].map(service => service.toSaved()),
    }
    // Use a fixed time (0) for the comparison, because the durations in placement's state would
    // otherwise differ on every pass.
    const json = JSON.stringify([facts, this.#placement.toSaved(0)])
    if (json === this.#savedJson) return
    this.#savedJson = json
    this.#saved = { ...facts, atMs: clock.wallMs(), placement: this.#placement.toSaved(clock.nowMs()) }
    this.#written = this.#file
      .write(this.#saved)
      .catch((failure: unknown) =>
        log.warn(
          { path, reason: messageOf(failure) },
          "cannot save this host's replica state; the replicas keep running",
        ),
      )
  }
}

function toUrgency({ code }: ReplicaCause): StopUrgency {
  if (code === 'too-many' || code === 'not-needed') return 'unasked'
  if (code === 'starts-fail') return 'failed'
  return code === 'host-drained' ? 'graceful' : 'urgent'
}

function listScaledTemplates(supervisor: Supervisor): Template[] {
  return supervisor
    .configuredServices('configuration')
    .filter((spec): spec is Template => spec.scale !== undefined)
}
