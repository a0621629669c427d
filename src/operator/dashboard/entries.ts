/**
 * The rows of the dashboard's front page. A row's status is derived only from its alerts, and from
 * whether the application's first deploy failed.
 */
import { computed } from '@preact/signals'
import type {
  Alert,
  HealthReport,
  ReportApplication,
  ReportPool,
  Status,
} from '../../cluster/api/index.ts'
import {
  filterAlertsByScope,
  computeOverallStatus,
  type SummaryScope,
} from '../../cluster/api/summary.ts'
import { listMatchingServers } from './pools.ts'
import { matchesSearch, type PageLocation, place, report } from './state.ts'

/** A row of the front page: either an application, or a pool that doesn't belong to any application. */
export interface Entry {
  readonly scope: SummaryScope
  readonly place: PageLocation
  readonly application?: ReportApplication | undefined
  /** For example `https://shop.example.org`. */
  readonly domains: readonly string[]
  readonly pools: readonly ReportPool[]
  /** The row's alerts, most severe first. */
  readonly alerts: readonly Alert[]
  readonly status: Status
}

const WORST_FIRST: readonly Status[] = ['outage', 'degraded', 'unknown', 'ok']

/**
 * The rows of the front page, sorted by status (worst first), then applications before pools, then by
 * name. This keeps the order stable while everything is healthy.
 */
export const entries = computed((): readonly Entry[] =>
  (report.value ? buildEntries(report.value) : []).sort(
    (a, b) =>
      WORST_FIRST.indexOf(a.status) - WORST_FIRST.indexOf(b.status) ||
      Number(!a.application) - Number(!b.application) ||
      a.scope.name.localeCompare(b.scope.name, 'en', { numeric: true }),
  ),
)

export const openEntry = computed(() => {
  const { application, pool } = place.value
  return entries.value.find(({ scope }) =>
    application === undefined
      ? scope.pools.some(name => name === pool)
      : scope.application === application,
  )
})

/** The entries that match the search term. */
export const matchingEntries = computed(() =>
  entries.value.filter(
    ({ scope, domains, pools }) =>
      matchesSearch(scope.name, ...domains) || pools.some(pool => listMatchingServers(pool).length > 0),
  ),
)

function buildEntries({
  applications = [],
  pools,
  routes,
  balancers,
  alerts: all,
}: HealthReport): Entry[] {
  const owned = new Set(applications.flatMap(application => application.pools))
  const ofApplications = applications.map(application => ({
    scope: { name: application.name, pools: application.pools, application: application.name },
    place: { application: application.name },
    application,
    domains: application.domains,
  }))
  const ofPools = pools
    .filter(({ name }) => !owned.has(name))
    .map(({ name, title }) => ({
      scope: { name: title, pools: [name] },
      place: { pool: name },
      domains: routes.flatMap(({ pool, host, path = '', certificateEndMs }) =>
        pool === name && host
          ? `http${certificateEndMs === undefined ? '' : 's'}://${host}${path}`
          : [],
      ),
    }))
  return [...ofApplications, ...ofPools].map(entry => {
    const alerts = filterAlertsByScope({ alerts: all, routes, balancers }, entry.scope)
    const entryPools = pools.filter(({ name }) => entry.scope.pools.includes(name))
    const { active, newer } =
      applications.find(({ name }) => 'application' in entry && name === entry.scope.name) ?? {}
    const status = computeOverallStatus(alerts)
    const hasNeverRun = status === 'ok' && !active && newer?.outcome === 'failed'
    return { ...entry, pools: entryPools, alerts, status: hasNeverRun ? 'degraded' : status }
  })
}
