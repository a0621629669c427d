/** The pools of the report, their servers and their traffic. */
import { computed } from '@preact/signals'
import { SEVERITIES } from '../../base/tools/alert-type.ts'
import type { TrafficMetrics, ReportPool, ReportServer } from '../../cluster/api/index.ts'
import { isDown, isFound, minute, place, report, sample, search, traffic } from './state.ts'

/** The front page draws up to this many pools as a traffic map. */
const MAP_POOLS_MAX = 3
/** A pool's metrics are averaged over this time. Otherwise a quiet pool's rate would jump between 0 and 1. */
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

/** The name of the pool whose charts and servers are shown. An application opens on its trouble, and stays until there is worse. */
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

/** Returns the traffic of a pool in the last ten seconds. Undefined if it was not measured. */
export function metricsOfPool(name: string): TrafficMetrics | undefined {
  const all = newSamples.value.flatMap(({ pools }) => pools[name] ?? [])
  const newest = all.at(-1)
  const mean = (part: 'requests' | 'failed') =>
    all.reduce((sum, metrics) => sum + metrics[part], 0) / all.length
  return newest && { ...newest, requests: mean('requests'), failed: mean('failed') }
}

/** Returns a text such as `2 of 3 in traffic`. */
export function inTrafficText(servers: readonly ReportServer[]): string {
  const ready = isDown.value ? [] : servers.filter(({ state }) => state === 'ready')
  return servers.length === 0 ? 'no server' : `${ready.length} of ${servers.length} in traffic`
}

export function titleOf(pool: string): string {
  return report.value?.pools.find(({ name }) => name === pool)?.title ?? pool
}

export function nameOf({ container, name }: ReportServer): string {
  return container?.name ?? name
}

/** Returns the servers that fit the search. */
export function foundIn({ name, title, servers }: ReportPool): readonly ReportServer[] {
  const hosts =
    search.value === '' ? [] : (report.value?.routes.filter(({ pool }) => pool === name) ?? [])
  if (isFound(title, ...hosts.map(({ host }) => host))) return servers
  return servers.filter(({ name, address, note, member, container: box }) =>
    isFound(name, address, note, member, box?.name, box?.project, box?.service, box?.image),
  )
}
