/**
 * Defines a load balancer's status, and derives it from the decisions about servers and from HAProxy's
 * configuration. This file does no I/O.
 */
import { formatAddress } from '../../base/tools/index.ts'
import { resolveBackendPool } from './backends.ts'
import { type BalancerConfig, queuePath } from './config/config.ts'
import type { DriftReport } from './apply/drift.ts'
import type { RequestQueue } from './drivers/request-queue.ts'
import type { OldWorker } from './drivers/haproxy-process.ts'
import type { HaproxyControl } from './drivers/haproxy-control.ts'
import type { HaproxyProblem } from './config/errors.ts'
import { backendOf, serverLines } from './file/config-structure.ts'
import { findExpectedResponse, type MissingSetting, usesQueue } from './file/missing-settings.ts'
import {
  type Detection,
  type Liveness,
  NO_SITE_POOL,
  type Reason,
  type Server,
  type Source,
} from '../pool/index.ts'
import type { Reconciler } from './apply/reconciler.ts'

export interface ServerStatus {
  readonly name: string
  readonly ip: string
  readonly port: number
  readonly weight: number
  /** True if the server gets requests only while no other server is up. */
  readonly isBackup?: boolean | undefined
  readonly slot: string | undefined
  /**
   * The server's state. `entering` means that no probe has succeeded yet. `down` means that the server
   * should be in rotation but isn't.
   */
  readonly state: 'ready' | 'down' | 'entering' | 'drain' | 'maint'
  readonly reason: Reason
  /** How many times health checks have taken the server out of rotation since it was added. */
  readonly downs: number
  /**
   * The liveness of the server's member. `unclaimed` means that the server exists in HAProxy, but its
   * member is unknown.
   */
  readonly liveness: Liveness | 'unclaimed'
  readonly source?: Source | undefined
}

interface StaticServerStatus extends Pick<ServerStatus, 'name' | 'state'> {
  /** `ip:port`, or only the IP address if the server's line has no port. */
  readonly address: string
}

export interface BalancerStatus {
  readonly haproxy: {
    readonly version: string
    readonly workerPid: number | undefined
    readonly state: string
    /** True if HAProxy was already running when this agent started. */
    readonly adopted: boolean
    /** The HAProxy workers from before a reload that still have open connections. */
    readonly oldWorkers: readonly OldWorker[]
  }
  readonly pools: readonly {
    readonly name: string
    readonly servers: readonly ServerStatus[]
    /** The fixed servers in a user's template that don't belong to any member. */
    readonly staticServers: readonly StaticServerStatus[]
    /** True if all static servers of the pool are `disabled` in the template. */
    readonly isDisabled?: boolean | undefined
    /** The number of retries since this agent started or HAProxy last reloaded. */
    readonly retries: number
    /** The number of requests that are waiting for a server. */
    readonly waiting: number
    /**
     * How long a request may wait for a server (`hold.time`), in milliseconds. 0 means that requests
     * don't wait.
     */
    readonly holdMs: number
    /**
     * True while requests may wait longer than `holdMs`, because the pool's first server is starting.
     */
    readonly isStarting?: boolean
    /** The response that the pool's `tcp-check` expects. */
    readonly expects: string | undefined
  }[]
  readonly reloads: number
  readonly runtimeCommands: number
  /** The number of times an invalid endpoint was refused since the agent started. */
  readonly refused: number
  /** The current problem, if any, such as the reason why HAProxy isn't running. */
  readonly problem: HaproxyProblem | undefined
  /**
   * The settings that are missing from HAProxy's configuration. Without them, requests are lost when a
   * server crashes.
   */
  readonly missingSettings: readonly MissingSetting[]
  /** True if HAProxy's configuration has no `log stdout` line, so that the access log stays empty. */
  readonly lacksAccessLog: boolean
  /** The problems that outlier detection currently reports, such as a flapping server. */
  readonly detections: readonly Detection[]
  /** The changes that someone else made to HAProxy, oldest first. */
  readonly drifts: readonly DriftReport[]
}

/** The components of a load balancer from which the status is read. */
interface StatusSources {
  readonly control: Pick<HaproxyControl, 'loaded' | 'workerPid'>
  readonly reconciler: Pick<Reconciler, 'decisions' | 'layout' | 'observedServer'>
  readonly requestQueue: Pick<RequestQueue, 'countsByPool' | 'isStarting'>
}

type PoolDetails = Pick<BalancerStatus['pools'][number], 'holdMs' | 'expects'>

export function buildPoolStatuses(sources: StatusSources, onlyPool?: string): BalancerStatus['pools'] {
  const { control, reconciler, requestQueue } = sources
  const { decisions, layout } = reconciler
  const pools = Object.keys(layout.config.pools).filter(
    name => name !== NO_SITE_POOL && name === (onlyPool ?? name),
  )
  const serversByPool = Map.groupBy(decisions.table.all(), ({ wanted }) => wanted.pool)
  const waiting = requestQueue.countsByPool()
  return pools.map(name => ({
    name,
    servers: buildServerStatuses(serversByPool.get(name) ?? [], sources),
    staticServers: buildStaticServerStatuses(name, sources),
    isDisabled: layout.staticServers()?.areDisabled(name),
    retries: decisions.retries.get(name) ?? 0,
    waiting: waiting.get(name)?.now ?? 0,
    ...(requestQueue.isStarting(name) && { isStarting: true }),
    ...findPoolDetails(name, control, layout.config),
  }))
}

/**
 * Returns true if a server in HAProxy belongs to a member.
 * @param server The server's key, such as `web/app-1`.
 */
export function belongsToMember(
  server: string,
  { control, reconciler }: StatusSources,
  knownPool?: string,
): boolean {
  const { decisions, layout } = reconciler
  const live = reconciler.observedServer(server)
  if (live === undefined) return false
  const pool = knownPool ?? resolveBackendPool(backendOf(server), layout, control.loaded) ?? ''
  const [endpoint = formatAddress(live)] = decisions.findAnnouncedEndpoints(server) ?? []
  return decisions.table.get(pool, endpoint) !== undefined
}

function buildServerStatuses(
  servers: readonly Server[],
  { reconciler }: StatusSources,
): ServerStatus[] {
  const { decisions, layout } = reconciler
  return servers.map(server => {
    const { name, ip, port, weight, isBackup, source } = server.wanted
    const { targetState, reason: decided } = server.decision
    const isPlain = ['announced', 'alive', 'listed'].includes(decided.code)
    const reason: Reason =
      isPlain && decisions.backupKeys.has(server.key) ? { code: 'backup-line' } : decided
    const isDown = targetState === 'ready' && server.observed?.isUp !== true
    const problem = reason.code === 'unproven' ? decisions.findProbeProblem(server.key) : undefined
    const withProblem = problem === undefined ? reason : { ...reason, problem }
    return {
      name,
      ip,
      port,
      weight,
      isBackup: isBackup || decisions.backupKeys.has(server.key) || undefined,
      slot: layout.slotOf(server),
      state: isDown ? 'down' : targetState,
      reason: isDown ? { ...withProblem, also: determineDownReason(server) } : withProblem,
      downs: server.downs,
      liveness: server.liveness,
      source,
    }
  })
}

function determineDownReason({ observed }: Server) {
  if (observed === undefined) return { code: 'not-placed' } as const
  return { code: observed.admin === 'maint' ? 'maintenance' : 'checks-fail' } as const
}

function buildStaticServerStatuses(pool: string, sources: StatusSources): StaticServerStatus[] {
  const { control, reconciler } = sources
  return (reconciler.layout.staticServers()?.listForPool(pool) ?? []).flatMap(({ key, name }) => {
    const live = reconciler.observedServer(key)
    if (live === undefined || belongsToMember(key, sources, pool)) return []
    const { ip, port, admin, isUp } = live
    const line = serverLines(control.loaded).get(key)
    if (line === undefined && admin === 'maint') return [] // Skip the unused entries of a `server-template`.
    const hasPort = port > 0 && line?.ipWithoutPort === undefined
    const address = hasPort ? formatAddress(live) : ip
    return [{ name, address, state: admin === 'ready' && !isUp ? 'down' : admin }]
  })
}

/**
 * Caches each pool's `PoolDetails`, because computing it searches the whole configuration file and the
 * status is read several times a second. The values change only when HAProxy reloads.
 */
const poolDetailsCache = new WeakMap<
  BalancerConfig,
  { readonly workerPid: number | undefined; readonly pools: Map<string, PoolDetails> }
>()

function findPoolDetails(
  pool: string,
  { loaded, workerPid }: StatusSources['control'],
  config: BalancerConfig,
): PoolDetails {
  const cacheEntry = poolDetailsCache.get(config)
  const pools =
    cacheEntry && cacheEntry.workerPid === workerPid ? cacheEntry.pools : new Map<string, PoolDetails>()
  const cached = pools.get(pool)
  if (cached !== undefined) return cached
  const holdMs = usesQueue(loaded, queuePath(config, pool)) ? (config.pools[pool]?.hold.time ?? 0) : 0
  const details = { holdMs, expects: findExpectedResponse(loaded, pool) }
  poolDetailsCache.set(config, { workerPid, pools: pools.set(pool, details) })
  return details
}
