/** Runs a real Prometheus with the files in `examples/prometheus`, against a cluster under load. */
import { execFileSync } from 'node:child_process'
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { parse } from 'yaml'
import { get } from '../../src/sandbox/drivers/get.ts'
import { programPath } from '../harness/programs.ts'
import { loadOn, LONG_TIMEOUT_CHECK, Tier, untilReady } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'
import type { SinkReport } from '../../src/cluster/api/index.ts'
import { formatPrometheusMetrics } from '../../src/cluster/api/server.ts'
import { REPORTS } from './support/reports.ts'

const EXAMPLES = join(import.meta.dirname, '../../examples/prometheus')
const example = (name: string) => readFileSync(join(EXAMPLES, name), 'utf8')

/** Starts a load balancer whose certificate expires in two days. */
function balancerOf(tier: Tier) {
  const pem = join(tier.directory, 'site.pem')
  const request = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=site'
  execFileSync(programPath('openssl'), [...request.split(' '), '-keyout', pem, '-out', pem], {
    stdio: 'ignore',
  })
  const tls = { bind: `${tier.ip(1)}:8443`, certificates: pem }
  const frontends = { http: { bind: `${tier.ip(1)}:8080`, pool: 'web', tls } }
  const log = { ship: { file: join(tier.directory, 'all.json') } }
  return tier.balancer({}, { api: { listen: `${tier.ip(1)}:7374` }, log }, LONG_TIMEOUT_CHECK, {
    frontends,
  })
}

/** Starts Prometheus with the example's files. Only the address and the intervals differ. */
async function startPrometheus(tier: Tier, key: string) {
  const folder = join(tier.directory, 'prometheus')
  const file = join(folder, 'prometheus.yml')
  cpSync(EXAMPLES, folder, { recursive: true })
  writeFileSync(join(folder, 'lb-1.key'), `${key}\n`)
  await tier.exec(programPath('promtool'), 'check', 'config', file) // also checks the rules
  writeFileSync(file, example('prometheus.yml').replace('10.0.0.1', tier.ip(1)).replaceAll('15s', '2s'))
  const address = `${tier.ip(9)}:9090`
  const flags = [
    `--config.file=${file}`,
    `--storage.tsdb.path=${folder}/data`,
    `--web.listen-address=${address}`,
  ]
  tier.run('prometheus', [programPath('prometheus'), ...flags])
  const query = async (expression: string) => {
    const { body } = await get(`http://${address}/api/v1/query?query=${encodeURIComponent(expression)}`)
    const { data, error } = JSON.parse(body) as {
      data: { result: { value: string[] }[] }
      error?: string
    }
    if (error !== undefined) throw new Error(error)
    return data.result.map(({ value }) => Number(value[1]))
  }
  const untilData = (expression: string) =>
    eventually(
      () => query(expression),
      values => values.length > 0,
      500,
    ).catch((cause: unknown) => {
      throw new Error(`no data for ${expression}`, { cause })
    })
  return { query, untilData }
}

function grafanaQueries(): string[] {
  const { panels } = JSON.parse(example('grafana.json')) as {
    panels: { targets: { expr: string }[] }[]
  }
  return panels
    .flatMap(({ targets }) => targets)
    .map(({ expr }) => expr.replaceAll('$balancer', 'lb-1').replaceAll('$__rate_interval', '1m'))
}

test('Prometheus has data for every Grafana panel, and each alert is triggered by its fault', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const lb = balancerOf(tier)
  const web = tier.backend('web-2', 2)
  await untilReady(lb, ['web-2'])
  await using _load = loadOn(tier)
  const { secret } = JSON.parse(await tier.ask(lb, 'dashboard', '--metrics', '-o', 'json')) as {
    secret: string
  }
  const { query, untilData } = await startPrometheus(tier, secret)
  // Covered by the tests below.
  const alerts = new Set(['MusterAddressNotOneActive', 'MusterLogsBehind', 'MusterLogsLost'])
  const untilAlert = (name: string, state = 'pending|firing') => {
    alerts.add(name)
    return untilData(`ALERTS{alertname="${name}", alertstate=~"${state}"}`)
  }

  await untilData('muster_requests_total{pool="web"} > 100')
  for (const expression of grafanaQueries()) await untilData(expression)
  const url = `http://${tier.ip(1)}:7374/metrics`
  expect((await get(url)).status).toBe(401)
  const input = await (await fetch(url, { headers: { authorization: `Bearer ${secret}` } })).text()
  execFileSync(programPath('promtool'), ['check', 'metrics'], { input })
  await untilAlert('MusterCertificateEnds')
  expect(await query('ALERTS{alertname="MusterOutage"}')).toEqual([])

  const pid = (await web.status()).services[0]?.pid as number
  await tier.signal('web-2', 'KILL') // kill the agent first, so that it can't restart the service
  await tier.signal(pid, 'KILL')
  await untilAlert('MusterOutage', 'firing')
  expect(await query('muster_pool_servers{state="ready"}')).toEqual([0])
  await untilData('muster_requests_failed_total > 0')
  await untilAlert('MusterDegraded')

  await tier.signal('lb', 'KILL')
  await untilAlert('MusterBalancerSilent')
  const { groups } = parse(example('muster-alerts.yml')) as {
    groups: { rules: { alert: string }[] }[]
  }
  expect(alerts).toEqual(new Set(groups.flatMap(({ rules }) => rules.map(({ alert }) => alert))))
})

test('an alert fires unless exactly one load balancer holds a virtual IP', {
  tags: 'slow',
}, async () => {
  /**
   * Returns the time series that the load balancer `node` exports if it considers the load balancers in
   * `active` to be active.
   */
  const seriesOf = (node: string, active: string[]) => {
    const sharedAddresses = [{ ip: '10.0.0.50', active, moves: 0, balancers: [], notes: [] }]
    const report = { ...REPORTS.first, node, sharedAddresses }
    const text = formatPrometheusMetrics(report, () => undefined)
    return [...text.matchAll(/^(muster_address_.*)} (\d+)$/gm)].map(([, start, value]) => ({
      series: `${start},instance="${node}"}`,
      values: `${value}x5`,
    }))
  }
  const expr = 'count(ALERTS{alertname="MusterAddressNotOneActive",alertstate="firing"}) or vector(0)'
  const situation = (first: string[], second: string[], value: number) => ({
    input_series: [...seriesOf('lb-1', first), ...seriesOf('lb-2', second)],
    promql_expr_test: [{ expr, eval_time: '3m', exp_samples: [{ labels: '{}', value }] }],
  })
  const tests = [
    situation(['lb-1'], ['lb-1'], 0),
    situation(['lb-1'], ['lb-2'], 1),
    situation([], [], 1),
  ].map(situation => ({ interval: '1m', ...situation }))
  await using tier = await Tier.open()
  const file = join(tier.directory, 'rules-test.yml')
  writeFileSync(file, JSON.stringify({ rule_files: [join(EXAMPLES, 'muster-alerts.yml')], tests }))
  expect(await tier.exec(programPath('promtool'), 'test', 'rules', file)).toContain('SUCCESS')
})

test('an alert fires if a log sink is far behind or has lost lines', { tags: 'slow' }, async () => {
  const well = {
    host: 'web-2',
    sink: 'otlp',
    behindBytes: 9,
    behindMs: 5_000,
    shippedRecords: 9,
    lostBytes: 0,
  }
  const samplesOf = (changes: Partial<SinkReport>) => {
    const report = { ...REPORTS.first, sinks: [{ ...well, needsLook: false, note: '', ...changes }] }
    const text = formatPrometheusMetrics(report, () => undefined)
    return [...text.matchAll(/^(muster_log_.*) (\d+)$/gm)]
  }
  const situation = (changes: Partial<SinkReport>, ...alerts: string[]) => ({
    interval: '1m',
    input_series: samplesOf(changes).map(([, series, value]) => ({ series, values: `0 ${value}x5` })),
    promql_expr_test: [
      {
        expr: 'count by (alertname) (ALERTS{alertname=~"MusterLogs.*",alertstate="firing"})',
        eval_time: '4m',
        exp_samples: alerts.map(name => ({ labels: `{alertname="${name}"}`, value: 1 })),
      },
    ],
  })
  const tests = [
    situation({}),
    situation({ behindMs: 400_000 }, 'MusterLogsBehind'),
    situation({ lostBytes: 1 }, 'MusterLogsLost'),
    situation({ rejected: { records: 1, reason: '', agoMs: 0 } }, 'MusterLogsLost'),
  ]
  await using tier = await Tier.open()
  const file = join(tier.directory, 'rules-test.yml')
  writeFileSync(file, JSON.stringify({ rule_files: [join(EXAMPLES, 'muster-alerts.yml')], tests }))
  expect(await tier.exec(programPath('promtool'), 'test', 'rules', file)).toContain('SUCCESS')
})
