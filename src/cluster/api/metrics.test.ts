import { expect, test } from 'vitest'
import { formatPrometheusMetrics } from './metrics.ts'
import { alertWith } from '../../../test/support/sample-facts.ts'
import type { HealthReport, ReportServer, VolumeReport } from './responses/index.ts'

const server = (name: string, state: ReportServer['state']) => ({
  id: name,
  name,
  state,
  needsLook: false,
  note: '',
})

function samplesOf(changes: Partial<HealthReport>, volumes: VolumeReport[] = []): string[] {
  const report: HealthReport = {
    node: 'lb-1',
    hears: { alive: 2, all: 3 },
    addresses: [],
    balancers: [],
    alerts: [alertWith('a'), alertWith('b')],
    pools: [],
    routes: [],
    jobs: [],
    changes: [],
    status: 'degraded',
    ...changes,
  }
  const web = {
    requests: 900,
    failed: 4,
    clientErrors: 7,
    waiting: 3,
    responses: [
      { msMax: 16, count: 890 },
      { msMax: Number.POSITIVE_INFINITY, count: 896 },
    ],
    timesSumMs: 9_500,
    failures: [
      { status: 502, code: 'server-error', count: 3 },
      { code: 'given-up', count: 1 },
    ],
  }
  return formatPrometheusMetrics(report, pool => (pool === 'web' ? web : undefined), [], volumes)
    .split('\n')
    .filter(line => line.startsWith('muster_'))
}

test('the metrics include the status, the traffic, the servers and one entry per certificate', () => {
  const route = { host: 'example.org', pool: 'web', certificateEndMs: 1_800_000_000_000 }
  const pools = [
    { name: 'web', title: 'web', servers: [server('web-1', 'ready'), server('web-2', 'out')] },
  ]
  expect(
    samplesOf({
      pools,
      routes: [route, { ...route, path: '/api', certificateEndMs: 1_900_000_000_000 }, { pool: 'web' }],
    }),
  ).toEqual([
    'muster_status 1',
    'muster_alerts{code="crashed",severity="warning"} 2',
    'muster_requests_total{pool="web"} 900',
    'muster_requests_total{pool=""} 0',
    'muster_requests_failed_total{pool="web"} 4',
    'muster_requests_failed_total{pool=""} 0',
    'muster_requests_client_errors_total{pool="web"} 7',
    'muster_requests_client_errors_total{pool=""} 0',
    'muster_requests_waiting{pool="web"} 3',
    'muster_logged_failures_total{pool="web",status="502",cause="server-error"} 3',
    'muster_logged_failures_total{pool="web",status="none",cause="given-up"} 1',
    'muster_response_time_seconds_bucket{pool="web",le="0.016"} 890',
    'muster_response_time_seconds_bucket{pool="web",le="+Inf"} 896',
    'muster_response_time_seconds_sum{pool="web"} 9.5',
    'muster_response_time_seconds_count{pool="web"} 896',
    'muster_pool_servers{pool="web",state="ready"} 1',
    'muster_pool_servers{pool="web",state="drained"} 0',
    'muster_pool_servers{pool="web",state="draining"} 0',
    'muster_pool_servers{pool="web",state="out"} 1',
    'muster_server_in_traffic{pool="web",server="web-1"} 1',
    'muster_server_in_traffic{pool="web",server="web-2"} 0',
    'muster_members 3',
    'muster_members_alive 2',
    'muster_certificate_end_timestamp_seconds{host="example.org"} 1800000000',
  ])
})

test('an untrusted name cannot inject a metric', () => {
  const pools = [
    { name: 'constructor', title: 'constructor', servers: [server('a\\"} 1\nmuster_status 0', 'out')] },
  ]
  const samples = samplesOf({ pools })
  expect(samples).toContain(
    String.raw`muster_server_in_traffic{pool="constructor",server="a\\\"} 1?muster_status 0"} 0`,
  )
  expect(samples).toContain('muster_requests_total{pool="constructor"} 0')
})

test("a volume's metrics show the time of each backup copy, and 0 for a copy that is missing", () => {
  const samples = samplesOf({}, [{ application: 'shop', name: 'data', host: 'a', copyMs: 7_000 }])
  const name = 'muster_backup_timestamp_seconds{application="shop",volume="data",host="a"'
  expect(samples).toContain(`${name},place="other"} 7`)
  expect(samples).toContain(`${name},place="repository"} 0`)
})
