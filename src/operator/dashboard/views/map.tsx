/**
 * The traffic map, whose bands show how requests flow from the site's addresses through the load
 * balancers to the servers.
 */
import { type Signal, useSignal } from '@preact/signals'
import { useLayoutEffect, useRef } from 'preact/hooks'
import type { ReportBalancer, HealthReport } from '../../../cluster/api/index.ts'
import { listMatchingServers, computePoolMetrics, openPool } from '../pools.ts'
import {
  isDown,
  matchesSearch,
  minute,
  past,
  readyIds,
  report,
  sample,
  search,
  traffic,
} from '../state.ts'
import { badClass } from '../summary.ts'
import { formatAmount } from '../formatting.ts'
import { sumServerMetrics, Pool } from './pool.tsx'

/**
 * The width of a traffic band at the highest recent request rate. A band of this width fits into a load
 * balancer's box.
 */
const BAND_PX = 50

/**
 * The start and end positions of the bands that visualize the traffic, in pixels from the top left
 * corner of the map.
 */
interface MapLayout {
  readonly start: number
  readonly y: number
  readonly balancers: readonly Box[]
  readonly rows: readonly (Box & { readonly ids: readonly string[] })[]
}

type Point = readonly [x: number, y: number]

interface Box {
  readonly left: number
  readonly right: number
  readonly y: number
}

/**
 * Draws the path that requests take, from the site's addresses through the load balancers to the pools.
 */
export function TrafficMap({ report: { addresses, balancers, pools } }: { report: HealthReport }) {
  const map = useRef<HTMLElement>(null)
  const places = useSignal<MapLayout | undefined>(undefined)
  useLayoutEffect(() => {
    const element = map.current as HTMLElement
    const observer = new ResizeObserver(() => (places.value = measureLayout(element)))
    observer.observe(element) // This also triggers the first measurement.
    return () => observer.disconnect()
  })
  const found = pools.filter(pool =>
    openPool.value
      ? pool.name === openPool.value
      : matchesSearch(pool.title) || listMatchingServers(pool).length > 0,
  )
  return (
    <section class="map" ref={map} aria-label="Where traffic goes">
      <TrafficBands places={places} />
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
        <Balancers balancers={balancers} />
      </div>
      <div class="pools">
        {found.map(pool => (
          <Pool key={pool.name} pool={pool} />
        ))}
        {found.length === 0 && (
          <p class="nothing">{search.value ? 'No matching server.' : 'There are no pools yet.'}</p>
        )}
      </div>
    </section>
  )
}

export function Balancers({ balancers }: { balancers: readonly ReportBalancer[] }) {
  return (
    <div class="balancers">
      {balancers.map(balancer => (
        <Balancer key={balancer.name} {...balancer} isOnly={balancers.length === 1} />
      ))}
    </div>
  )
}

function Balancer({ name, problem, isDown, isOnly }: ReportBalancer & { isOnly: boolean }) {
  const requests = sample.value?.balancers[name]
  // A load balancer's metrics cover all of its pools, so they are hidden when only one of several pools
  // is open.
  const includesOtherPools = openPool.value !== undefined && report.value?.pools.length !== 1
  const waiting = isOnly && !includesOtherPools ? (traffic.value?.total.waiting ?? 0) : 0
  const isMissing = sample.value?.missing?.some(other => other.name === name)
  const rate = isMissing
    ? 'no metrics'
    : requests !== undefined &&
      !includesOtherPools &&
      (requests ? `${formatAmount(requests)}/s` : 'no requests')
  const troubleClass = isDown || waiting > 0 ? badClass.value : problem === undefined ? '' : 'look'
  const held = report.value?.sharedAddresses?.filter(({ active }) => active.includes(name)) ?? []
  return (
    <div class={`balancer ${requests || isOnly ? 'busy' : ''} ${troubleClass}`}>
      <b title={name}>{name}</b>
      <small>{waiting > 0 ? `${formatAmount(waiting)} waiting` : (problem ?? rate)}</small>
      {held.length > 0 && <small>holds {held.map(({ ip }) => ip).join(', ')}</small>}
    </div>
  )
}

/**
 * Draws the traffic as bands whose width shows the request rate. The part of a band that stands for
 * failed requests has a warning color. Waiting requests widen only the bands that lead to the load
 * balancers. The traffic is divided among the load balancers in proportion to the requests that each of
 * them handles.
 */
function TrafficBands({ places }: { places: Signal<MapLayout | undefined> }) {
  if (places.value === undefined) return null
  const { start, y, balancers, rows } = places.value
  const pool = openPool.value
  const {
    requests = 0,
    failed = 0,
    waiting = 0,
  } = (pool ? computePoolMetrics(pool) : traffic.value?.total) ?? {}
  const rates = rows.map(({ ids }) => sumServerMetrics(ids) ?? { requests: 0, failed: 0 })
  const sum = rates.reduce((total, rate) => total + rate.requests, 0)
  const earlier = minute.value.map(({ total, pools }) => (pool ? pools[pool] : total)?.requests ?? 0)
  const scale = BAND_PX / Math.max(10, sum, requests, ...earlier)
  const incomingWidth = Math.min(BAND_PX, (requests + waiting) * scale)
  const paths = { all: '', bad: '' }
  const draw = (from: Point, to: Point, width: number, badShare: number) => {
    if (width > 0) paths.all += buildBandPath(from, to, width)
    if (width > 0 && badShare > 0) paths.bad += buildBandPath(from, to, width * Math.min(1, badShare))
  }
  let incomingTop = y - incomingWidth / 2
  for (const [index, share] of computeBalancerShares().entries()) {
    const { left = 0, right = 0, y: middle = 0 } = balancers[index] ?? {}
    const from: Point = [start, incomingTop]
    draw(
      from,
      [left + 6, middle - (incomingWidth * share) / 2],
      incomingWidth * share,
      (failed + waiting) / (requests + waiting),
    )
    incomingTop += incomingWidth * share
    let top = middle - (sum * scale * share) / 2
    for (const [at, { requests, failed }] of rates.entries()) {
      const { left: end = 0, y: rowY = 0 } = rows[at] ?? {}
      const width = requests * scale * share
      draw([right - 6, top], [end, rowY - width / 2], width, failed / requests)
      top += width
    }
  }
  // There is no traffic sample for a past time, so draw dotted lines to the servers that were in
  // rotation.
  const unmeasured = rows.filter(
    ({ ids }) => past.value && !isDown.value && ids.some(id => readyIds.value.has(id)),
  )
  return (
    <svg aria-hidden="true">
      <path d={paths.all} />
      <path class={badClass.value} d={paths.bad} />
      <path
        class="unmeasured"
        d={unmeasured.map(row => buildLinePath(balancers[0] ?? row, row)).join('')}
      />
    </svg>
  )
}

/**
 * Returns each load balancer's share of all requests, from 0 to 1. Returns `[1]` if there are no
 * requests.
 */
function computeBalancerShares(): number[] {
  const rates = report.value?.balancers.map(({ name }) => sample.value?.balancers[name] ?? 0) ?? []
  const sum = rates.reduce((total, rate) => total + rate, 0)
  return sum > 0 ? rates.map(rate => rate / sum) : [1]
}

function buildLinePath(from: Box, to: Box): string {
  const middle = (from.right + to.left) / 2
  return `M${from.right} ${from.y}C${middle} ${from.y} ${middle} ${to.y} ${to.left} ${to.y}`
}

/** Returns the SVG path of a curved band. The two points are the ends of its upper edge. */
function buildBandPath([x1, y1]: Point, [x2, y2]: Point, width: number): string {
  const middle = (x1 + x2) / 2
  const curve = (from: number, x: number, to: number) => `C${middle} ${from} ${middle} ${to} ${x} ${to}`
  return `M${x1} ${y1}${curve(y1, x2, y2)}v${width}${curve(y2 + width, x1, y1 + width)}Z`
}

function measureLayout(map: HTMLElement): MapLayout | undefined {
  const corner = map.getBoundingClientRect()
  const measureBox = (element: Element): Box => {
    const { left, right, top, height } = element.getBoundingClientRect()
    return { left: left - corner.left, right: right - corner.left, y: top - corner.top + height / 2 }
  }
  const addresses = map.querySelector('.addresses')
  if (addresses === null) return undefined
  const rows = [...map.querySelectorAll<HTMLElement>('.server, .dots')].map(row => {
    const buttons = [row, ...row.querySelectorAll('button')]
    return { ...measureBox(row), ids: buttons.flatMap(({ dataset }) => dataset['id'] ?? []) }
  })
  const { right, y } = measureBox(addresses)
  return {
    start: right + 14,
    y,
    balancers: [...map.querySelectorAll('.balancer')].map(measureBox),
    rows,
  }
}
