/**
 * Collects what this agent knows about its services and, on a load balancer, about the servers in
 * HAProxy.
 */
import { createHash } from 'node:crypto'
import type { HostEnvironment, ProbeFacts } from '../responses.ts'
import { computePoolConcurrencies } from '../../../cluster/tags/index.ts'
import {
  formatAddress,
  findListeningPorts,
  messageOf,
  MusterError,
  probe,
  type ProbeTarget,
  readProcessStat,
} from '../../../base/tools/index.ts'
import type { PoolSettings, ServerStatistics, ServerStatus } from '../../../balancer/haproxy/index.ts'
import { checkReadiness, toProbeTarget, type ServiceStatus } from '../../../host/supervisor/index.ts'
import type { AgentFacts, PoolFacts, ServerFacts, ServiceFacts } from '../alerts/facts.ts'
import { RECENT_MS } from '../alerts/cases.ts'
import type { Series } from '../../../balancer/metrics/index.ts'
import { toSentence } from '../alerts/to-sentence.ts'
import { findMatchingContainersAndRoutes } from './site-search.ts'
import type { Sources } from './sources.ts'
import { matchesServer } from './search-term.ts'

const PROBES_MAX = 8
const VARIABLES_MAX = 500
const NO_REQUESTS = { requests: 0, failed: 0 }
const BODY_LENGTH_MAX = 200

/**
 * Collects the facts about this agent's services, servers and pools.
 * @param probeMs the timeout of each probe. Pass 0 to skip the probes.
 */
export async function collectLocalFacts(
  sources: Sources,
  probeMs: number,
  searchTerm?: string,
): Promise<AgentFacts> {
  const [services, servers] = await Promise.all([
    collectServiceFacts(sources, probeMs, searchTerm),
    collectServerFacts(sources, probeMs, searchTerm),
  ])
  return { services, servers, pools: collectPoolFacts(sources) }
}

/**
 * Returns a service's last failure, or undefined if the service has since been ready for longer than
 * `RECENT_MS`.
 */
export function findRecentFailure({ state, failure }: ServiceStatus, stateAgeMs: number) {
  return state === 'ready' && stateAgeMs > RECENT_MS ? undefined : failure
}

/**
 * Returns the reason why a ready instance is being replaced, or why it recently replaced the previous
 * instance. Returns undefined if neither applies.
 */
export function findReplacementReason(
  { state, replaceCause, replaced }: ServiceStatus,
  stateAgeMs: number,
) {
  if (state !== 'ready') return undefined
  if (replaceCause !== undefined) return { code: 'being-replaced', cause: replaceCause } as const
  if (replaced === undefined || stateAgeMs > RECENT_MS) return undefined
  return { code: 'service-replaced', cause: replaced } as const
}

function collectServiceFacts(
  sources: Sources,
  probeMs: number,
  searchTerm?: string,
): Promise<ServiceFacts[]> {
  const { name: node, ip } = sources.serf.local()
  const matches = ({ name, endpoint, owner, spec, state, failure }: ServiceStatus) => {
    if (name === searchTerm) return true
    // Leave out HAProxy and keepalived, because they have their own alerts. The exception is an HAProxy
    // that has recovered from a crash: its own alert has already cleared, so the crash would otherwise
    // go unreported.
    if (owner === 'balancer' && searchTerm === undefined)
      return state === 'ready' && failure !== undefined
    if (owner === 'balancer' || owner === 'vip') return false
    if (endpoint === undefined) return [undefined, node, spec.replicaOf].includes(searchTerm)
    return matchesServer(searchTerm, { name: node, ip, ...endpoint })
  }
  const collectFacts = async (service: ServiceStatus): Promise<ServiceFacts> => {
    const { pid, reason, endpoint, lastLines } = service
    const stateAgeMs = Math.max(0, sources.clock.wallMs() - service.since)
    const failure = findRecentFailure(service, stateAgeMs)
    const replacement = findReplacementReason(service, stateAgeMs)
    // Only look up the listening ports when they are needed, because the lookup reads all of /proc.
    const needsPorts = service.state === 'starting' || searchTerm !== undefined
    return {
      node,
      name: service.name,
      state: service.state,
      restarts: service.recentRestarts,
      pid,
      lines: failure?.lines ?? lastLines,
      lastLine: failure === undefined ? lastLines.findLast(line => line.trim() !== '') : undefined,
      failure:
        failure === undefined || failure.reason === reason ? undefined : toSentence(failure.reason),
      failureCode: failure?.reason.code,
      ranMs: failure?.ranMs && Math.round(failure.ranMs),
      errorLine: failure?.reason.line,
      loggedError: endpoint && service.state === 'ready' ? service.findLoggedError?.() : undefined,
      checksPage: toProbeTarget(service.spec)?.kind === 'http' || undefined,
      replacement: replacement && toSentence(replacement),
      tooLarge: service.tooLarge && toSentence({ code: 'service-too-large', ...service.tooLarge }),
      pool: endpoint?.pool,
      port: endpoint?.port,
      reason: reason && toSentence(reason),
      stateAgeMs,
      // State `T`: stopped by a signal. State `t`: stopped by a debugger.
      isFrozen: pid !== undefined && /t/i.test(readProcessStat(pid)?.state ?? ''),
      listens: pid === undefined || !needsPorts ? undefined : findListeningPorts(pid),
      probe:
        pid === undefined
          ? undefined
          : await probeServer(sources, toProbeTarget(service.spec), probeMs, checkReadiness),
    }
  }
  return Promise.all(sources.services().filter(matches).map(collectFacts))
}

async function collectServerFacts(
  sources: Sources,
  probeMs: number,
  searchTerm?: string,
): Promise<ServerFacts[]> {
  const { balancer, serf, clock } = sources
  if (balancer === undefined) return []
  const { pools, drifts } = balancer.status()
  const node = serf.local().name
  const statistics = await readStatistics(sources)
  const rows = {
    byPath: new Map(statistics.map(row => [`${row.backend}/${row.server}`, row])),
    byName: Map.groupBy(statistics, row => row.server),
    byAddress: Map.groupBy(statistics, row => row.address),
  }
  const sites =
    searchTerm === undefined ? undefined : findMatchingContainersAndRoutes(sources, searchTerm)
  const belongsToSite = (server: PoolServer) =>
    sites?.routes.some(({ pool }) => pool === server.pool) ||
    sites?.containers.some(
      ({ pool, address }) => pool === server.pool && address === formatAddress(server),
    )
  const servers = pools
    .flatMap(pool => pool.servers.map(server => ({ pool: pool.name, ...server })))
    .filter(server => matchesServer(searchTerm, server) || belongsToSite(server))
  // If there are too many servers to probe them all, probe only the servers that are out of rotation.
  const candidates =
    servers.length <= PROBES_MAX ? servers : servers.filter(({ state }) => state !== 'ready')
  const probed = new Set(candidates.slice(0, PROBES_MAX))
  const collectFacts = async (server: PoolServer): Promise<ServerFacts> => {
    const { pool, name, reason, weight } = server
    const series = balancer.metrics.serverSeries(pool, formatAddress(server))
    const drift = drifts.findLast(drift => drift.server === `${pool}/${name}`)
    const target = probed.has(server)
      ? buildProbeTarget(balancer.settings().pools[pool], server)
      : undefined
    return {
      // Keep this field before the spread, because V8 creates a separate hidden class for each object
      // that starts with a spread.
      balancer: node,
      ...server,
      address: formatAddress(server),
      reason: toSentence(reason),
      why: reason.code,
      haproxyWeight: weight, // overwritten by the next line if HAProxy has the server
      ...findServerStatistics(rows, server, series),
      recent: series?.recentRequests(clock.nowMs()) ?? NO_REQUESTS,
      drift: drift && { outcome: toSentence(drift), agoMs: clock.nowMs() - drift.atMs },
      probe: target && (await probeServer(sources, target, probeMs)),
    }
  }
  return Promise.all(servers.map(collectFacts))
}

function collectPoolFacts({ balancer, serf }: Sources): PoolFacts[] {
  if (balancer === undefined) return []
  const settings = balancer.settings().pools
  const concurrencies = computePoolConcurrencies(serf.members())
  const backups = new Set(balancer.metrics.backupServers().map(({ pool, name }) => `${pool}/${name}`))
  const withoutBackups = <T extends { readonly name: string }>(pool: string, servers: readonly T[]) =>
    servers.filter(({ name }) => !backups.has(`${pool}/${name}`))
  return balancer
    .status()
    .pools.map(({ name, servers, staticServers, holdMs, isStarting, expects, isDisabled }) => ({
      balancer: serf.local().name,
      name,
      ready: [...servers, ...withoutBackups(name, staticServers)].filter(
        ({ state }) => state === 'ready',
      ).length,
      servers: servers.length + withoutBackups(name, staticServers).length,
      minServers: settings[name]?.min_servers ?? 1,
      holdMs: holdMs === 0 || isStarting === true ? undefined : holdMs,
      backup: balancer.metrics.backupServers().find(({ pool, isUp }) => pool === name && isUp)?.name,
      expects,
      hasLimit: concurrencies.has(name) || Boolean(settings[name]?.max_connections),
      isDisabled: (isDisabled && servers.length === 0) || undefined,
    }))
}

async function readStatistics({
  balancer,
  log,
  raised,
}: Sources): Promise<readonly ServerStatistics[]> {
  if (raised().some(({ code }) => code === 'haproxy-down')) return [] // the query would just time out
  try {
    return (await balancer?.serverStatistics()) ?? []
  } catch (failure) {
    if (!(failure instanceof MusterError)) throw failure
    log.debug({ reason: messageOf(failure) }, 'cannot read server statistics from HAProxy')
    return []
  }
}

type PoolServer = ServerStatus & { readonly pool: string }

interface StatisticsRows {
  /** Keyed by `backend/server`. */
  readonly byPath: ReadonlyMap<string, ServerStatistics>
  readonly byName: ReadonlyMap<string, readonly ServerStatistics[]>
  readonly byAddress: ReadonlyMap<string | undefined, readonly ServerStatistics[]>
}

/**
 * Prefers the backend that is named after the pool. A user's template may give the backend another name,
 * in which case this returns the first row that matches.
 */
function findMainRow({ byPath, byName, byAddress }: StatisticsRows, server: PoolServer) {
  const address = formatAddress(server)
  const own = byPath.get(`${server.pool}/${server.slot ?? server.name}`)
  if (own?.address === address) return own
  // A free slot in HAProxy keeps its last address, so the slot's name must match too.
  const rows =
    server.slot === undefined
      ? [...(byAddress.get(address) ?? []), ...(byName.get(server.name) ?? [])]
      : (byAddress.get(address) ?? []).filter(row => row.server === server.slot)
  return rows.find(row => row.backend === server.pool) ?? rows[0]
}

function findServerStatistics(
  rows: StatisticsRows,
  server: PoolServer,
  series: Series | undefined,
): Partial<ServerFacts> {
  const mainRow = findMainRow(rows, server)
  if (mainRow === undefined) return {}
  const { status, weight, check, statusAgeMs, traffic } = mainRow
  // Each pool has a second backend with the same servers, for requests that are unsafe to retry. Add
  // its traffic too.
  const unsafe = rows.byPath.get(`${mainRow.backend}.unsafe/${mainRow.server}`)
  const total = unsafe === undefined ? traffic : addTraffic(traffic, unsafe.traffic)
  // Take these counts from the agent's metrics, because HAProxy's counters include errors from earlier
  // releases and are reset by a reload.
  const { requests = 0, errors = 0, connectErrors = 0, broken = 0 } = series?.totals ?? {}
  const counts = { requests, errors5xx: errors, connectErrors, responseErrors: broken }
  return { status, haproxyWeight: weight, check, statusAgeMs, traffic: { ...total, ...counts } }
}

type Traffic = ServerStatistics['traffic']

function addTraffic(a: Traffic, b: Traffic): Traffic {
  const quietTimes = [a.quietMs, b.quietMs].filter(ms => ms !== undefined)
  return {
    ...a,
    sessions: a.sessions + b.sessions,
    queued: a.queued + b.queued,
    perSecond: a.perSecond + b.perSecond,
    retries: a.retries + b.retries,
    redispatches: a.redispatches + b.redispatches,
    quietMs: quietTimes.length === 0 ? undefined : Math.min(...quietTimes),
    responseMs: Math.max(a.responseMs, b.responseMs),
    totalMs: Math.max(a.totalMs, b.totalMs),
  }
}

/**
 * The target of a probe. `acceptsAnyStatus` is true if the pool's health check has an `expect` rule.
 * Only HAProxy can evaluate that rule, so the probe then ignores the HTTP status.
 */
type Target = ProbeTarget & { readonly acceptsAnyStatus?: boolean }

/**
 * Builds the target for a probe that imitates HAProxy's health check. Returns undefined if the pool is
 * unknown, or if it uses TLS or the PROXY protocol.
 */
function buildProbeTarget(pool: PoolSettings | undefined, server: ServerStatus): Target | undefined {
  if (pool === undefined || pool.server_tls !== null || pool.send_proxy !== null) return undefined
  const { http, host, expect, port } = pool.check
  const address = { ip: server.ip, port: port ?? server.port }
  if (http === null) return { kind: 'tcp', ...address }
  const hostField = host === null ? {} : { host }
  return { kind: 'http', ...address, path: http, ...hostField, acceptsAnyStatus: expect !== null }
}

async function probeServer(
  { clock }: Sources,
  target: Target | undefined,
  timeoutMs: number,
  check = probe,
): Promise<ProbeFacts | undefined> {
  if (target === undefined || timeoutMs === 0) return undefined
  const startedMs = clock.nowMs()
  const { failure, problem, code, body } = await check(target, {
    timeoutMs,
    clock,
    bodyCharsMax: BODY_LENGTH_MAX,
  })
  const hasPassed = failure === undefined || (failure === 'status' && target.acceptsAnyStatus === true)
  return {
    request: target.kind === 'tcp' ? `connecting to ${target.ip}:${target.port}` : `GET ${target.path}`,
    ...(code !== undefined && { code }),
    ...(body !== undefined && { body }),
    tookMs: Math.round(clock.nowMs() - startedMs),
    ...(hasPassed ? {} : { failure, problem }),
  }
}

/**
 * Returns the environment variables of each ready service, with hashed values. Only one replica of each
 * service is included.
 */
export function listHashedEnvironments({ services, serf }: Sources): HostEnvironment[] {
  const { name: node, ip } = serf.local()
  const ready = services().filter(
    ({ owner, state }) => state === 'ready' && owner !== 'balancer' && owner !== 'vip',
  )
  const specs = new Map(ready.map(({ name, spec }) => [spec.replicaOf ?? name, spec]))
  return [...specs].map(([service, spec]) => {
    const fromFiles = (spec.envFiles ?? []).flatMap(({ variables }) => Object.entries(variables))
    const all = [...new Map([...fromFiles, ...Object.entries(spec.env)])].slice(0, VARIABLES_MAX)
    return {
      service,
      variables: all.map(([name, value]) => ({
        name,
        digest: hashVariableValue(String(value), [node, ip]),
      })),
    }
  })
}

/**
 * Hashes the value of an environment variable, so that hosts can compare it. Returns two short hashes
 * separated by a space:
 * - A hash of the value with `hostIdentifiers` removed. It matches across hosts if each host's value
 *   refers to that host itself.
 * - A hash of the unchanged value. It matches if all hosts refer to the same host, such as their
 *   database host.
 * @param hostIdentifiers this host's name and IP address
 */
function hashVariableValue(value: string, hostIdentifiers: readonly string[]): string {
  const words = hostIdentifiers.map(word => word.replaceAll(/\W/g, '\\$&')).join('|')
  const withoutIdentifiers = value.replaceAll(
    new RegExp(`(?<![a-z\\d])(?:${words})(?![a-z\\d])`, 'gi'),
    '',
  )
  return [withoutIdentifiers, value]
    .map(text => createHash('sha256').update(text).digest('hex').slice(0, 4))
    .join(' ')
}
