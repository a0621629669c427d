/** The pools of the report, their servers and their traffic. */
import { computed } from '@preact/signals'
import { SEVERITIES } from '../../base/tools/alert-type.ts'
import type { TrafficMetrics, ReportPool, ReportServer } from '../../cluster/api/index.ts'
import {
  charts,
  failures,
  isDown,
  matchesSearch,
  lastFailedMs,
  minute,
  past,
  place,
  readyIds,
  report,
  sample,
  search,
  traffic,
} from './state.ts'

/** The front page draws up to this many pools as a traffic map. */
const MAP_POOLS_MAX = 3
/**
 * A pool's metrics are averaged over this time, because the request rate of a quiet pool would
 * otherwise jump between 0 and 1.
 */
const MEAN_MS = 10_000

export const hasManyPools = computed(() => (report.value?.pools.length ?? 0) > MAP_POOLS_MAX)

const newSamples = computed(() => {
  const newest = traffic.value
  if (newest === undefined) return []
  return [
    ...minute.value.filter(({ atMs }) => atMs < newest.atMs && atMs > newest.atMs - MEAN_MS),
    newest,
  ]
})

let chosenPool: string | undefined

/**
 * The name of the pool whose charts and servers are shown. When an application is opened, its pool with
 * the worst problem is selected. That pool stays selected until another one has a worse problem.
 */
export const openPool = computed(() => {
  const { application, pool } = place.value
  const { applications, alerts = [] } = report.value ?? {}
  const pools = applications?.find(({ name }) => name === application)?.pools ?? []
  const troubleOf = (name: string) => {
    const own = alerts.filter(({ labels }) => labels.pools.includes(name))
    const severity = Math.max(0, ...own.map(alert => SEVERITIES.indexOf(alert.severity)))
    return 2 * severity + Math.sign(sample.value?.recent?.pools[name]?.failed ?? 0)
  }
  const candidates = [...pools.filter(name => name === chosenPool), ...pools]
  chosenPool = candidates.sort((a, b) => troubleOf(b) - troubleOf(a))[0]
  return pool ?? chosenPool
})

/**
 * Returns a pool's traffic, with the request and failure rates averaged over the last ten seconds.
 * Returns undefined if there are no samples for the pool.
 */
export function computePoolMetrics(name: string): TrafficMetrics | undefined {
  const all = newSamples.value.flatMap(({ pools }) => pools[name] ?? [])
  const newest = all.at(-1)
  const mean = (part: 'requests' | 'failed') =>
    all.reduce((sum, metrics) => sum + metrics[part], 0) / all.length
  return newest && { ...newest, requests: mean('requests'), failed: mean('failed') }
}

/**
 * The number of failed requests in the charts' time range. All views use this value so that they agree.
 * It is the highest of several counts, because those counts update at different times. The headline's
 * count for the last 5 minutes is one of them, because every time range includes those minutes.
 */
export const failedInRange = computed(() => {
  const { recent } = sample.value ?? {}
  const { failed = 0, requests = [] } = failures.value.response ?? {}
  return Math.max(
    charts.value.response?.series.failed ?? 0,
    failed,
    requests.reduce((sum, { count }) => sum + count, 0),
    (openPool.value ? recent?.pools[openPool.value] : recent?.total)?.failed ?? 0,
  )
})

/** Returns true if the server is in rotation and its most recent requests failed. */
export function isServerFailing(id: string): boolean {
  if ((traffic.value?.servers?.[id]?.failed ?? 0) > 0) return true
  return !past.value && readyIds.value.has(id) && lastFailedMs.value.has(id)
}

/**
 * Returns a summary such as `2 of 3 in rotation`. For a pool with `scale`, it returns
 * `8 in rotation, 3 out` instead. Such a pool's servers include replicas that are stopping or have been
 * replaced, so the total would not match the number of replicas.
 */
export function formatInRotationCount(pools: readonly ReportPool[]): string {
  const servers = pools.flatMap(pool => pool.servers)
  const ready = isDown.value ? 0 : servers.filter(({ state }) => state === 'ready').length
  const isScaled = report.value?.scale?.some(({ pool }) => pools.some(({ name }) => name === pool))
  if (servers.length === 0) return 'no server'
  return isScaled && ready < servers.length
    ? `${ready} in rotation, ${servers.length - ready} out`
    : `${ready} of ${servers.length} in rotation`
}

export function findPoolTitle(pool: string): string {
  return report.value?.pools.find(({ name }) => name === pool)?.title ?? pool
}

/**
 * Returns a server's name without the port, which the agent only appends while the host has several
 * servers in the pool.
 */
export function serverDisplayName({ container, name, member }: ReportServer): string {
  if (container !== undefined) return container.name
  return member !== undefined && name.startsWith(`${member}:`) ? member : name
}

/** Returns a name that tells the server apart from the others on its host. */
export function serverFullName({ container, name }: ReportServer): string {
  return container?.name ?? name
}

/**
 * Returns the pool's servers that match the search term. If the pool's title or one of its domains
 * matches, all of its servers are returned.
 */
export function listMatchingServers({ name, title, servers }: ReportPool): readonly ReportServer[] {
  const hosts =
    search.value === '' ? [] : (report.value?.routes.filter(({ pool }) => pool === name) ?? [])
  if (matchesSearch(title, ...hosts.map(({ host }) => host))) return servers
  return servers.filter(({ name, address, note, member, container: box }) =>
    matchesSearch(name, address, note, member, box?.name, box?.project, box?.service, box?.image),
  )
}
