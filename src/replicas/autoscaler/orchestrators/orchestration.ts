import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import {
  type Clock,
  formatAge,
  type Log,
  messageOf,
  REPLICAS_MAX,
  type Scope,
  shell,
  StateFile,
  TickTimer,
} from '../../../base/tools/index.ts'
import {
  toBalancerAnnouncement,
  listOrchestratorCallers,
  type OrchestratorCaller,
  listAnnouncedServers,
} from '../../../cluster/tags/index.ts'
import type { NodeTags } from '../../../host/announce/index.ts'
import type { BalancerStatus, ServerStatus } from '../../../balancer/haproxy/index.ts'
import type { EventLog } from '../../../base/event-log/index.ts'
import type { PoolScale } from '../../../balancer/pool/schema.ts'
import type { Workload } from '../../../balancer/providers/index.ts'
import type { Serf, SerfMember } from '../../../gossip/serf/index.ts'
import type { Overrides } from '../overrides.ts'
import type { Scaling } from '../scaling.ts'
import type { ScalingAlert } from '../sentences.ts'
import { WorkloadOrchestrator } from './workload-orchestrator.ts'
import { InitialReplicaCount } from './initial-replica-count.ts'
import type { Orchestrator } from './orchestrator.ts'
import { PoolCalls } from './pool-calls.ts'

/** The last desired replica count of each pool. */
export const SavedReplicaCounts = z.record(z.string(), z.int().min(0).max(REPLICAS_MAX))

interface OrchestrationDeps {
  readonly clock: Clock
  readonly log: Log
  readonly serf: Pick<Serf, 'members' | 'local'>
  readonly tags: Pick<NodeTags, 'setEntries'>
  readonly eventLog: Pick<EventLog, 'append'>
  readonly scaling: Pick<Scaling, 'demands' | 'onChange' | 'raiseReplicasTo'>
  readonly overrides: Pick<Overrides, 'get' | 'onChange'>
  /** Returns the active settings of the load balancer's pools. */
  readonly pools: () => Readonly<Record<string, { readonly scale: PoolScale | null }>>
  readonly onSettings: (listener: () => void) => () => void
  readonly status: () => Pick<BalancerStatus, 'pools'>
  readonly orchestratorOf: (pool: string, command: string) => Orchestrator
  /**
   * Returns the workload that backs a pool in its orchestrator. Returns undefined until the pool's
   * provider is running.
   */
  readonly workloadOf: (pool: string) => Workload | undefined
  /**
   * The file in which the desired replica counts are saved, so that they survive a restart of the
   * agent.
   */
  readonly path: string
}

interface Pool {
  readonly name: string
  scale: PoolScale
  readonly first: InitialReplicaCount
  readonly calls: PoolCalls
  /** The connection to Swarm, Nomad or Kubernetes. Undefined if the pool has `scale.command`. */
  orchestrator?: WorkloadOrchestrator | undefined
  /** The replica count that the orchestrator reported in the last pass. */
  orchestratorReplicas?: number | undefined
}

const PASS_MS = 500

/**
 * Sends the desired replica count to the orchestrator of each pool that has a `scale` setting. If there
 * are several load balancers, only one of them makes the calls. Does nothing if no pool has `scale`.
 * See docs/decisions/0028 for the reasoning.
 */
export class Orchestration {
  readonly #deps: OrchestrationDeps
  readonly #startMs: number
  readonly #file: StateFile<z.output<typeof SavedReplicaCounts>>
  readonly #timer: TickTimer
  readonly #pools = new Map<string, Pool>()
  readonly #running = new Map<AbortController, Promise<void>>()
  /** The replica counts that are saved in the state file, by pool. */
  #saved = new Map<string, number>()
  #written: Promise<void> = Promise.resolve()

  private constructor(deps: OrchestrationDeps) {
    this.#deps = deps
    this.#startMs = deps.clock.nowMs()
    this.#file = new StateFile(deps.path, SavedReplicaCounts)
    this.#timer = new TickTimer(deps.clock, () => this.#runPass())
  }

  /** Reads the saved replica counts, and starts the control loop for the pools. Never throws. */
  static async start(deps: OrchestrationDeps, scope: Scope): Promise<Orchestration> {
    const orchestration = new Orchestration(deps)
    const saved = await orchestration.#file.read().catch((failure: unknown) => {
      deps.log.warn({ reason: messageOf(failure) }, 'cannot read the saved replica counts')
      return undefined
    })
    orchestration.#saved = new Map(Object.entries(saved ?? {}))
    const wake = () => orchestration.#timer.schedule(deps.clock.nowMs())
    scope.defer(() => orchestration.stop())
    scope.defer(deps.onSettings(wake))
    scope.defer(deps.scaling.onChange(wake))
    scope.defer(deps.overrides.onChange(wake))
    wake()
    return orchestration
  }

  alerts(): ScalingAlert[] {
    const nowMs = this.#deps.clock.nowMs()
    return [...this.#pools.values()].flatMap(
      ({ calls, orchestrator }) => orchestrator?.alert(calls.desired) ?? calls.alert(nowMs) ?? [],
    )
  }

  /**
   * Aborts the calls that are in progress, and leaves future calls to the other load balancers. Safe to
   * call twice.
   */
  async stop(): Promise<void> {
    this.#timer.stop()
    for (const call of this.#running.keys()) call.abort('killed because the agent is exiting')
    await Promise.all([...this.#running.values(), this.#written])
    for (const { orchestrator } of this.#pools.values()) orchestrator?.stop()
    this.#pools.clear()
    this.#announceCallerState()
  }

  #runPass(): void {
    const nowMs = this.#deps.clock.nowMs()
    this.#configure(nowMs)
    if (this.#pools.size > 0) {
      this.#decide(nowMs)
      this.#timer.schedule(nowMs + PASS_MS)
    }
    this.#announceCallerState()
  }

  #announceCallerState(): void {
    const nowMs = this.#deps.clock.nowMs()
    const readyPools = [...this.#pools.values()].filter(
      pool => canCallOrchestrator(pool) && pool.first.isKnown(nowMs),
    )
    const entryOf = ({ rank, isCalling }: OrchestratorCaller) => ({ rank, isCalling })
    this.#deps.tags.setEntries(
      'calls',
      new Map(readyPools.map(({ name, calls }) => [name, entryOf(calls.announcedState)])),
    )
  }

  #configure(nowMs: number): void {
    const settings = this.#deps.pools()
    for (const [name, { orchestrator }] of this.#pools) {
      if (settings[name]?.scale) continue
      orchestrator?.stop()
      this.#pools.delete(name)
    }
    for (const [name, { scale }] of Object.entries(settings)) {
      if (scale === null) continue
      const pool: Pool = this.#pools.get(name) ?? {
        name,
        scale,
        first: new InitialReplicaCount(this.#saved.get(name), this.#startMs, nowMs),
        calls: new PoolCalls(name, this.#deps.serf.local().name),
      }
      if (pool.scale.command !== scale.command || pool.scale.timeout !== scale.timeout)
        pool.calls.reset()
      pool.scale = scale
      this.#pools.set(name, pool)
      this.#syncWithOrchestrator(pool, nowMs)
    }
  }

  #syncWithOrchestrator(pool: Pool, nowMs: number): void {
    const { clock, scaling, overrides, workloadOf } = this.#deps
    const { name, scale, first, calls } = pool
    const workload = scale.command === undefined ? workloadOf(name) : undefined
    if (workload !== pool.orchestrator?.workload) {
      pool.orchestrator?.stop()
      pool.orchestrator = workload && new WorkloadOrchestrator(workload, name, clock)
      pool.orchestratorReplicas = undefined
      calls.reset()
    }
    const { orchestrator, orchestratorReplicas: before } = pool
    orchestrator?.refreshIfDue()
    if (!calls.isCaller) orchestrator?.forgetLastSetCount()
    if (orchestrator?.state === undefined) return
    const { replicas, autoscaler } = orchestrator.state
    pool.orchestratorReplicas = replicas
    if (before === undefined) first.setFromOrchestrator(replicas, nowMs)
    // If someone else started replicas, treat them as if the traffic had needed them, so that they keep
    // running for the `down_after` period.
    const isForeign = before === undefined || (replicas > before && replicas > calls.desired)
    if ((isForeign || autoscaler !== undefined) && overrides.get(name) === undefined)
      scaling.raiseReplicasTo(name, replicas)
  }

  #decide(nowMs: number): void {
    const { serf, scaling, overrides, status } = this.#deps
    const self = serf.local().name
    const others = serf.members().filter(({ name, status }) => name !== self && status === 'alive')
    const statuses = status().pools
    const numbers = new Map([...this.#saved].filter(([name]) => this.#pools.has(name)))
    for (const pool of this.#pools.values()) {
      const { name, scale, first, calls, orchestrator } = pool
      if (!canCallOrchestrator(pool) || (orchestrator !== undefined && !first.isKnown(nowMs))) continue
      const all = statuses.find(found => found.name === name)?.servers ?? []
      if (!first.isKnown(nowMs)) {
        const living = all.filter(
          server => isReadyOrAliveButDrained(server) || server.state === 'entering',
        )
        // Also count the servers that members announce, because a busy load balancer can take a long
        // time to add them to HAProxy.
        const announced = listAnnouncedServers(others).filter(server => server.pool === name)
        first.observe(Math.max(living.length, announced.length), nowMs)
        // Raise the desired count to the number of existing replicas, so that they aren't stopped right
        // away. Skip this if that number was set with `muster scale`, because it then says nothing
        // about the traffic.
        if (overrides.get(name) === undefined) scaling.raiseReplicasTo(name, first.number)
        continue
      }
      const localWanted = scaling.demands().find(demand => demand.pool === name)?.wanted ?? first.number
      const wanted = Math.max(
        scale.min,
        localWanted,
        ...others.map(member => readWantedReplicas(member, name)),
      )
      // Never exceed this load balancer's `max`, because a malicious member could request any number of
      // replicas, and cloud providers bill per machine.
      const desired = Math.min(overrides.get(name) ?? wanted, scale.max)
      numbers.set(name, desired)
      const view = {
        desired,
        servers: all.filter(isReadyOrAliveButDrained).length,
        others: listOrchestratorCallers(others, name),
      }
      const orchestratorState = orchestrator?.state && {
        ...orchestrator.state,
        isHeld: orchestrator.isHeld,
      }
      if (calls.decideWhetherToCall({ ...view, orchestrator: orchestratorState }, nowMs))
        this.#startOrchestratorCall(pool, desired, view.servers)
    }
    this.#saveReplicaCounts(numbers)
  }

  #startOrchestratorCall(pool: Pool, replicas: number, servers: number): void {
    const abort = new AbortController()
    const ended = this.#callOrchestrator(pool, replicas, servers, abort).finally(() =>
      this.#running.delete(abort),
    )
    this.#running.set(abort, ended)
  }

  async #callOrchestrator(
    pool: Pool,
    replicas: number,
    servers: number,
    abort: AbortController,
  ): Promise<void> {
    const { clock, log, eventLog, orchestratorOf } = this.#deps
    const { name, scale, calls, orchestrator } = pool
    const target = orchestrator ?? orchestratorOf(name, scale.command ?? '')
    const actor = orchestrator === undefined ? 'scale.command' : 'scale'
    const beganMs = clock.nowMs()
    const limit = clock.after(scale.timeout, () =>
      abort.abort(`killed after ${formatAge(scale.timeout)}, its scale.timeout`),
    )
    const problem = await target.scaleTo(replicas, abort.signal).then(() => undefined, messageOf)
    limit.cancel()
    calls.recordCallResult(replicas, problem, clock.nowMs())
    if (
      problem === undefined &&
      orchestrator?.isHeld === true &&
      orchestrator.state?.replicas !== replicas
    )
      return // the replica count wasn't changed, so there is nothing to log
    eventLog.append({
      kind: 'command',
      actor,
      command: shell`scale ${name} ${replicas}`,
      reason: `the pool had ${servers}`,
      outcome: problem ?? 'done',
      tookMs: Math.round(clock.nowMs() - beganMs),
    })
    const about = { pool: name, replicas }
    const [done, failed] =
      orchestrator === undefined
        ? ['scale.command succeeded', 'scale.command failed']
        : [`${orchestrator.state?.name} was scaled`, 'the orchestrator refused the replica count']
    if (problem === undefined) log.info({ ...about, servers }, done)
    else log.warn({ ...about, problem }, `${failed}; the running servers stay in rotation`)
  }

  #saveReplicaCounts(numbers: Map<string, number>): void {
    if (isDeepStrictEqual(numbers, this.#saved)) return
    this.#saved = numbers
    this.#written = this.#file.write(Object.fromEntries(numbers)).catch((failure: unknown) => {
      this.#deps.log.warn(
        { reason: messageOf(failure) },
        'cannot save the replica counts; after a restart, the agent will use the number of running servers instead',
      )
    })
  }
}

function canCallOrchestrator({ scale, orchestrator }: Pool): boolean {
  return scale.command !== undefined || orchestrator?.state !== undefined
}

function readWantedReplicas(member: SerfMember, pool: string): number {
  return toBalancerAnnouncement(member)?.wanted.get(pool) ?? 0
}

/**
 * Returns true if the server is ready, or alive but drained. A drained server counts because calling
 * the orchestrator wouldn't replace it.
 */
function isReadyOrAliveButDrained({ state, liveness }: ServerStatus): boolean {
  return state === 'ready' || (state === 'drain' && liveness === 'alive')
}
