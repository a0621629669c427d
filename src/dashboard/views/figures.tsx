/** The four figures, each with a line of its last ten minutes. */
import type { Figures as Values } from '../../api/index.ts'
import { badClass, MINUTE_MS, recent, shownMs, report, traffic } from '../state.ts'
import { amount, clock, duration } from '../words.ts'

type Name = keyof Values

const [WIDTH, HEIGHT] = [120, 28]
/** The figures "before the trouble" are the mean of this time. It ends early, because a slow server is found late. */
const BEFORE_MS = { from: 90_000, to: 30_000 }

/** Shows the figures of the traffic. */
export function Figures() {
  const { node, balancers = [] } = report.value ?? {}
  return (
    <section class="figures" aria-label="Traffic">
      <Figure
        name="requests"
        title={balancers.length > 1 ? `Requests at ${node}` : 'Requests'}
        unit="/s"
      />
      <Figure name="failed" title="Errors" unit="/s" />
      <Figure name="answerMs" title="Answer time" unit=" ms" />
      <Figure name="waiting" title="Waiting for a server" unit="" />
    </section>
  )
}

function Figure({ name, title, unit }: { name: Name; title: string; unit: string }) {
  const value = traffic.value?.total[name]
  const countsTrouble = name === 'failed' || name === 'waiting'
  const { sinceMs } = report.value?.verdict ?? {}
  return (
    <div>
      <h2>{title}</h2>
      <b class={countsTrouble && value ? badClass.value : ''}>
        {amount(value)}
        {value !== undefined && <small>{unit}</small>}
      </b>
      <Line name={name} countsTrouble={countsTrouble} sinceMs={sinceMs} />
      <small>{countsTrouble ? lastTimeOf(name, unit) : usualOf(name, unit, sinceMs)}</small>
    </div>
  )
}

/** The line begins at 0, so that noise looks small. The dotted mark is the start of the trouble. */
function Line({
  name,
  countsTrouble,
  sinceMs,
}: {
  name: Name
  countsTrouble: boolean
  sinceMs: number | undefined
}) {
  const spanMs = Math.max(MINUTE_MS, knownMs())
  const xOf = (atMs: number) => Math.round(WIDTH * (1 - (shownMs.value - atMs) / spanMs))
  const columns = new Map<number, number[]>()
  for (const { atMs, [name]: value } of recent.value)
    if (value !== undefined) columns.set(xOf(atMs), [...(columns.get(xOf(atMs)) ?? []), value])
  // A mean would hide one bad second.
  const points = [...columns].map(([x, all]) => ({
    x,
    value: countsTrouble ? Math.max(...all) : mean(all),
  }))
  const top = 1.4 * Math.max(1, ...points.map(({ value }) => value))
  const gap = (WIDTH * (spanMs > 2 * MINUTE_MS ? 15_000 : 5_000)) / spanMs
  const path = points.map(({ x, value }, index) => {
    const isJoined = x - (points[index - 1]?.x ?? -Infinity) <= gap
    return `${isJoined ? 'L' : 'M'}${x} ${((HEIGHT - 1) * (1 - value / top)).toFixed(1)}h0`
  })
  return (
    <svg viewBox={`0 0 ${WIDTH} ${HEIGHT}`} preserveAspectRatio="none" aria-hidden="true">
      {sinceMs !== undefined && <path class="since" d={`M${xOf(sinceMs)} 0V${HEIGHT}`} />}
      <path d={path.join('')} />
    </svg>
  )
}

function lastTimeOf(name: Name, unit: string): string {
  if (recent.value.length === 0 || traffic.value === undefined) return 'not measured'
  if (traffic.value.total[name]) {
    const most = Math.max(traffic.value.total[name], ...recent.value.map(point => point[name] ?? 0))
    return `peak ${amount(most)}${unit}`
  }
  const last = recent.value.findLast(point => point[name])
  return last ? `last at ${clock(last.atMs)}` : `none in ${duration(knownMs())}`
}

function usualOf(name: Name, unit: string, sinceMs = 0): string {
  const valuesOf = (points: typeof recent.value) => points.flatMap(point => point[name] ?? [])
  const before = valuesOf(
    recent.value.filter(({ atMs }) => atMs > sinceMs - BEFORE_MS.from && atMs < sinceMs - BEFORE_MS.to),
  )
  if (before.length > 0) return `${amount(mean(before))}${unit} before the trouble`
  if (traffic.value === undefined) return 'not measured'
  if (traffic.value.total[name] === undefined) return 'too few answers'
  const all = valuesOf(recent.value)
  return all.length > 0 ? `mean ${amount(mean(all))}${unit} in ${duration(knownMs())}` : ''
}

/** The length of the time for which the page has figures. */
function knownMs(): number {
  return Math.max(1000, shownMs.value - (recent.value[0]?.atMs ?? shownMs.value))
}

function mean(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length
}
