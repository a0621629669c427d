/**
 * Shows the four traffic metrics, each with a chart. They cover all pools, or only the selected pool.
 */
import { useSignal } from '@preact/signals'
import { getApplicationPrefix, toShortName } from '../../../cluster/tags/tags.ts'
import type { ComponentChildren } from 'preact'
import type { Range } from '../../../cluster/api/index.ts'
import { formatDuration } from '../../../base/tools/format.ts'
import { linkTo } from '../drivers/url-fragment.ts'
import { openEntry } from '../entries.ts'
import { failedInRange, computePoolMetrics, openPool } from '../pools.ts'
import { charts, details, past, range, report, sample, traffic, wantedRange } from '../state.ts'
import { badClass, summary } from '../summary.ts'
import { formatAmount, RANGE_NAMES, withFinalPeriod, formatDurationParts } from '../formatting.ts'
import { Chart, type ChartLine, pointed } from './chart.tsx'

const rate = (value: number): [string, string] => [formatAmount(value), '/s']
const count = (value: number): [string, string] => [formatAmount(value), '']

/**
 * Shows the current traffic metrics. While the user points at a chart, it shows the values at the
 * selected time instead.
 */
export function Metrics() {
  const pool = openPool.value
  const now = pool ? computePoolMetrics(pool) : traffic.value?.total
  const shown = pointed.value ? pointed.value.point : now && { ...now, ...now.times }
  const { medianMs, p95Ms } = shown ?? {}
  const meanMs = pointed.value || medianMs !== undefined ? undefined : now?.responseMs
  const isTall = pool !== undefined || range.value !== '10m'
  const windowMs = pointed.value ? 0 : (now?.times?.windowMs ?? 0)
  const slowest =
    p95Ms === undefined
      ? undefined
      : `95% within ${formatDurationParts(p95Ms).join('')}${windowMs > 60_000 ? `, in ${formatDuration(windowMs)}` : ''}`
  return (
    <section class={isTall ? 'traffic tall' : 'traffic'} aria-label="Traffic">
      <Heading />
      <div class="metrics">
        <Metric
          title="Requests"
          lines={['requests', 'clientErrors']}
          value={shown?.requests}
          parts={rate}
        >
          {clientErrorsText()}
        </Metric>
        <Metric title="Failed" lines={['failed']} value={shown?.failed} parts={rate} isBad>
          {failedRequestsText()}
        </Metric>
        <Metric
          title={meanMs === undefined ? 'Response time, median' : 'Response time, mean'}
          lines={['medianMs', 'p95Ms']}
          value={medianMs ?? meanMs}
          parts={formatDurationParts}
          more={slowest}
        >
          {slowest ??
            (now === undefined ? 'not measured' : meanMs === undefined && 'no response was timed')}
        </Metric>
        <Metric
          title="Waiting for a server"
          lines={['waiting']}
          value={shown?.waiting}
          parts={count}
          isBad
        >
          {waitingRequestsText()}
        </Metric>
      </div>
    </section>
  )
}

/**
 * Shows the header of the metrics: which pool and load balancers they cover, which data is missing, and
 * the buttons for the time range.
 */
function Heading() {
  const { application, pools = [] } = openEntry.value?.scope ?? {}
  const { balancers = [] } = report.value ?? {}
  const { response, error } = charts.value
  const missing = sample.value?.missing ?? response?.missing ?? []
  const missingDataNotes = [
    ...missing.map(({ name, why }) => `No data from ${name}: ${why}`),
    ...(error === undefined ? [] : [`No charts: ${error}`]),
  ]
  const together = balancers.length > 1 && missing.length === 0
  const { notes = [] } = response ?? {}
  const hasDeploys =
    response && details.value.response?.deploys.some(({ atMs }) => atMs >= response.fromMs)
  const showsNotes = useSignal(false)
  return (
    <header>
      {pools.length > 1 && (
        <nav aria-label="The pools of the application">
          {pools.map(pool => (
            <a key={pool} href={linkTo({ application, pool })} aria-current={pool === openPool.value}>
              {getApplicationPrefix(pool) === application ? toShortName(pool) : pool}
            </a>
          ))}
        </nav>
      )}
      <small>
        <span class="look">{missingDataNotes.map(withFinalPeriod).join(' ')} </span>
        {together && `${balancers.length === 2 ? 'Both' : 'All'} load balancers combined. `}
        {hasDeploys &&
          `Dashed lines mark deploys${summary.value.alert ? ', and the dotted line marks the alert' : ''}. `}
        {notes.length > 0 && (
          <button
            type="button"
            class="more"
            aria-expanded={showsNotes.value}
            onClick={() => (showsNotes.value = !showsNotes.value)}
          >
            These metrics are incomplete
          </button>
        )}
      </small>
      <div class="ranges" role="group" aria-label="Time range of the charts">
        {Object.entries(RANGE_NAMES).map(([name, label]) => (
          <button
            key={name}
            type="button"
            aria-pressed={range.value === name}
            onClick={() => (wantedRange.value = name as Range)}
          >
            {label}
          </button>
        ))}
      </div>
      {showsNotes.value && notes.length > 0 && <p class="hint">{notes.join(' ')}</p>}
    </header>
  )
}

interface MetricProps {
  readonly title: string
  readonly lines: readonly ChartLine[]
  readonly value: number | undefined
  readonly parts: (value: number) => [number: string, unit: string]
  /**
   * True for a metric that should be 0, such as failed requests. A nonzero value is then shown in a
   * warning color.
   */
  readonly isBad?: boolean
  /** Extra text that is shown beside the time while the user points at the chart. */
  readonly more?: string | undefined
  readonly children: ComponentChildren
}

function Metric({ title, lines, value, parts, isBad, more, children }: MetricProps) {
  const [number, unit] = value === undefined ? ['–', ''] : parts(value)
  const { time, point } = pointed.value ?? {}
  const captionParts = [time, point ? point.isPartial && 'partly known' : 'not known', more]
  return (
    <div>
      <h2>{title}</h2>
      <b class={isBad && value ? badClass.value : ''}>
        {number}
        <small>{unit}</small>
      </b>
      <Chart
        title={title}
        lines={lines}
        format={value => parts(value).join('')}
        tone={isBad ? badClass.value : ''}
      />
      <small class={time ? 'pointed' : ''}>
        {time ? captionParts.filter(Boolean).join(' · ') : children}
      </small>
    </div>
  )
}

function clientErrorsText(): string {
  const { clientErrors = 0 } = charts.value.response?.series ?? {}
  return appendMeasuredPeriod(
    clientErrors > 0 ? `${clientErrors.toLocaleString('en')} got a 4xx` : 'no 4xx',
  )
}

function failedRequestsText(): string {
  const failed = failedInRange.value
  return appendMeasuredPeriod(failed > 0 ? failed.toLocaleString('en') : 'none')
}

function waitingRequestsText(): string {
  const { points = [] } = charts.value.response?.series ?? {}
  const most = Math.max(0, ...points.map(({ waiting }) => waiting))
  return appendMeasuredPeriod(most > 0 ? `up to ${formatAmount(most)}` : 'none')
}

/**
 * Appends the measured period to `text`, as in `none in 10 min`. If the data has gaps, that period is
 * shorter than the selected range.
 */
function appendMeasuredPeriod(text: string): string {
  const { response } = charts.value
  if (response === undefined || past.value) return ''
  const knownMs = response.series.points.length * response.series.stepMs
  if (knownMs === 0) return 'not measured'
  const [first] = response.series.points
  if (knownMs > 0.97 * (response.untilMs - response.fromMs))
    return `${text} in ${RANGE_NAMES[response.range]}`
  return `${text} in ${formatDuration(Math.min(knownMs, response.untilMs - (first?.atMs ?? 0)))}${response.range === '10m' ? '' : ' measured'}`
}
