import type {
  HealthReport,
  TrafficMetrics,
  ReportPool,
  ReportServer,
  ScaleReport,
} from '../../../cluster/api/index.ts'
import { describeReplicasByHost } from '../../../cluster/api/scale-text.ts'
import { getApplicationPrefix } from '../../../cluster/tags/tags.ts'
import { linkTo } from '../drivers/url-fragment.ts'
import { openEntry } from '../entries.ts'
import {
  listMatchingServers,
  hasManyPools,
  formatInRotationCount,
  isServerFailing,
  serverDisplayName,
  serverFullName,
  openPool,
} from '../pools.ts'
import { matchesSearch, past, report, traffic } from '../state.ts'
import { badClass } from '../summary.ts'
import { formatAmount, formatDurationParts } from '../formatting.ts'
import { troubledWorkers } from '../workers.ts'
import { openCard, openId } from './card.tsx'
import { Mark, chooseServerShape } from './mark.tsx'

/**
 * The maximum number of server rows per pool in each view. In a larger pool, only the servers that need
 * attention or are out of rotation get a row, and the others are shown as dots.
 */
const ROWS_MAX = { overview: 6, pool: 16 }

export function Pool({ pool }: { pool: ReportPool }) {
  const scale = report.value?.scale?.filter(report => report.pool === pool.name) ?? []
  const found = listMatchingServers(pool)
  const rowsMax = openPool.value ? ROWS_MAX.pool : ROWS_MAX.overview
  const rows = found.length > rowsMax ? listTroubledOrUnreadyServers(found).slice(0, rowsMax) : found
  const dots = found.filter(server => !rows.includes(server))
  const isNew =
    pool.servers.length + scale.length === 0 && !openEntry.value?.application && !hasManyPools.value
  return (
    <div class="pool">
      <h2>
        {openPool.value ? <span>Servers</span> : <a href={linkTo({ pool: pool.name })}>{pool.title}</a>}
        <small>{formatInRotationCount([pool])}</small>
      </h2>
      {scale.map(report => (
        <Replicas key={report.name} report={report} title={pool.name} />
      ))}
      {rows.map(server => (
        <Row key={server.id} server={server} />
      ))}
      {dots.length > 0 && <ServerDots servers={dots} />}
      {isNew && pool.title === pool.name && (
        <p class="nothing">
          A server appears here when a host has a service with <code>pool: {pool.name}</code>
        </p>
      )}
    </div>
  )
}

/** Returns the servers that need attention, followed by the other servers that are out of rotation. */
function listTroubledOrUnreadyServers(servers: readonly ReportServer[]): ReportServer[] {
  return [
    ...servers.filter(({ id, needsLook }) => needsLook || isServerFailing(id)),
    ...servers.filter(({ needsLook, state }) => !needsLook && state !== 'ready'),
  ]
}

/**
 * Shows the services that have a `scale` setting but are not in any pool of this load balancer. An
 * application's services appear only in that application's view.
 */
export function Workers({
  report: { scale = [], pools, applications = [] },
}: {
  report: HealthReport
}) {
  const findApplication = (service: string) =>
    applications.find(({ name }) => name === getApplicationPrefix(service))
  const entry = openEntry.value
  if (entry !== undefined && entry.application === undefined) return null
  return scale
    .filter(
      ({ name, pool }) =>
        matchesSearch(name) &&
        findApplication(name) === entry?.application &&
        !pools.some(other => other.name === pool),
    )
    .map(worker => (
      <div key={worker.name} class="pool worker">
        <h2>
          <span>{worker.name}</span>
          <small>{`${worker.serving} of ${worker.desired} running`}</small>
        </h2>
        <Replicas report={worker} title={worker.name} />
      </div>
    ))
}

export function TroubledWorkers() {
  const found = troubledWorkers.value.filter(({ name, member }) => matchesSearch(name, member))
  if (found.length === 0) return null
  return (
    <div class="pool worker">
      <h2>Workers with alerts</h2>
      {found.map(worker => (
        <Row key={worker.id} server={worker} />
      ))}
    </div>
  )
}

/**
 * Shows the number of replicas, the reason for that number, and the hosts that run them. `title` is
 * removed from the start of the sentence, because the heading already shows it.
 */
function Replicas({ report: { sentence, hosts }, title }: { report: ScaleReport; title: string }) {
  return (
    <p class="replicas">
      <span>{sentence.startsWith(`${title}: `) ? sentence.slice(title.length + 2) : sentence}</span>
      <small>{describeReplicasByHost(hosts)}</small>
    </p>
  )
}

/**
 * Returns the combined traffic metrics of the given servers, or undefined if none of them was measured.
 */
export function sumServerMetrics(ids: readonly string[]): Omit<TrafficMetrics, 'waiting'> | undefined {
  const all = ids.flatMap(id => traffic.value?.servers?.[id] ?? [])
  if (all.length <= 1) return all[0]
  const sum = (part: (metrics: TrafficMetrics) => number) =>
    all.reduce((total, metrics) => total + part(metrics), 0)
  return { requests: sum(metrics => metrics.requests), failed: sum(metrics => metrics.failed) }
}

function Row({ server }: { server: ReportServer }) {
  const { id, note, state, needsLook, isSlow, container, isBackup, weight } = server
  const port = serverFullName(server).slice(serverDisplayName(server).length + 1)
  const facts = [
    container?.host,
    port && `port ${port}`,
    isBackup && 'backup',
    weight !== undefined && `weight ${weight}`,
  ]
  return (
    <button
      type="button"
      class={`server ${isServerFailing(id) ? badClass.value : needsLook ? 'look' : ''}`}
      data-id={id}
      aria-expanded={openId.value === id}
      onClick={() => openCard(id)}
    >
      <Mark shape={isServerFailing(id) ? 'look' : chooseServerShape(server)} />
      <b>{serverDisplayName(server)}</b>
      {facts.some(Boolean) && <small class="facts">{facts.filter(Boolean).join(' · ')}</small>}
      <small class="note">{note || (state === 'ready' ? '' : state)}</small>
      <TrafficNumbers ids={[id]} isSlow={isSlow} isExpected={state === 'ready' && note === ''} />
    </button>
  )
}

/** Shows servers as dots. The whole group is one tab stop, and the arrow keys move between the dots. */
function ServerDots({ servers }: { servers: readonly ReportServer[] }) {
  const move = (event: KeyboardEvent) => {
    const { nextElementSibling: next, previousElementSibling: previous } = event.target as Element
    const target = { ArrowRight: next, ArrowLeft: previous }[event.key]
    if (target instanceof HTMLElement) target.focus()
  }
  return (
    <div class="dots">
      <div role="toolbar" aria-label="Other servers" onKeyDown={move}>
        {servers.map((server, index) => (
          <button
            key={server.id}
            type="button"
            class={server.needsLook ? 'look' : ''}
            data-id={server.id}
            tabIndex={index === 0 ? 0 : -1}
            title={`${serverFullName(server)} ${server.note}`.trim()}
            aria-label={`${serverFullName(server)} ${server.note}`.trim()}
            aria-expanded={openId.value === server.id}
            onClick={() => openCard(server.id)}
          >
            <Mark shape={isServerFailing(server.id) ? 'look' : chooseServerShape(server)} />
          </button>
        ))}
      </div>
      <TrafficNumbers ids={servers.map(({ id }) => id)} />
    </div>
  )
}

function TrafficNumbers({
  ids,
  isSlow,
  isExpected,
}: {
  ids: readonly string[]
  isSlow?: boolean | undefined
  isExpected?: boolean
}) {
  const metrics = sumServerMetrics(ids)
  if (metrics === undefined)
    return isExpected && !past.value ? (
      <span class="numbers">
        <small>not measured</small>
      </span>
    ) : null
  return (
    <span class="numbers">
      {metrics.failed > 0 && (
        <small class={badClass.value}>{formatAmount(metrics.failed)}/s failing</small>
      )}
      <span>
        {formatAmount(metrics.requests)}
        <small>/s</small>
      </span>
      <span class={isSlow ? 'look' : ''} title={metrics.times ? 'Median response time' : undefined}>
        <Time ms={metrics.times?.medianMs ?? metrics.responseMs} />
      </span>
    </span>
  )
}

export function Time({ ms }: { ms: number | undefined }) {
  if (ms === undefined) return null
  const [amount, unit] = formatDurationParts(ms)
  return (
    <>
      {amount}
      <small>{unit}</small>
    </>
  )
}
