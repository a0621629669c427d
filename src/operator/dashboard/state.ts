/**
 * The dashboard's state. All times come from the agent's clock, because the browser's clock may be
 * wrong.
 */
import { computed, signal } from '@preact/signals'
import type {
  ApplicationStatus,
  MetricHistory,
  Range,
  Login,
  ReportMoment,
  FailureList,
  HealthReport,
  TrafficHistory,
  TrafficSample,
} from '../../cluster/api/index.ts'

export const MINUTE_MS = 60_000
export const HOUR_MS = 60 * MINUTE_MS

/**
 * The state of the connection to the agent.
 * - `busy`: the agent has too many open streams.
 * - `handover`: the agent announced that it is restarting.
 * - `stop`: the agent announced that it is stopping.
 */
export type ConnectionState = 'connecting' | 'live' | 'lost' | 'busy' | 'handover' | 'stop'

export const login = signal<Login>()
/**
 * Why the dashboard isn't logged in. It is an empty string if there never was a login key, and
 * undefined while the dashboard is logged in or logging in.
 */
export const loginError = signal<string>()
/** Why the last login link failed, if the dashboard uses an earlier key instead. Otherwise empty. */
export const linkError = signal('')
export const contact = signal<ConnectionState>('connecting')
/** The time of the agent's last event. */
export const nowMs = signal(0)
export const liveReport = signal<HealthReport>()
export const liveTraffic = signal<TrafficSample>()
/** The traffic samples of the last minute, oldest first. */
export const minute = signal<readonly TrafficSample[]>([])
export const seconds = signal<TrafficHistory['seconds']>([])
export const hour = signal<TrafficHistory['hour']>([])

/** The time in the past that the user has selected, or undefined to show live data. */
export const selectedTimeMs = signal<number>()
/** The agent's report for the selected time in the past, or an error if it couldn't be loaded. */
export const past = signal<Partial<ReportMoment> & { readonly atMs: number; readonly error?: string }>()

/**
 * Identifies the view that is shown below the summary, including the open application and pool. An
 * empty object means the front page.
 */
export interface PageLocation {
  readonly application?: string | undefined
  readonly pool?: string | undefined
  readonly view?: 'hosts' | undefined
}

export const place = signal<PageLocation>({})
export const wantedRange = signal<Range>('10m')
/**
 * The data for the charts, or the error that occurred while loading it. Empty while the data is
 * loading.
 */
export const charts = signal<{ readonly response?: MetricHistory; readonly error?: string }>({})
/**
 * The failed and slow requests for the charts' pool and time range, or the error that occurred while
 * loading them.
 */
export const failures = signal<{ readonly response?: FailureList; readonly error?: string }>({})
/**
 * For each server whose most recent requests failed, the time of the traffic sample that contained
 * those failures. Without this, a failing server would appear healthy during every second in which it
 * gets no requests.
 */
export const lastFailedMs = signal<ReadonlyMap<string, number>>(new Map())
/** The details of the open application, or the error that occurred while loading them. */
export const details = signal<{ readonly response?: ApplicationStatus; readonly error?: string }>({})
export const search = signal('')
/** The `id` of the server whose card is open. */
export const opened = signal<string>()
export const isDark = signal(false)
export const isVisible = signal(true)

export const report = computed(() => (past.value ? past.value.report : liveReport.value))
export const sample = computed(() => (past.value ? past.value.traffic : liveTraffic.value))
export const isDown = computed(() => report.value?.balancers[0]?.isDown === true)
export const readyIds = computed(() => {
  const servers = report.value?.pools.flatMap(pool => pool.servers) ?? []
  return new Set(servers.filter(({ state }) => state === 'ready').map(({ id }) => id))
})
/**
 * The traffic sample to show. The sample can be older than the report, so metrics that contradict the
 * report are removed, such as those of a server that is no longer ready.
 */
export const traffic = computed((): TrafficSample | undefined => {
  if (sample.value === undefined || isDown.value) return undefined
  const { total: all, servers } = sample.value
  const ready = Object.entries(servers ?? {}).filter(([id]) => readyIds.value.has(id))
  return {
    ...sample.value,
    total: readyIds.value.size > 0 ? all : { ...all, responseMs: undefined, times: undefined },
    servers: servers && Object.fromEntries(ready),
  }
})
export const shownMs = computed(() => past.value?.atMs ?? nowMs.value)
/** `shownMs` rounded up to a whole minute, for views that don't need to update every second. */
export const shownMinuteMs = computed(() => Math.ceil(shownMs.value / MINUTE_MS) * MINUTE_MS)
export const isLive = computed(() => selectedTimeMs.value === undefined && contact.value === 'live')
export const mayAct = computed(() => isLive.value && login.value?.role === 'operator')

/**
 * The time range of the charts. `10m` is widened to `1h` if the user looks further back than ten
 * minutes.
 */
export const range = computed(() => {
  const isEarlier = past.value !== undefined && nowMs.value - past.value.atMs > 10 * MINUTE_MS
  return isEarlier && wantedRange.value === '10m' ? '1h' : wantedRange.value
})

/**
 * Returns true if any of the strings contains the search term, ignoring case. An empty search term
 * matches every string.
 */
export function matchesSearch(...texts: readonly (string | undefined)[]): boolean {
  const wanted = search.value.trim().toLowerCase()
  return texts.some(text => text?.toLowerCase().includes(wanted))
}
