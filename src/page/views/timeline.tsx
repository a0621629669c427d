/** The last hour, with a slider to look back. */
import { computed } from '@preact/signals'
import { contact, HOUR_MS, hour, liveSite, MINUTE_MS, nowMs, wantedMs } from '../state.ts'
import { clock } from '../words.ts'
import { SHAPES } from './mark.tsx'

const [WIDTH, HEIGHT] = [3600, 38]
const TICK_MS = 10 * MINUTE_MS
/** Of marks that are closer, only one is drawn. */
const MARK_MS = 45_000

/** The picture moves only each ten seconds. */
const endMs = computed(() => Math.ceil(nowMs.value / 10_000) * 10_000)

export function Timeline() {
  const atMs = wantedMs.value
  const time = clock(atMs ?? nowMs.value, nowMs.value)
  const isLive = contact.value === 'live'
  const slide = (backS: number) =>
    (wantedMs.value = backS === 0 ? undefined : Math.round(nowMs.value + backS * 1000))
  return (
    <footer class="time">
      <div>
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
          <Picture />
          <input
            type="range"
            min={-HOUR_MS / 1000}
            max={0}
            value={atMs === undefined ? 0 : Math.round((atMs - nowMs.value) / 1000)}
            aria-label="Show the site as it was at this time"
            aria-valuetext={atMs === undefined ? 'now' : time}
            onInput={event => slide(event.currentTarget.valueAsNumber)}
          />
        </div>
      </div>
    </footer>
  )
}

function Picture() {
  const shareOf = (atMs: number) => 1 - (endMs.value - atMs) / HOUR_MS
  const top = 1.5 * Math.max(1, ...hour.value.map(({ requests }) => requests))
  const area = (name: 'requests' | 'failed') =>
    hour.value
      .filter(one => one[name] > 0)
      .map(one => {
        const height = Math.max(2, (HEIGHT * one[name]) / top).toFixed(1)
        return `M${Math.round(WIDTH * shareOf(one.atMs))} ${HEIGHT}v-${height}h-12V${HEIGHT}z`
      })
      .join('')
  const lastTickMs = Math.floor(endMs.value / TICK_MS) * TICK_MS
  const ticks = [0, 1, 2, 3, 4, 5]
    .map(index => lastTickMs - index * TICK_MS)
    .filter(atMs => Math.abs(shareOf(atMs) - 0.5) < 0.48)
  const changes = liveSite.value?.changes.filter(({ atMs }) => shareOf(atMs) > 0) ?? []
  const marks = changes
    .toSorted((a, b) => Number(b.isTrouble) - Number(a.isTrouble))
    .filter(
      (one, index, all) => !all.slice(0, index).some(({ atMs }) => Math.abs(atMs - one.atMs) < MARK_MS),
    )
  return (
    <svg aria-hidden="true">
      <rect class="ground" y={HEIGHT - 1} width="100%" height="1" />
      <svg viewBox={`0 0 ${WIDTH} ${HEIGHT}`} height={HEIGHT} preserveAspectRatio="none">
        <path class="requests" d={area('requests')} />
        <path class="look" d={area('failed')} />
      </svg>
      <text class="advice" x="8" y="31">
        Drag to look back
      </text>
      {ticks.map(atMs => (
        <text key={atMs} class="tick" x={`${100 * shareOf(atMs)}%`} y="53">
          {clock(atMs).slice(0, 5)}
        </text>
      ))}
      {marks.map(({ atMs, isTrouble }) => (
        <svg key={atMs} class={isTrouble ? 'event look' : 'event'} x={`${100 * shareOf(atMs)}%`}>
          <path transform="translate(-7 -2) scale(.875)" d={SHAPES[isTrouble ? 'out' : 'change']} />
        </svg>
      ))}
    </svg>
  )
}
