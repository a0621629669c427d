/** The way of the traffic: from the addresses through the balancer to the servers. */
import { type Signal, useSignal } from '@preact/signals'
import { useLayoutEffect, useRef } from 'preact/hooks'
import type { ReportBalancer, HealthReport } from '../../api/index.ts'
import { badClass, isDown, isFound, past, readyIds, recent, sample, search, traffic } from '../state.ts'
import { amount } from '../words.ts'
import { figuresOf, foundIn, Pool, Workers } from './pool.tsx'

/** The band of the busiest recent second has this width. It fits the balancer's box. */
const BAND_PX = 50

/** The ends of the bands, in pixels from the corner of the map. */
interface Places {
  readonly start: number
  readonly balancer: Box
  readonly rows: readonly (Box & { readonly ids: readonly string[] })[]
}

interface Box {
  readonly left: number
  readonly right: number
  readonly y: number
}

/** Draws the way of requests: addresses, balancers, pools. */
export function TrafficMap({
  report: { addresses, balancers, pools, scale = [] },
}: {
  report: HealthReport
}) {
  const map = useRef<HTMLElement>(null)
  const places = useSignal<Places | undefined>(undefined)
  useLayoutEffect(() => {
    const element = map.current as HTMLElement
    const observer = new ResizeObserver(() => (places.value = measure(element)))
    observer.observe(element) // reports at once, too
    return () => observer.disconnect()
  })
  const found = pools.filter(pool => search.value === '' || foundIn(pool).length > 0)
  const workers = scale.filter(
    ({ name, pool }) => isFound(name) && !pools.some(other => other.name === pool),
  )
  return (
    <section class="map" ref={map} aria-label="Where traffic goes">
      <Bands places={places} />
      <div class="entry">
        <div class="addresses">
          <b>Users</b>
          {addresses.slice(0, 2).map(address => (
            <small key={address}>{address.replace(/^:/, 'port ')}</small>
          ))}
          {addresses.length > 2 && (
            <small title={addresses.join(' ')}>and {addresses.length - 2} more</small>
          )}
        </div>
        <div class="balancers">
          {balancers.map((balancer, index) => (
            <Balancer key={balancer.name} {...balancer} isOwn={index === 0} />
          ))}
        </div>
      </div>
      <div class="pools">
        {found.map(pool => (
          <Pool key={pool.name} pool={pool} scale={scale.filter(report => report.pool === pool.name)} />
        ))}
        {workers.map(report => (
          <Workers key={report.name} report={report} />
        ))}
        {found.length + workers.length === 0 && (
          <p class="nothing">{search.value ? 'No server is found.' : 'There is no pool yet.'}</p>
        )}
      </div>
    </section>
  )
}

function Balancer({ name, problem, isDown, isOwn }: ReportBalancer & { isOwn: boolean }) {
  const requests = isOwn ? traffic.value?.total.requests : sample.value?.balancers[name]
  const waiting = isOwn ? (traffic.value?.total.waiting ?? 0) : 0
  const rate = requests === undefined ? 'balancer' : requests ? `${amount(requests)}/s` : 'no requests'
  const troubleClass = isDown || waiting > 0 ? badClass.value : problem === undefined ? '' : 'look'
  return (
    <div class={`balancer ${isOwn ? 'own' : ''} ${troubleClass}`}>
      <b title={name}>{name}</b>
      <small>{waiting > 0 ? `${amount(waiting)} waiting` : (problem ?? rate)}</small>
    </div>
  )
}

/** The width of a band is requests a second. Waiting requests widen only the band to the balancer. */
function Bands({ places }: { places: Signal<Places | undefined> }) {
  if (places.value === undefined) return null
  const { start, balancer, rows } = places.value
  const { requests = 0, waiting = 0 } = traffic.value?.total ?? {}
  const rates = rows.map(({ ids }) => figuresOf(ids)?.requests ?? 0)
  const sum = rates.reduce((total, rate) => total + rate, 0)
  const scale = BAND_PX / Math.max(10, sum, requests, ...recent.value.map(point => point.requests))
  let top = balancer.y - (sum * scale) / 2
  const bands = rows.map((row, index) => {
    const width = (rates[index] ?? 0) * scale
    top += width
    return width > 0 ? band(balancer.right - 6, top - width / 2, row.left, row.y, width) : ''
  })
  // The past has a sample only for each tenth second. A server can have come in between.
  const unmeasured = rows.filter(
    ({ ids }, index) =>
      past.value && !isDown.value && !rates[index] && ids.some(id => readyIds.value.has(id)),
  )
  const coming = Math.min(BAND_PX, (requests + waiting) * scale)
  return (
    <svg aria-hidden="true">
      <path d={band(start, balancer.y, balancer.left + 6, balancer.y, coming) + bands.join('')} />
      <path class="unmeasured" d={unmeasured.map(row => line(balancer, row)).join('')} />
    </svg>
  )
}

function line(from: Box, to: Box): string {
  const middle = (from.right + to.left) / 2
  return `M${from.right} ${from.y}C${middle} ${from.y} ${middle} ${to.y} ${to.left} ${to.y}`
}

function band(x1: number, y1: number, x2: number, y2: number, width: number): string {
  const [middle, half] = [(x1 + x2) / 2, width / 2]
  const curve = (from: number, x: number, to: number) => `C${middle} ${from} ${middle} ${to} ${x} ${to}`
  return `M${x1} ${y1 - half}${curve(y1 - half, x2, y2 - half)}v${width}${curve(y2 + half, x1, y1 + half)}Z`
}

function measure(map: HTMLElement): Places | undefined {
  const corner = map.getBoundingClientRect()
  const boxOf = (element: Element): Box => {
    const { left, right, top, height } = element.getBoundingClientRect()
    return { left: left - corner.left, right: right - corner.left, y: top - corner.top + height / 2 }
  }
  const [addresses, balancer] = [map.querySelector('.addresses'), map.querySelector('.own')]
  if (addresses === null || balancer === null) return undefined
  const rows = [...map.querySelectorAll<HTMLElement>('.server, .dots')].map(row => {
    const buttons = [row, ...row.querySelectorAll('button')]
    return { ...boxOf(row), ids: buttons.flatMap(({ dataset }) => dataset['id'] ?? []) }
  })
  return { start: boxOf(addresses).right + 14, balancer: boxOf(balancer), rows }
}
