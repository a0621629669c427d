import { isDeepStrictEqual } from 'node:util'
import {
  type Address,
  backoffMs,
  type Clock,
  formatAge,
  formatCount,
  type Log,
  messageOf,
  sleep,
  sumOf,
} from '../../base/tools/index.ts'
import type { EventLog } from '../../base/event-log/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import {
  type Drainer,
  computeGracefulStopSettings,
  isFailureCause,
  type ServiceStatus,
  resolveStopDelayMs,
  type Supervisor,
  resolveTransferTimeoutMs,
} from '../../host/supervisor/index.ts'
import { listAliveBalancers, listTraefikAgents } from '../../cluster/tags/index.ts'
import type { PeerQueries } from '../../cluster/peers/index.ts'
import type { NodeTags } from '../../host/announce/index.ts'
import { drainLastServer } from './last-server.ts'
import {
  RESPONSE_MS,
  type LastServerUse,
  POOL_CALL,
  type PoolResponse,
  type PoolRequest,
  QUERY_MS,
  SERVICE_CALL,
  type ServiceDrainRequest,
  TRANSFERS_CALL,
} from './queries.ts'
import { describeTransfers, type DrainAlert, toSentence } from './sentences.ts'
import { type ServiceUse, waitUntilUnused, withStickySessions } from './service-drain.ts'
import { waitForTraefik } from './traefik.ts'
import { UnattendedBalancers } from './unattended-balancers.ts'

/** The longest time to wait for the last requests after the service is out of rotation. */
const OUT_MS = 5_000
/**
 * Used instead of `OUT_MS` for a hung server or a pool's last server, because their requests are not
 * going to finish soon.
 */
const LAST_OUT_MS = 500
/**
 * How long a pool's last server has to finish its open requests after the stop signal, before the load
 * balancers close them.
 */
const CLOSE_AFTER_MS = 1_000
const CLOSE_TRIES_MAX = 3
const LOG_AFTER_MS = 1_000
const TRAEFIK_LOG_AFTER_MS = 3_000
const LOG_INTERVAL_MS = 10_000
const TRANSFERS_POLL_MS = 2_000
/**
 * A load balancer's transfers are no longer counted once it has failed to respond to this many queries
 * in a row.
 */
const TRANSFERS_TRIES_MAX = 3
/** The delay before a service asks the load balancers again whether it may stop. */
const BUDGET_POLL_MS = 500
/**
 * The longest time to wait for all load balancers to use a replica's new instance. `SUCCESSOR_POLL_MS`
 * is the initial delay between queries during that wait.
 */
const SUCCESSOR_MS = 10_000
const SUCCESSOR_POLL_MS = 50
/**
 * The load balancer whose name sorts first decides whether a service may stop. If it doesn't respond to
 * this many queries, the next load balancer decides instead.
 */
const BUDGET_TRIES_MAX = 3

interface LeavingDeps {
  readonly clock: Clock
  readonly log: Log
  readonly serf: Serf
  readonly peers: PeerQueries
  readonly supervisor: Pick<Supervisor, 'services'>
  readonly tags: Pick<NodeTags, 'drain' | 'undrain' | 'isDraining' | 'withdraw'>
  readonly eventLog: Pick<EventLog, 'append'>
  /**
   * Returns the clock time at which the stopping agent ends all drains, which can be Infinity. Returns
   * undefined if the agent is not stopping.
   */
  readonly drainsEndAtMs: () => number | undefined
  /**
   * Returns true if the service is being rolled back. A pool's last server normally keeps accepting new
   * requests while it waits for uploads and downloads to finish, but it must not do so if it runs the
   * faulty release.
   */
  readonly isRollingBack: (service: string) => boolean
}

/** The progress and the result of a service's last drain, for `muster restart`. */
export interface ServiceDrainProgress {
  /**
   * What the drain is currently waiting for:
   * - `open`: the number of requests that are still open
   * - `remainingMs`: the longest time that the drain will still wait
   * - `isLast`: true while a pool's last server is back in rotation because of long requests
   * - `areTransfers`: true once `stop.drain` has passed, when `open` only counts uploads and downloads
   */
  waitsFor?:
    | {
        readonly open: number
        readonly remainingMs: number
        readonly isLast: boolean
        readonly areTransfers?: boolean
      }
    | undefined
  /**
   * The number of uploads and downloads that were still in progress when the drain stopped waiting for
   * them.
   */
  cutTransfers: number
  /** The number of requests that were still open when the stop signal was sent. */
  unfinished: number
  /** The pool's count of failed requests at the start of the drain, by load balancer. */
  readonly failedBefore: Map<string, number>
}

/** Takes this host's services out of rotation before they are stopped. */
export class LeavingServices implements Drainer {
  /** Maps each service's name to the reason why it cannot stop yet. */
  readonly alerts = new Map<string, DrainAlert>()
  readonly progressByService = new Map<string, ServiceDrainProgress>()
  readonly unattended: UnattendedBalancers
  readonly #deps: LeavingDeps

  constructor(deps: LeavingDeps) {
    this.#deps = deps
    this.unattended = new UnattendedBalancers(deps)
  }

  /**
   * Waits until the service may stop. Never rejects. It has to wait in two cases:
   * - An HAProxy runs without its agent, and so can't be told to use other servers.
   * - Its pool would have too few servers without it, and another server is expected to return. Only the
   *   load balancer whose name sorts first decides this, so that two servers can't get permission from
   *   different load balancers.
   */
  async waitForBudget(
    { name, instance, endpoint, spec, isSurplus }: ServiceStatus,
    signal: AbortSignal,
  ): Promise<void> {
    const { serf, peers, clock, isRollingBack } = this.#deps
    if (endpoint === undefined || instance === undefined) return
    if (spec.scale !== undefined && !isSurplus)
      await this.#waitForNewInstance({ name, instance }, signal)
    const { pool, port } = endpoint
    const request = { phase: 'budget', pool, port, ip: instance.ip ?? serf.local().ip } as const
    const heard = new Set<string>()
    let unanswered = 0
    for (let rounds = 1; !signal.aborted; rounds++) {
      const responses = isSurplus
        ? new Map<string, PoolResponse>()
        : await peers.askBalancers(POOL_CALL, request).catch(() => new Map<string, PoolResponse>())
      for (const balancer of responses.keys()) heard.add(balancer)
      const silent = await this.unattended.list(balancer => !isSurplus && !heard.has(balancer))
      if (silent.length > 0 && !isRollingBack(name)) {
        // A single lost packet is normal.
        if (rounds >= BUDGET_TRIES_MAX)
          this.#reportWait({ code: 'haproxy-waits', service: name, silent }, pool)
      } else {
        if (isSurplus) break
        const deciding = listAliveBalancers(serf)
          .sort()
          .filter(name => responses.has(name) || unanswered < BUDGET_TRIES_MAX)
          .find(name => responses.get(name)?.hasPool !== false)
        if (deciding === undefined) break
        const response = responses.get(deciding)
        if (response === undefined) unanswered++
        else if (response.awaits === undefined) break
        else {
          const member = response.awaits === serf.local().name ? 'its new instance' : response.awaits
          this.#reportWait({ code: 'budget-waits', service: name, member }, pool)
        }
      }
      await sleep(clock, BUDGET_POLL_MS, signal).catch(() => undefined)
    }
    this.alerts.delete(name)
  }

  #reportWait(alert: DrainAlert, pool: string): void {
    const { service } = alert
    if (isDeepStrictEqual(this.alerts.get(service), alert)) return
    this.alerts.set(service, alert)
    const what = toSentence(alert)
    this.#deps.log.info({ service }, what)
    const guard = alert.code === 'budget-waits' ? 'min_servers' : 'drain'
    this.#deps.eventLog.append({ kind: 'guard', guard, what, pool })
  }

  /**
   * Takes a service out of rotation in two steps. First, it announces that the service is draining, so
   * that it gets no new clients, and waits for the current clients. Then it withdraws the service, so
   * that returning clients with sticky sessions get another server, and waits for the last requests.
   * Resolves when the process may be stopped, and never rejects.
   */
  async drain(service: ServiceStatus, signal: AbortSignal): Promise<void> {
    const { tags, serf, log, clock } = this.#deps
    const { name, instance, endpoint, spec, replaceCause } = service
    if (endpoint === undefined || instance === undefined) return
    const address = { ip: instance.ip ?? serf.local().ip, port: endpoint.port }
    const place = { ...address, pool: endpoint.pool }
    const progress: ServiceDrainProgress = { unfinished: 0, cutTransfers: 0, failedBefore: new Map() }
    this.progressByService.set(name, progress)
    const untilMs =
      clock.nowMs() + (isFailureCause(replaceCause) ? replaceCause.drainMs : spec.stop.drain)
    let leavingTraefik: Promise<void> | undefined
    try {
      // If this is its pool's last server, `#drainIfLastServer` puts it back in rotation while long
      // requests are open. Skip that for a server that is broken or was already draining.
      const wasInRotation = !tags.isDraining(service) && !isFailureCause(replaceCause)
      tags.drain(name, instance.id)
      const last = wasInRotation
        ? await this.#drainIfLastServer(service, place, untilMs, progress, signal)
        : undefined
      const isCut = last !== undefined && last.open > 0
      const drainMs = isCut
        ? 0
        : Math.min(untilMs - clock.nowMs(), last?.gracePeriodMs ?? Number.POSITIVE_INFINITY)
      const request = { ...address, phase: 'drain' } as const
      // A stop that isn't urgent has a grace period, during which the drain may take longer. Don't use
      // it for a pool's last server, because new requests are held for as long as that server drains.
      if (service.gracePeriod !== undefined && last === undefined)
        await this.#waitThroughGracePeriod(service, request, drainMs, service.gracePeriod, signal)
      else {
        const open = await this.#waitUntilUnused(
          { ...service, isUnasked: false },
          request,
          drainMs,
          signal,
        )
        if (open !== 0 && last === undefined)
          await this.#waitForTransfers(service, address, untilMs, progress, signal)
      }
      tags.withdraw(name, instance.id)
      leavingTraefik = this.#leaveTraefik(service, address, untilMs, signal)
      if (signal.aborted || listAliveBalancers(serf).length === 0) return
      const outMs = isCut || isFailureCause(replaceCause) ? LAST_OUT_MS : OUT_MS
      const open = await this.#waitUntilUnused(service, { ...address, phase: 'out' }, outMs, signal)
      progress.unfinished = open ?? last?.open ?? 0
      // This fails if gossip has stopped in the meantime, in which case the instance is killed after
      // `stop.timeout`.
      if (isCut) this.#closeRequests(place, instance.id).catch(() => undefined)
    } catch (failure) {
      const fields = { service: name, reason: messageOf(failure) }
      log.warn(fields, 'cannot check whether the load balancers still use the service')
    } finally {
      this.alerts.delete(name)
      progress.waitsFor = undefined
      await leavingTraefik
    }
  }

  /**
   * Waits until Traefik has stopped using the service. Then waits for `stop.delay` so that open
   * requests can finish, because Traefik doesn't report them. Never rejects.
   */
  async #leaveTraefik(
    { name, spec }: ServiceStatus,
    address: Address,
    untilMs: number,
    signal: AbortSignal,
  ): Promise<void> {
    const { serf, clock, log } = this.#deps
    if (signal.aborted || listTraefikAgents(serf).length === 0) return
    const slow = clock.after(TRAEFIK_LOG_AFTER_MS, () =>
      log.info(
        { service: name },
        'waiting until Traefik has fetched a server list without this service',
      ),
    )
    const agents = await waitForTraefik(address, untilMs, this.#deps, signal)
    slow.cancel()
    if (agents.length > 0)
      log.warn(
        { service: name, agents },
        'stopping the service even though Traefik may still be using it',
      )
    await sleep(clock, resolveStopDelayMs(spec), signal).catch(() => undefined)
  }

  /**
   * Waits until the new instance that replaces this replica is in rotation. A load balancer probes a
   * new server before using it, and the old instance is still needed until then.
   */
  async #waitForNewInstance(
    { name, instance }: Pick<ServiceStatus, 'name' | 'instance'>,
    signal: AbortSignal,
  ): Promise<void> {
    const { serf, peers, clock, supervisor } = this.#deps
    const untilMs = clock.nowMs() + SUCCESSOR_MS
    for (let pauses = 0; !signal.aborted && clock.nowMs() < untilMs; pauses++) {
      const pauseMs = backoffMs({ minMs: SUCCESSOR_POLL_MS, maxMs: BUDGET_POLL_MS }, pauses)
      const next = supervisor
        .services()
        .find(
          status => status.name === name && !status.difference && status.instance?.id !== instance?.id,
        )
      if (
        next?.endpoint === undefined ||
        next.state !== 'ready' ||
        listAliveBalancers(serf).length === 0
      )
        return
      await sleep(clock, pauseMs, signal).catch(() => undefined)
      const { pool, port } = next.endpoint
      const request = { phase: 'in', pool, port, ip: next.instance?.ip ?? serf.local().ip } as const
      const responses = await peers
        .askBalancers(POOL_CALL, request)
        .catch(() => new Map<string, PoolResponse>())
      const isKnown = ({ hasPool, isInTraffic, isDrained }: PoolResponse) =>
        !hasPool || isInTraffic || isDrained
      if (responses.size >= listAliveBalancers(serf).length && [...responses.values()].every(isKnown))
        return
    }
  }

  /**
   * Runs `drainLastServer` if the service is the last server in its pool.
   * @returns The server's remaining requests, or undefined if the pool has another server.
   */
  async #drainIfLastServer(
    service: ServiceStatus,
    place: Omit<PoolRequest, 'phase'>,
    drainEndMs: number,
    progress: ServiceDrainProgress,
    signal: AbortSignal,
  ): Promise<LastServerUse | undefined> {
    const { name, instance } = service
    const { serf, peers, clock, log, tags, drainsEndAtMs } = this.#deps
    if (listAliveBalancers(serf).length === 0) return undefined
    const untilMs = Math.min(drainEndMs, drainsEndAtMs() ?? drainEndMs)
    let lastUse: LastServerUse | undefined
    let isDraining = true
    let nextLogMs = clock.nowMs() + LOG_AFTER_MS
    const ask = async () => {
      const responses = await peers.askBalancers(POOL_CALL, { ...place, phase: 'last' })
      for (const [balancer, { failed = 0 }] of responses)
        if (!progress.failedBefore.has(balancer)) progress.failedBefore.set(balancer, failed)
      const uses = [...responses].flatMap(([balancer, { last }]) => (last ? { ...last, balancer } : []))
      if (uses.length === 0 && responses.size > 0) return undefined
      if (uses.length === 0) return lastUse // the responses were lost
      const gracePeriodMs = Math.min(...uses.map(use => use.gracePeriodMs))
      lastUse = { gracePeriodMs, open: sumOf(uses, 'open'), long: sumOf(uses, 'long') }
      const remainingMs = Math.max(0, untilMs - clock.nowMs())
      progress.waitsFor = {
        open: isDraining ? lastUse.open : lastUse.long,
        remainingMs,
        isLast: !isDraining,
      }
      if (lastUse.open > 0 && clock.nowMs() >= nextLogMs) {
        nextLogMs = clock.nowMs() + LOG_INTERVAL_MS
        const usedBy = uses
          .filter(({ open }) => open > 0)
          .map(({ balancer, open }) => [balancer, { sessions: open }] as const)
        this.#logProgress(name, { usedBy: new Map(usedBy) }, remainingMs)
      }
      return lastUse
    }
    const setDraining = (wanted: boolean) => {
      isDraining = wanted
      if (wanted) return tags.drain(name, instance?.id ?? '')
      tags.undrain(name, instance?.id ?? '')
      log.info(
        { service: name },
        'this is the last server in its pool, so it keeps accepting new requests while long-running ones finish',
      )
    }
    const deps = { clock, ask, setDraining }
    const use = await drainLastServer(await ask(), untilMs, deps, signal)
    if (use === undefined || use.open === 0 || this.#deps.isRollingBack(name)) return use
    // After the wait for transfers, the last server has to be drained again, which takes up to
    // `gracePeriodMs`. End the wait that much earlier, so that this drain also fits within the
    // supervisor's time limit.
    const endMs = drainEndMs - use.gracePeriodMs
    await this.#waitForTransfers(service, place, endMs, progress, signal, () => setDraining(false))
    if (isDraining) return use
    setDraining(true)
    return await drainLastServer(await ask(), clock.nowMs() + use.gracePeriodMs, deps, signal)
  }

  /**
   * Asks the load balancers how many uploads and downloads are still in progress on a server. Never
   * rejects.
   * @returns The total, and `isComplete`, which is true if every load balancer responded.
   */
  async countTransfers({ ip, port }: Address): Promise<{ transfers: number; isComplete: boolean }> {
    const { peers, serf } = this.#deps
    const responses = await peers.askBalancers(TRANSFERS_CALL, { ip, port }).catch(() => new Map())
    const isComplete = listAliveBalancers(serf).every(balancer => responses.has(balancer))
    return { transfers: sumOf([...responses.values()], 'transfers'), isComplete }
  }

  /**
   * Extends a drain while uploads or downloads are in progress, for up to `stop.transfers`.
   * @param drainEndMs The clock time at which `stop.drain` ends.
   * @param beforeWait Called once before waiting, and only if there is a transfer to wait for.
   */
  async #waitForTransfers(
    { name, spec, transferPeriod }: ServiceStatus,
    address: Address,
    drainEndMs: number,
    progress: ServiceDrainProgress,
    stop: AbortSignal,
    beforeWait?: () => void,
  ): Promise<void> {
    if (transferPeriod === undefined) return
    const { clock, log, eventLog } = this.#deps
    const signal = AbortSignal.any([stop, transferPeriod])
    const untilMs = drainEndMs - spec.stop.drain + resolveTransferTimeoutMs(spec)
    let open = 0
    let unanswered = 0
    while (!signal.aborted) {
      const { transfers, isComplete } = await this.countTransfers(address)
      unanswered = isComplete ? 0 : unanswered + 1
      const wasWaiting = open > 0
      if (transfers > 0 || isComplete || unanswered >= TRANSFERS_TRIES_MAX) open = transfers
      const remainingMs = untilMs - clock.nowMs()
      if (open === 0 || remainingMs <= 0) break
      if (!wasWaiting) {
        beforeWait?.()
        const limit = `at most ${formatAge(remainingMs)} (stop.transfers)`
        log.info({ service: name }, `waiting ${limit} for ${describeTransfers(open)}`)
      }
      progress.waitsFor = { open, remainingMs, isLast: beforeWait !== undefined, areTransfers: true }
      await sleep(clock, Math.min(TRANSFERS_POLL_MS, remainingMs), signal).catch(() => undefined)
    }
    progress.cutTransfers = open
    if (open === 0) return
    const why = signal.aborted
      ? 'because it has to stop now'
      : 'because the stop.transfers timeout expired'
    const what = `stopping ${name} interrupts ${describeTransfers(open)}, ${why}`
    log.warn({ service: name }, what)
    eventLog.append({ kind: 'guard', guard: 'drain', what })
  }

  /**
   * Makes the load balancers close the service's open requests, because many applications don't exit
   * while a connection is open, and the next instance needs their port.
   */
  async #closeRequests(place: Omit<PoolRequest, 'phase'>, instanceId: string): Promise<void> {
    const { serf, peers, clock, supervisor } = this.#deps
    for (let tries = 0; tries < CLOSE_TRIES_MAX; tries++) {
      await sleep(clock, CLOSE_AFTER_MS)
      if (!supervisor.services().some(({ instance }) => instance?.id === instanceId)) return
      const responses = await peers.askBalancers(POOL_CALL, { ...place, phase: 'close' })
      if (listAliveBalancers(serf).every(name => responses.has(name))) return
    }
  }

  /**
   * Waits until no load balancer uses the service. Gives up once `drainMs` has passed and the
   * `gracePeriod` signal has also aborted.
   *
   * If a new instance replaces this one, WebSockets and sticky clients are only waited for until
   * `drainMs` has passed. Otherwise they would keep the old instance in memory for an hour.
   */
  async #waitThroughGracePeriod(
    service: ServiceStatus,
    request: ServiceDrainRequest,
    drainMs: number,
    gracePeriod: AbortSignal,
    signal: AbortSignal,
  ): Promise<void> {
    const over = new AbortController()
    const withTunnels = service.replaceCause !== undefined
    let isLate = false
    const endWithoutRequests = ({ usedBy, silent }: ServiceUse) => {
      const hasRequests = [...usedBy.values()].some(({ sessions, tunnels = 0 }) => sessions > tunnels)
      if (withTunnels && isLate && !hasRequests && silent.length === 0) over.abort()
    }
    const timer = this.#deps.clock.after(drainMs, () => {
      isLate = true
      if (gracePeriod.aborted) over.abort()
      else gracePeriod.addEventListener('abort', () => over.abort(), { once: true })
    })
    const waitMs = computeGracefulStopSettings(service.spec, service.isUnasked === true).drain
    await this.#waitUntilUnused(
      service,
      { ...request, withTunnels },
      waitMs,
      AbortSignal.any([signal, over.signal]),
      endWithoutRequests,
    ).finally(() => timer.cancel())
  }

  /**
   * Waits until no load balancer uses the service, and logs the progress. The time limit is `waitMs`,
   * except that `stop.silent: wait` keeps waiting for a load balancer that doesn't respond.
   * @returns The number of requests that are still open. Undefined if that is unknown, because some
   *   load balancers don't respond and none of the others is using the service.
   */
  async #waitUntilUnused(
    { name, spec, isUnasked, gracePeriod }: ServiceStatus,
    request: ServiceDrainRequest,
    waitMs: number,
    signal: AbortSignal,
    afterQuery?: (use: ServiceUse) => void,
  ): Promise<number | undefined> {
    const { serf, peers, clock, drainsEndAtMs } = this.#deps
    const { phase } = request
    let misses = 0
    const queryBalancers = async () => {
      // Lengthen the timeout after each missed response. Late responses are dropped, so a fixed timeout
      // would never let a busy or distant load balancer respond.
      const timeoutMs = backoffMs({ minMs: QUERY_MS, maxMs: RESPONSE_MS }, misses)
      const responses = await peers.askBalancers({ ...SERVICE_CALL, timeoutMs }, request)
      const alive = listAliveBalancers(serf)
      if (alive.some(balancer => !responses.has(balancer))) misses++
      const unattended = phase === 'drain' ? await this.unattended.list() : []
      return { responses, balancers: [...new Set([...alive, ...unattended])] }
    }
    const untilMs = clock.nowMs() + waitMs
    // After the `drain` phase, the `out` phase can delay the stop by up to `OUT_MS` more.
    const latestStopMs = phase === 'drain' ? untilMs + OUT_MS : untilMs
    let nextLogMs = clock.nowMs() + LOG_AFTER_MS
    const keepsSessions = () =>
      phase === 'drain' && isUnasked === true && gracePeriod?.aborted === false
    const query = withStickySessions(queryBalancers, clock, keepsSessions)
    const use = await waitUntilUnused(query, phase, clock, signal, {
      untilMs,
      ifSilent: spec.stop.silent,
      afterQuery: progress => {
        afterQuery?.(progress)
        this.#updateSilentBalancersAlert(name, progress.silent)
        const remainingMs = Math.min(latestStopMs, drainsEndAtMs() ?? latestStopMs) - clock.nowMs()
        const drainProgress = this.progressByService.get(name)
        if (drainProgress)
          drainProgress.waitsFor = { open: countOpenRequests(progress), remainingMs, isLast: false }
        if (clock.nowMs() < nextLogMs || progress.usedBy.size === 0 || remainingMs <= 0) return
        nextLogMs = clock.nowMs() + Math.max(LOG_INTERVAL_MS, (clock.nowMs() - (untilMs - waitMs)) / 2)
        this.#logProgress(name, progress, remainingMs)
      },
    })
    this.#logResult(name, phase, use)
    return use.silent.length > 0 && use.usedBy.size === 0 ? undefined : countOpenRequests(use)
  }

  #logProgress(service: string, use: OpenRequests, remainingMs: number): void {
    const { log, drainsEndAtMs } = this.#deps
    const isAgentStopping = drainsEndAtMs() !== undefined
    const hint = isAgentStopping ? '; to stop now, press Ctrl-C again or send a second SIGTERM' : ''
    const seconds = Math.ceil(remainingMs / 1_000)
    log.info({ service }, `waiting at most ${seconds}s for ${describeOpenRequests(use)}${hint}`)
  }

  #logResult(service: string, phase: ServiceDrainRequest['phase'], use: ServiceUse): void {
    const { log, eventLog } = this.#deps
    const { usedBy, silent, poolBelowMinimum } = use
    const balancers = [...usedBy.keys(), ...silent]
    if (balancers.length > 0) {
      const fields = { service, phase, use: describeOpenRequests(use), silent }
      log.warn(fields, 'stopping the service even though load balancers are still using it')
      const what = `${service} is stopping, but is still in use by ${balancers.join(', ')}`
      if (phase === 'drain') eventLog.append({ kind: 'guard', guard: 'drain', what })
    }
    if (phase === 'out' || poolBelowMinimum === undefined) return
    const sentence = toSentence(poolBelowMinimum)
    log.warn({ service, below: sentence }, 'stopping the service leaves a pool with too few servers')
    const what = `stopping ${service}: ${sentence}`
    eventLog.append({ kind: 'guard', guard: 'min_servers', what, pool: poolBelowMinimum.pool })
  }

  #updateSilentBalancersAlert(service: string, silent: readonly string[]): void {
    const known = this.alerts.get(service)
    if (silent.join() === (known?.code === 'stop-waits' ? known.silent.join() : '')) return
    if (silent.length === 0) return void this.alerts.delete(service)
    this.alerts.set(service, { code: 'stop-waits', service, silent })
    const { log, eventLog } = this.#deps
    log.warn(
      { service, silent },
      'some load balancers are not responding; the service keeps running until they respond',
    )
    const what = `${service} is waiting for a response from ${silent.join(', ')}`
    eventLog.append({ kind: 'guard', guard: 'drain', what })
  }
}

interface OpenRequests {
  readonly usedBy: ReadonlyMap<string, { readonly sessions: number }>
}

function countOpenRequests({ usedBy }: OpenRequests): number {
  return sumOf([...usedBy.values()], 'sessions')
}

/** Returns a description such as `3 open requests on lb-1, sticky clients on lb-2`. */
function describeOpenRequests({ usedBy }: OpenRequests): string {
  const texts = [...usedBy].map(([balancer, { sessions }]) => {
    const users = sessions > 0 ? formatCount(sessions, 'open request') : 'sticky clients'
    return `${users} on ${balancer}`
  })
  return texts.join(', ')
}
