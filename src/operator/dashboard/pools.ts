/** The pools as people see them: each with a name, a state, and a place in the list. */
import { computed } from '@preact/signals'
import type {
  TrafficMetrics,
  ReportPool,
  ReportServer,
  TrafficSample,
} from '../../cluster/api/index.ts'
import {
  isDown,
  isFound,
  isLive,
  minute,
  mutes,
  past,
  place,
  report,
  search,
  shownMinuteMs,
  traffic,
} from './state.ts'
import { amount } from './words.ts'

/**
 * The health levels of a pool, the worst first. Each level is also a class in page.css. `idle` means
 * that the pool has no server and needs none.
 */
const LEVELS = ['hurt', 'look', 'muted', 'well', 'idle'] as const

export interface PoolHealth {
  readonly pool: ReportPool
  readonly level: (typeof LEVELS)[number]
  /** For example `2 of 3 in traffic`, or `all requests fail`. */
  readonly state: string
  /** False if requests fail or wait, or no server would take them. */
  readonly isServing: boolean
}

/** The overview draws up to this many pools as a traffic map. With more pools, it shows a list. */
const MAP_POOLS_MAX = 3
/**
 * The list expands at most this many pools in trouble. The others get one row each, before the healthy
 * pools.
 */
const OPEN_MAX = 4
/** A pool's metrics are averaged over this time. Otherwise a quiet pool's rate would jump between 0 and 1. */
const MEAN_MS = 10_000
/**
 * Failed requests can make a pool red only if their share is at least this large. The agent uses the
 * same threshold for the status `outage`, so a pool with fewer failures has not caused that status.
 */
const HURT_SHARE = 0.05

export const hasManyPools = computed(() => (report.value?.pools.length ?? 0) > MAP_POOLS_MAX)

const samples = computed((): readonly TrafficSample[] => {
  const newest = traffic.value
  if (newest === undefined) return []
  return past.value ? [newest] : [...minute.value.filter(({ atMs }) => atMs < newest.atMs), newest]
})
const newSamples = computed(() =>
  samples.value.filter(({ atMs }) => atMs > (traffic.value?.atMs ?? 0) - MEAN_MS),
)

/**
 * True if faults can be muted now. Mutes are ignored during an outage, and while requests fail or wait.
 */
export const mayMute = computed(
  () =>
    isLive.value &&
    report.value?.status === 'degraded' &&
    newSamples.value.every(({ total }) => !isBad(total)),
)

/**
 * True if the fault with this title is muted. When one more server gets the same fault, the title
 * changes, so the mute no longer applies.
 */
export function isMuted(title: string): boolean {
  return mayMute.value && (mutes.value[title] ?? 0) > shownMinuteMs.value
}

/**
 * The `note` texts of muted faults, such as `keeps crashing`. A fault can affect several servers, but it
 * has the id of only the first one. The other servers are found by their `note`, which is the same.
 */
const mutedNotes = computed(() => {
  if (report.value === undefined) return []
  const { alerts, pools } = report.value
  const ids = alerts.filter(({ summary }) => isMuted(summary)).map(({ labels }) => labels.server)
  return pools.flatMap(({ servers }) =>
    servers.filter(({ id }) => ids.includes(id)).map(({ note }) => note),
  )
})

/**
 * All pools, in display order. If there are many, pools in trouble come first, and the rest is sorted by
 * name. So no row moves while all is well.
 */
export const allPools = computed((): readonly PoolHealth[] => {
  const all = report.value?.pools.map(healthOf) ?? []
  const rank = ({ level }: PoolHealth) => Math.min(LEVELS.indexOf(level), LEVELS.indexOf('well'))
  const byName = (a: PoolHealth, b: PoolHealth) =>
    hasManyPools.value ? a.pool.title.localeCompare(b.pool.title, 'en', { numeric: true }) : 0
  return all.sort((a, b) => (hasManyPools.value ? rank(a) - rank(b) : 0) || byName(a, b))
})
export const openPool = computed(() =>
  allPools.value.find(({ pool }) => pool.name === place.value.pool),
)
/** The pools that fit the search. */
export const foundPools = computed(() =>
  allPools.value.filter(({ pool }) => isFound(pool.title) || foundIn(pool).length > 0),
)
/** The pools in trouble that the list shows expanded. */
export const troubledPools = computed(() =>
  allPools.value.filter(({ level }) => level === 'hurt' || level === 'look').slice(0, OPEN_MAX),
)

/** Returns the traffic of a pool in the last ten seconds. Undefined if it was not measured. */
export function metricsOfPool(name: string): TrafficMetrics | undefined {
  const all = newSamples.value.flatMap(({ pools }) => pools[name] ?? [])
  const newest = all.at(-1)
  const mean = (part: 'requests' | 'failed') =>
    all.reduce((sum, metrics) => sum + metrics[part], 0) / all.length
  return newest && { ...newest, requests: mean('requests'), failed: mean('failed') }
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

function healthOf(pool: ReportPool): PoolHealth {
  const { servers, name } = pool
  const { requests = 0, failed = 0, waiting = 0 } = metricsOfPool(name) ?? {}
  const ready = isDown.value ? [] : servers.filter(({ state }) => state === 'ready')
  const isBackedUp = ready.length > 0 && ready.every(({ isBackup }) => isBackup)
  const isServing = ready.length > 0 && !isBackedUp && failed + waiting === 0
  const health = (level: PoolHealth['level'], state: string) => ({ pool, level, state, isServing })
  const bad = report.value?.status === 'outage' ? 'hurt' : 'look'
  const count = servers.length === 0 ? 'no server' : `${ready.length} of ${servers.length} in traffic`
  if (waiting > 0)
    return health(bad, `${ready.length === 0 ? 'no server, ' : ''}${amount(waiting)} waiting`)
  if (failed > 0)
    return health(
      failed >= HURT_SHARE * requests ? bad : 'look',
      `${ready.length === 0 ? 'no server, ' : ''}${shareText(failed / Math.max(failed, requests))}`,
    )
  if (isBackedUp) return health(bad, 'only the backup answers')
  if (isDown.value) return health(bad, count)
  const troubled = servers.filter(({ needsLook }) => needsLook)
  // It stays in sight for a minute, or a small pool would come and go with each request.
  if (samples.value.some(({ pools }) => pools[name]?.failed))
    return health('look', ready.length === 0 ? count : `${count}, requests failed in the last minute`)
  if (troubled.length > 0)
    return health(
      troubled.every(({ note }) => mutedNotes.value.includes(note)) ? 'muted' : 'look',
      count,
    )
  if (ready.length > 0) return health('well', count)
  return health(pool.needsServer ? 'look' : 'idle', count)
}

function isBad({ failed, waiting }: TrafficMetrics): boolean {
  return failed + waiting > 0
}

/**
 * Formats the share of failed requests. A share from 95 % counts as "all", because a request can begin
 * in one second and fail in the next.
 */
function shareText(share: number): string {
  if (share >= 0.95) return 'all requests fail'
  return `${share < 0.01 ? 'under 1' : Math.round(share * 100)} % of requests fail`
}
