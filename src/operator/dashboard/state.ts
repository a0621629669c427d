/**
 * The state of the page. All times come from the agent's clock, because the browser's clock can be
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
 * The state of the connection to the agent. `busy`: the agent has too many open streams. `handover`: the
 * agent has announced its restart. `stop`: the agent has announced that it stops.
 */
export type Contact = 'connecting' | 'live' | 'lost' | 'busy' | 'handover' | 'stop'

export const login = signal<Login>()
/**
 * The reason why the page is not logged in. Empty if it never had a login key. Undefined while the page
 * is logged in, or is logging in.
 */
export const refusal = signal<string>()
export const contact = signal<Contact>('connecting')
/** The time of the agent's last event. */
export const nowMs = signal(0)
export const liveReport = signal<HealthReport>()
export const liveTraffic = signal<TrafficSample>()
/** The samples of the last minute. The newest is last. */
export const minute = signal<readonly TrafficSample[]>([])
export const seconds = signal<TrafficHistory['seconds']>([])
export const hour = signal<TrafficHistory['hour']>([])

/** The time that the user has chosen. Undefined: now. */
export const wantedMs = signal<number>()
/** The agent's response about a chosen time. */
export const past = signal<Partial<ReportMoment> & { readonly atMs: number; readonly error?: string }>()

/** The view below the summary. It names the open application and pool. Empty: the front page. */
export interface PagePlace {
  readonly application?: string | undefined
  readonly pool?: string | undefined
  readonly view?: 'hosts' | undefined
}

export const place = signal<PagePlace>({})
export const wantedRange = signal<Range>('10m')
/** The data of the charts, or why there is none. Empty while the page asks for it. */
export const charts = signal<{ readonly response?: MetricHistory; readonly error?: string }>({})
/** The failed and the slow requests of the charts' pool and range, or why they are not known. */
export const failures = signal<{ readonly response?: FailureList; readonly error?: string }>({})
/**
 * For each server whose latest requests have failed, the time of that sample. One second alone would show a
 * failing server as healthy whenever it gets no request.
 */
export const lastFailedMs = signal<ReadonlyMap<string, number>>(new Map())
/** The details of the open application, or why there are none. */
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
/** `shownMs` in whole minutes, for views that need not change each second. */
export const shownMinuteMs = computed(() => Math.ceil(shownMs.value / MINUTE_MS) * MINUTE_MS)
export const isLive = computed(() => wantedMs.value === undefined && contact.value === 'live')
export const mayAct = computed(() => isLive.value && login.value?.role === 'operator')

/**
 * The time range of the charts. `10m` is widened to `1h` if the user looks further back than ten
 * minutes.
 */
export const range = computed(() => {
  const isEarlier = past.value !== undefined && nowMs.value - past.value.atMs > 10 * MINUTE_MS
  return isEarlier && wantedRange.value === '10m' ? '1h' : wantedRange.value
})

/** Tells whether one of the texts contains the search term. An empty term is in each text. */
export function isFound(...texts: readonly (string | undefined)[]): boolean {
  const wanted = search.value.trim().toLowerCase()
  return texts.some(text => text?.toLowerCase().includes(wanted))
}
