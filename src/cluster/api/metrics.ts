/**
 * Formats the health report in the Prometheus text format:
 * https://prometheus.io/docs/instrumenting/exposition_formats/
 */
import type {
  HealthReport,
  ReportAddress,
  ScaleReport,
  ScheduleReport,
  SinkReport,
  Status,
  VolumeReport,
} from './responses/index.ts'

/**
 * A pool's request statistics since this agent started. They only cover this load balancer, because
 * Prometheus adds up the numbers from all load balancers.
 */
export interface PoolMetrics {
  readonly requests: number
  readonly failed: number
  readonly clientErrors: number
  readonly waiting: number
  /**
   * The cumulative histogram of response times. In each bucket, `count` responses took at most `msMax`,
   * and the last bucket's `msMax` is infinite. Empty if there is no access log.
   */
  readonly responses: readonly { readonly msMax: number; readonly count: number }[]
  readonly timesSumMs: number
  readonly failures: readonly {
    readonly status?: number | undefined
    readonly code: string
    readonly count: number
  }[]
}

/** One line of a Prometheus metric. It is left out if its value is undefined. */
type Sample = readonly [labels: Readonly<Record<string, string>>, value: number | undefined]

const STATUS_VALUES: Readonly<Record<Status, number>> = { ok: 0, degraded: 1, unknown: 1, outage: 2 }
const SERVER_STATES = ['ready', 'drained', 'draining', 'out'] as const

/**
 * Returns the text for `GET /metrics`. Labels never contain free text, such as an alert's message,
 * because Prometheus would make a new time series for each wording.
 */
export function formatPrometheusMetrics(
  report: HealthReport,
  getPoolMetrics: (pool: string) => PoolMetrics | undefined,
  schedules: readonly ScheduleReport[] = [],
  volumes: readonly VolumeReport[] = [],
): string {
  // The empty pool name stands for requests that didn't reach any pool.
  const pools = [...report.pools.map(({ name }) => name), '']
  const metricsByPool = new Map(pools.map(name => [name, getPoolMetrics(name)]))
  const byPool = (value: (pool: string) => number | undefined): Sample[] =>
    pools.map(pool => [{ pool }, value(pool)])
  // A domain can have several certificates, and the metric should show the one that expires first. Sort
  // that certificate last, because `formatMetric` only keeps the last of the samples that have the same
  // labels.
  const latestExpiryFirst = report.routes.toSorted(
    (a, b) => (b.certificateEndMs ?? 0) - (a.certificateEndMs ?? 0),
  )
  return [
    formatMetric(
      'status',
      'The overall status: 0 if ok, 1 if a warning is firing, 2 if a critical alert is firing.',
      [[{}, STATUS_VALUES[report.status]]],
    ),
    formatMetric(
      'alerts',
      'Number of alerts that are firing in the cluster.',
      [...Map.groupBy(report.alerts, ({ code, severity }) => `${code} ${severity}`).values()].flatMap(
        same => same.map(({ code, severity }): Sample => [{ code, severity }, same.length]),
      ),
    ),
    formatMetric(
      'requests_total',
      'Number of finished requests, including failed ones.',
      byPool(pool => metricsByPool.get(pool)?.requests ?? 0),
    ),
    formatMetric(
      'requests_failed_total',
      'Number of requests that got a 5xx status, a broken response, or no response.',
      byPool(pool => metricsByPool.get(pool)?.failed ?? 0),
    ),
    formatMetric(
      'requests_client_errors_total',
      'Number of requests that got a 4xx status.',
      byPool(pool => metricsByPool.get(pool)?.clientErrors ?? 0),
    ),
    formatMetric(
      'requests_waiting',
      'Number of requests that are waiting for a server.',
      byPool(pool => metricsByPool.get(pool)?.waiting),
    ),
    ...formatAccessLogMetrics(metricsByPool),
    ...formatServerMetrics(report),
    ...formatReplicaMetrics(report),
    ...formatVirtualIpMetrics(report),
    ...formatSinkMetrics(report),
    ...formatScheduleMetrics(schedules),
    ...formatBackupMetrics(volumes),
    formatMetric('members', 'Number of members that this load balancer should be able to reach.', [
      [{}, report.hears.all],
    ]),
    formatMetric('members_alive', 'Number of members that this load balancer can reach.', [
      [{}, report.hears.alive],
    ]),
    formatMetric(
      'certificate_end_timestamp_seconds',
      "Unix time at which a domain's certificate expires.",
      latestExpiryFirst.map(({ host = '*', certificateEndMs }) => [
        { host },
        toSeconds(certificateEndMs),
      ]),
    ),
  ].join('')
}

/**
 * Formats the metrics that come from the access log. URL paths aren't used as labels, because clients
 * can request any number of different paths, and because a caller whose key only has the `metrics` role
 * must not see them.
 */
function formatAccessLogMetrics(pools: ReadonlyMap<string, PoolMetrics | undefined>): string[] {
  const poolMetrics = [...pools].flatMap(([pool, metrics]) => (metrics ? { pool, ...metrics } : []))
  const failures = poolMetrics.flatMap(({ pool, failures }) =>
    failures.map(
      ({ status = 'none', code, count }): Sample => [
        { pool, status: String(status), cause: code },
        Math.round(count),
      ],
    ),
  )
  const name = 'muster_response_time_seconds'
  const times = poolMetrics.flatMap(({ pool, responses, timesSumMs }) => {
    if (responses.length === 0) return []
    const buckets = responses.map(({ msMax, count }) => {
      const le = Number.isFinite(msMax) ? String(msMax / 1_000) : '+Inf'
      return `${name}_bucket${formatLabels({ pool, le })} ${count}\n`
    })
    const labels = formatLabels({ pool })
    const sum = `${name}_sum${labels} ${Math.round(timesSumMs) / 1_000}\n`
    return [...buckets, sum, `${name}_count${labels} ${responses.at(-1)?.count}\n`]
  })
  return [
    formatMetric(
      'logged_failures_total',
      'Number of failed requests in the access log, by status and cause.',
      failures,
    ),
    `# HELP ${name} Time until the response started, according to the access log. Failed requests are excluded.\n`,
    `# TYPE ${name} histogram\n`,
    ...times,
  ]
}

function formatServerMetrics({ pools }: HealthReport): string[] {
  const byState = pools.flatMap(({ name: pool, servers }) =>
    SERVER_STATES.map(
      (state): Sample => [{ pool, state }, servers.filter(server => server.state === state).length],
    ),
  )
  const inRotation = pools.flatMap(({ name: pool, servers }) =>
    servers.map(({ name, state }): Sample => [{ pool, server: name }, state === 'ready' ? 1 : 0]),
  )
  return [
    formatMetric('pool_servers', 'Number of servers in a pool, by state.', byState),
    formatMetric(
      'server_in_traffic',
      '1 if the server is in rotation, which means that it gets new requests.',
      inRotation,
    ),
  ]
}

function formatReplicaMetrics({ scale = [] }: HealthReport): string[] {
  if (scale.length === 0) return []
  const byService = (value: (report: ScaleReport) => number | undefined) =>
    scale.map((report): Sample => [{ service: report.name }, value(report)])
  const byHost = scale.flatMap(({ name: service, hosts }) =>
    hosts.map(({ name: host, serving }): Sample => [{ service, host }, serving]),
  )
  return [
    formatMetric(
      'replicas_desired',
      'Number of replicas that should be running.',
      byService(({ desired }) => desired),
    ),
    formatMetric(
      'replicas_serving',
      'Number of replicas that are serving.',
      byService(({ serving }) => serving),
    ),
    formatMetric(
      'replicas_needed',
      'Number of replicas that the current traffic needs.',
      byService(({ need }) => need),
    ),
    formatMetric(
      'replicas_min',
      'The value of the setting scale.min.',
      byService(({ min }) => min),
    ),
    formatMetric(
      'replicas_max',
      'The value of the setting scale.max.',
      byService(({ max }) => max),
    ),
    formatMetric(
      'replicas_set_by_hand',
      '1 while the number of replicas is set manually with muster scale.',
      byService(({ isSetByHand }) => Number(isSetByHand)),
    ),
    formatMetric('host_replicas', 'Number of replicas that are serving on a host.', byHost),
  ]
}

function formatVirtualIpMetrics({ node, sharedAddresses = [] }: HealthReport): string[] {
  if (sharedAddresses.length === 0) return []
  const byAddress = (value: (address: ReportAddress) => number) =>
    sharedAddresses.map((address): Sample => [{ address: address.ip }, value(address)])
  return [
    formatMetric(
      'address_active',
      '1 if this load balancer holds the virtual IP.',
      byAddress(({ active }) => Number(active.includes(node))),
    ),
    formatMetric(
      'address_active_balancers',
      'Number of load balancers that hold the virtual IP, as seen by this load balancer.',
      byAddress(({ active }) => active.length),
    ),
    formatMetric(
      'address_moves_total',
      'Number of times that the virtual IP has moved.',
      byAddress(({ moves }) => moves),
    ),
  ]
}

function formatSinkMetrics({ sinks = [] }: HealthReport): string[] {
  if (sinks.length === 0) return []
  const bySink = (name: string, help: string, value: (sink: SinkReport) => number | undefined) =>
    formatMetric(
      `log_sink_${name}`,
      help,
      sinks.map(report => [{ sink: report.sink, host: report.host }, value(report)]),
    )
  return [
    bySink(
      'behind_bytes',
      'Bytes of logs that the sink has not acknowledged yet.',
      sink => sink.behindBytes,
    ),
    bySink('behind_seconds', 'Age of the oldest log line that the sink has not acknowledged.', sink =>
      toSeconds(sink.behindMs),
    ),
    bySink('failing', '1 if the last write to the sink failed.', sink =>
      Number(sink.failure !== undefined),
    ),
    bySink(
      'shipped_records_total',
      'Number of records that the sink accepted.',
      sink => sink.shippedRecords,
    ),
    bySink(
      'rejected_records_total',
      'Number of records that the sink rejected permanently.',
      sink => sink.rejected?.records ?? 0,
    ),
    bySink(
      'lost_bytes_total',
      'Bytes of logs that were deleted before the sink received them.',
      sink => sink.lostBytes,
    ),
  ]
}

function formatScheduleMetrics(schedules: readonly ScheduleReport[]): string[] {
  if (schedules.length === 0) return []
  return [
    formatMetric(
      'run_last_success_timestamp_seconds',
      'Unix time at which a scheduled job last finished successfully, or 0 if it never has.',
      schedules.map(({ service, last }) => [{ service }, toSeconds(last?.successMs ?? 0)]),
    ),
  ]
}

function formatBackupMetrics(volumes: readonly VolumeReport[]): string[] {
  if (volumes.length === 0) return []
  const samples = volumes.flatMap(
    ({ application, name: volume, host, snapshotMs, copyMs, offsiteMs }) =>
      Object.entries({ own: snapshotMs, other: copyMs, repository: offsiteMs }).map(
        ([place, ms = 0]): Sample => [{ application, volume, host, place }, toSeconds(ms)],
      ),
  )
  return [
    formatMetric(
      'backup_timestamp_seconds',
      'Unix time before which all writes are included in the backup, or 0 if there is no backup.',
      samples,
    ),
  ]
}

/**
 * Formats one metric. It is a counter if its name ends with `_total`, otherwise a gauge. If samples have
 * the same labels, only the last sample is written.
 */
function formatMetric(shortName: string, help: string, samples: readonly Sample[]): string {
  const name = `muster_${shortName}`
  const values = new Map(
    samples
      .filter(([, value]) => Number.isFinite(value))
      .map(([labels, value]) => [formatLabels(labels), value]),
  )
  return [
    `# HELP ${name} ${help}\n`,
    `# TYPE ${name} ${name.endsWith('_total') ? 'counter' : 'gauge'}\n`,
    ...[...values].map(([labels, value]) => `${name}${labels} ${value}\n`),
  ].join('')
}

function formatLabels(labels: Sample[0]): string {
  const pairs = Object.entries(labels).map(([key, value]) => {
    // Replace all control characters with `?`, because most of them can't be escaped in the Prometheus
    // format.
    const escaped = value.replace(/["\\]/g, '\\$&').replace(/\p{C}/gu, '?')
    return `${key}="${escaped}"`
  })
  return pairs.length === 0 ? '' : `{${pairs.join(',')}}`
}

function toSeconds(ms: number | undefined): number | undefined {
  return ms === undefined ? undefined : ms / 1_000
}
