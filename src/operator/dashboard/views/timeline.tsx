/**
 * A timeline of the last hour, with a slider for selecting a past time. It is placed in the top bar so
 * that it doesn't cover any content.
 */
import { computed } from '@preact/signals'
import {
  contact,
  HOUR_MS,
  hour,
  liveReport,
  MINUTE_MS,
  nowMs,
  seconds,
  selectedTimeMs,
} from '../state.ts'
import { formatClockTime } from '../formatting.ts'
import { SHAPES } from './mark.tsx'

const HEIGHT = 26
/**
 * The slider normally covers an hour. While only a few minutes of history exist, it uses one of these
 * shorter time spans, so that the history isn't squeezed into one small spot.
 */
const SCALES = [
  { spanMs: 5 * MINUTE_MS, tickMs: MINUTE_MS },
  { spanMs: 20 * MINUTE_MS, tickMs: 5 * MINUTE_MS },
]
const FULL_HOUR_SCALE = { spanMs: HOUR_MS, tickMs: 10 * MINUTE_MS }
/** The minimum distance between two change markers, as a fraction of the slider's width. */
const MARK_SHARE = innerWidth < 760 ? 0.06 : 0.03
/**
 * Samples that are at least this far apart are drawn with a gap between them, because no agent was
 * running during that time.
 */
const GAP_MS = 30_000

/**
 * The time at the right edge of the timeline. It is rounded so that the graph moves only every ten
 * seconds.
 */
const endMs = computed(() => Math.ceil(nowMs.value / 10_000) * 10_000)
const scale = computed(() => {
  const oldest = [hour.value[0], liveReport.value?.changes.at(-1)].map(
    entry => entry?.atMs ?? endMs.value,
  )
  return SCALES.find(({ spanMs }) => endMs.value - Math.min(...oldest) < spanMs) ?? FULL_HOUR_SCALE
})

/** Lets the user select a past time, which the whole dashboard then shows. */
export function Timeline() {
  const atMs = selectedTimeMs.value
  const time = formatClockTime(atMs ?? nowMs.value, nowMs.value)
  const isLive = contact.value === 'live'
  const slide = (offsetSeconds: number) =>
    (selectedTimeMs.value =
      offsetSeconds === 0 ? undefined : Math.round(nowMs.value + offsetSeconds * 1000))
  return (
    <div class="time">
      {atMs === undefined ? (
        <p class="clock">
          <b>{isLive ? 'Live' : 'Not live'}</b> <small>{time}</small>
        </p>
      ) : (
        <button type="button" class="clock" onClick={() => slide(0)}>
          <b>{time}</b> <small>Back to live</small>
        </button>
      )}
      <div class="track">
        <TimelineGraph />
        <input
          type="range"
          min={-scale.value.spanMs / 1000}
          max={0}
          value={atMs === undefined ? 0 : Math.round((atMs - nowMs.value) / 1000)}
          title="Drag to look back"
          aria-label="Show the site as it was at this time"
          aria-valuetext={atMs === undefined ? 'now' : time}
          onInput={event => slide(event.currentTarget.valueAsNumber)}
        />
      </div>
    </div>
  )
}

function TimelineGraph() {
  const { spanMs, tickMs } = scale.value
  const toWidthFraction = (atMs: number) => 1 - (endMs.value - atMs) / spanMs
  const top = 1.9 * Math.max(1, ...hour.value.map(({ requests }) => requests))
  const newest = seconds.peek().slice(-1)
  const points = [...hour.value, ...newest.map(point => ({ ...point, atMs: endMs.value }))]
  // One unit on the x-axis is one second. Each ten-second segment starts at the height at which the
  // previous segment ended.
  const area = (name: 'requests' | 'failed') => {
    const toY = (value: number) => (HEIGHT - (value && Math.max(2, (HEIGHT * value) / top))).toFixed(1)
    const steps = points.map((point, index) => {
      const earlier = points[index - 1]
      const isJoined = earlier !== undefined && point.atMs - earlier.atMs < GAP_MS
      const from = isJoined ? earlier : { ...point, atMs: point.atMs - 10_000 }
      const [x1, x2] = [from, point].map(({ atMs }) =>
        Math.round((toWidthFraction(atMs) * spanMs) / 1000),
      )
      return `M${x1} ${HEIGHT}V${toY(from[name])}L${x2} ${toY(point[name])}V${HEIGHT}z`
    })
    return steps.join('')
  }
  const lastTickMs = Math.floor(endMs.value / tickMs) * tickMs
  const ticks = [0, 1, 2, 3, 4, 5]
    .map(index => lastTickMs - index * tickMs)
    .filter(atMs => Math.abs(toWidthFraction(atMs) - 0.5) < 0.48)
  const changes = liveReport.value?.changes.filter(({ atMs }) => toWidthFraction(atMs) > 0) ?? []
  const marks: typeof changes = []
  for (const change of changes.toSorted((a, b) => Number(b.isFault) - Number(a.isFault)))
    if (marks.every(({ atMs }) => Math.abs(atMs - change.atMs) >= MARK_SHARE * spanMs))
      marks.push(change)
  return (
    <svg aria-hidden="true">
      <rect class="ground" y={HEIGHT - 1} width="100%" height="1" />
      <svg viewBox={`0 0 ${spanMs / 1000} ${HEIGHT}`} height={HEIGHT} preserveAspectRatio="none">
        <path class="requests" d={area('requests')} />
        <path class="look" d={area('failed')} />
      </svg>
      {ticks.map(atMs => (
        <text key={atMs} class="tick" x={`${100 * toWidthFraction(atMs)}%`} y="39">
          {formatClockTime(atMs).slice(0, 5)}
        </text>
      ))}
      {marks.map(({ atMs, isFault }) => (
        <svg key={atMs} class={isFault ? 'event look' : 'event'} x={`${100 * toWidthFraction(atMs)}%`}>
          <path transform="translate(-6 -2) scale(.75)" d={SHAPES[isFault ? 'out' : 'change']} />
        </svg>
      ))}
    </svg>
  )
}
