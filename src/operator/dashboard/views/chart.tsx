/**
 * A time series chart. The user selects a time with the mouse, by touch or with the arrow keys, and all
 * charts then mark that time.
 */
import { computed, signal } from '@preact/signals'
import type { MetricPoint } from '../../../cluster/api/index.ts'
import { charts, details, MINUTE_MS, past, place, range } from '../state.ts'
import { summary } from '../summary.ts'
import { formatClockTime, DAY_MS, formatTimeWithOptionalDay } from '../formatting.ts'

export type ChartLine = 'requests' | 'clientErrors' | 'failed' | 'waiting' | 'medianMs' | 'p95Ms'

interface Props {
  readonly title: string
  /** The metrics to draw. The first is the chart's main line. */
  readonly lines: readonly ChartLine[]
  readonly format: (value: number) => string
  /**
   * The CSS class for a metric that shows a fault, such as failed requests. Such a metric is drawn as
   * bars. Empty for all other metrics.
   */
  readonly tone: string
}

/** The size of the SVG `viewBox`. */
const WIDTH = 1000
const HEIGHT = 100

/** The time that the user has selected in a chart. */
const pointedMs = signal<number>()
for (const choice of [place, range]) choice.subscribe(() => (pointedMs.value = undefined))

/**
 * The times at the chart's left and right edges. If there are less than ten minutes of data, the `10m`
 * range is shortened so that the data fills the width.
 */
const span = computed(() => {
  const { fromMs = 0, untilMs = 1, range, series } = charts.value.response ?? {}
  const firstMs = range === '10m' ? (series?.points[0]?.atMs ?? fromMs) : fromMs
  return { fromMs: Math.max(fromMs, Math.min(firstMs, untilMs - MINUTE_MS)), untilMs }
})

/**
 * The data point that is selected with the pointer or the time slider, and its formatted time. `point`
 * is undefined if there is no data for that time.
 */
export const pointed = computed(() => {
  const atMs = pointedMs.value ?? past.value?.atMs
  const series = charts.value.response?.series
  if (atMs === undefined || series === undefined) return undefined
  const point = series.points.find(point => point.atMs <= atMs && atMs < point.atMs + series.stepMs)
  return { point, time: formatTimeWithOptionalDay(point?.atMs ?? atMs, shouldShowDates()) }
})

/**
 * Draws a chart. The y-axis starts at 0, so that noise looks small. A dotted line marks when the alert
 * in the headline began, and a dashed line marks each deploy of the open application.
 */
export function Chart({ title, lines, format, tone }: Props) {
  const { points = [], stepMs = 1 } = charts.value.response?.series ?? {}
  const { fromMs, untilMs } = span.value
  const maxValue = Math.max(0, ...points.flatMap(point => lines.map(line => point[line] ?? 0)))
  const top = roundUp(maxValue)
  const toX = (atMs: number) => Math.round((WIDTH * (atMs - fromMs)) / (untilMs - fromMs))
  const toY = (value: number) => (HEIGHT * (1 - value / top)).toFixed(1)
  const mark = (atMs: number | undefined, name: string) =>
    atMs !== undefined &&
    atMs >= fromMs && <path class={name} d={`M${Math.min(WIDTH, toX(atMs))} 0V${HEIGHT}`} />
  const computeLineCoordinates = (line: ChartLine) =>
    splitIntoLineSegments(points, line, stepMs).map(run =>
      run.map(point => [
        Math.min(WIDTH, Math.max(0, toX(point.atMs + stepMs / 2))),
        toY(tone ? 0 : (point[line] ?? 0)),
      ]),
    )
  const point = ({ currentTarget, clientX }: PointerEvent) => {
    const { left, width } = (currentTarget as Element).getBoundingClientRect()
    pointedMs.value = clampToChartSpan(fromMs + ((clientX - left) / width) * (untilMs - fromMs))
  }
  const handleKeyDown = (event: KeyboardEvent) => {
    const steps = { ArrowLeft: -1, ArrowRight: 1, PageDown: -10, PageUp: 10, Home: -1e6, End: 1e6 }[
      event.key
    ]
    if (steps === undefined) return
    event.preventDefault()
    pointedMs.value = clampToChartSpan(
      (pointedMs.value ?? points.at(-1)?.atMs ?? untilMs) + steps * stepMs,
    )
  }
  const [main = 'requests'] = lines
  const value = pointed.value?.point?.[main]
  const bars = points
    .filter(point => tone && point[main])
    .map(
      ({ atMs, [main]: value = 0 }) =>
        `M${toX(atMs)} ${HEIGHT}V${toY(value)}H${Math.min(WIDTH, toX(atMs + stepMs))}V${HEIGHT}z`,
    )
  // Show seconds if the chart covers less than five minutes, because two labels could otherwise be
  // identical.
  const label = (atMs: number) =>
    shouldShowDates()
      ? formatTimeWithOptionalDay(atMs, true)
      : formatClockTime(atMs).slice(0, untilMs - fromMs < 5 * MINUTE_MS ? 8 : 5)
  return (
    <div class="chart">
      <small class="top-value">{maxValue > 0 && format(top)}</small>
      <svg
        viewBox={`0 0 ${WIDTH} ${HEIGHT}`}
        preserveAspectRatio="none"
        role="slider"
        tabindex={0}
        aria-label={`${title} over time`}
        aria-valuemin={fromMs}
        aria-valuemax={untilMs}
        aria-valuenow={pointedMs.value ?? untilMs}
        aria-valuetext={
          pointed.value
            ? `${pointed.value.time}: ${value === undefined ? 'not known' : format(value)}`
            : 'now'
        }
        onPointerDown={point}
        onPointerMove={point}
        onPointerLeave={({ pointerType }) => pointerType === 'mouse' && (pointedMs.value = undefined)}
        onBlur={() => (pointedMs.value = undefined)}
        onKeyDown={handleKeyDown}
      >
        <path class="grid" d={`${maxValue > 0 ? `M0 0H${WIDTH}` : ''}M0 ${HEIGHT}H${WIDTH}`} />
        <path
          class="gap"
          d={findGaps(points, stepMs)
            .map(([from, to]) => `M${toX(from)} 0H${toX(to)}V${HEIGHT}H${toX(from)}z`)
            .join('')}
        />
        <path
          class="area"
          d={computeLineCoordinates(main)
            .map(run => `M${run[0]?.[0]} ${HEIGHT}L${run.join(' ')}V${HEIGHT}z`)
            .join('')}
        />
        {lines.map(line => (
          <path
            key={line}
            class={line === main ? 'line' : 'line second'}
            d={computeLineCoordinates(line)
              .map(run => `M${run.join(' ')}h0`)
              .join('')}
          />
        ))}
        <path class={`bars ${tone}`} d={bars.join('')} />
        {details.value.response?.deploys.map(({ atMs, outcome }) =>
          mark(atMs, outcome === 'failed' ? 'deploy look' : 'deploy'),
        )}
        {mark(summary.value.alert?.sinceMs, 'since')}
        {mark(pointedMs.value ?? past.value?.atMs, 'pointer')}
      </svg>
      {charts.value.response && (
        <small class="axis">
          <span>{label(fromMs)}</span>
          <span>{label((fromMs + untilMs) / 2)}</span>
          <span>now</span>
        </small>
      )}
    </div>
  )
}

/** Returns true if the chart covers more than half a day, so that its labels need dates. */
function shouldShowDates(): boolean {
  return span.value.untilMs - span.value.fromMs > DAY_MS / 2
}

function clampToChartSpan(atMs: number): number {
  return Math.round(Math.min(span.value.untilMs - 1, Math.max(span.value.fromMs, atMs)))
}

/**
 * Splits the points into runs of consecutive points. A run ends at each time step that has no value for
 * `line`.
 */
function splitIntoLineSegments(
  points: readonly MetricPoint[],
  line: ChartLine,
  stepMs: number,
): MetricPoint[][] {
  const runs: MetricPoint[][] = []
  for (const point of points.filter(point => point[line] !== undefined)) {
    const run = runs.at(-1) ?? []
    if (point.atMs - (run.at(-1)?.atMs ?? -Infinity) < 1.5 * stepMs) run.push(point)
    else runs.push([point])
  }
  return runs
}

/**
 * Returns the time spans that have no data. The latest two time steps don't count as a gap, because
 * their data may still arrive.
 */
function findGaps(points: readonly MetricPoint[], stepMs: number): (readonly [number, number])[] {
  const { fromMs, untilMs } = span.value
  const starts = [...points.map(({ atMs }) => atMs), untilMs - 2 * stepMs]
  return starts
    .map((atMs, index) => [Math.max(fromMs, (starts[index - 1] ?? 0) + stepMs), atMs] as const)
    .filter(([from, to]) => to - from >= stepMs)
}

/** Rounds `value` up to a round number, such as 150, 200 or 300. */
function roundUp(value: number): number {
  if (value <= 1) return 1
  const unit = 10 ** Math.floor(Math.log10(value))
  const steps = [1, 1.5, 2, 3, 4, 6, 8].map(step => step * unit).filter(Number.isInteger)
  return steps.find(step => step >= value) ?? 10 * unit
}
