/** The lists of running jobs, recent changes, container labels that have no effect, and routes. */
import { useSignal } from '@preact/signals'
import type { HealthReport, ReportChange, ReportJob, ReportRoute } from '../../../cluster/api/index.ts'
import { formatDuration } from '../../../base/tools/format.ts'
import { computePoolMetrics, openPool, findPoolTitle } from '../pools.ts'
import { matchesSearch, past, shownMinuteMs, selectedTimeMs } from '../state.ts'
import { badClass } from '../summary.ts'
import { formatAmount, formatClockTime, DAY_MS, toFullSentence } from '../formatting.ts'
import { Action } from './action.tsx'
import { Mark } from './mark.tsx'
import { Text } from './text.tsx'

const CHANGES_SHOWN = 5
const ROUTES_SHOWN = 8
const LABELS_SHOWN = 3
/**
 * A certificate is highlighted when it expires in less than this time. `muster doctor` uses the same
 * limit.
 */
const CERTIFICATE_WARNING_MS = 14 * DAY_MS

/** Lists the drains, restarts and deploys that are in progress. */
export function Jobs({ jobs }: { jobs: readonly ReportJob[] }) {
  return (
    <section class="jobs">
      <h2>{past.value ? 'Running then' : 'Running now'}</h2>
      {jobs.length === 0 && <small>No drain, restart or deploy</small>}
      {jobs.map(({ title, note, progress, stop }) => (
        <div class="job" key={title}>
          <b>{title}</b>
          {progress !== undefined && <progress value={progress} aria-label={title} />}
          <small>{note}</small>
          {stop && <Action {...stop} />}
        </div>
      ))}
    </section>
  )
}

/** Lists the recent changes that match the search term. */
export function Changes({ changes }: { changes: readonly ReportChange[] }) {
  const found = changes.filter(({ what, why, who }) => matchesSearch(what, why, who))
  const [first, more] = useTruncatedList(found, CHANGES_SHOWN)
  // The latest outage stays visible, however much has happened since.
  const outage = found.find(({ isOutage }) => isOutage)
  const shown = outage === undefined || first.includes(outage) ? first : [...first.slice(0, -1), outage]
  return (
    <section class="changes">
      <h2>Recent changes</h2>
      {found.length === 0 && <small>None</small>}
      <ol>
        {shown.map(({ atMs, what, why, who, isFault }, index) => (
          <li key={index}>
            <button
              type="button"
              title="Show the dashboard as it was at this time"
              onClick={() => (selectedTimeMs.value = Math.ceil(atMs))}
            >
              {formatClockTime(atMs, shownMinuteMs.value)}
            </button>
            <div title={`${what} ${why}`}>
              <span class={isFault ? 'look' : ''}>
                <Text text={what} />
              </span>{' '}
              <small>
                <Text text={why} />
              </small>
            </div>
            <small>{who}</small>
          </li>
        ))}
      </ol>
      {more}
    </section>
  )
}

/**
 * Lists problems with container labels: first the containers that got no route, then the labels that
 * have no effect.
 */
export function LabelProblems({ report: { refusals = [], pools } }: { report: HealthReport }) {
  const pool = openPool.value
  const containers = pools
    .filter(({ name }) => name === (pool ?? name))
    .flatMap(({ servers }) => servers.flatMap(({ container }) => container ?? []))
  const problems = [
    ...(pool ? [] : refusals).map(({ container, routes, sentence: text }) => ({
      container,
      title: `${routes.join(', ') || container.name} has no route`,
      text,
      isRefused: true,
    })),
    ...containers.flatMap(container =>
      container.notes.map(text => ({ container, title: container.name, text, isRefused: false })),
    ),
  ]
  const found = problems.filter(({ container: { name, project, service }, title }) =>
    matchesSearch(title, name, project, service),
  )
  const [shown, more] = useTruncatedList(found, LABELS_SHOWN)
  if (found.length === 0) return null
  return (
    <section class="labels" aria-label="Labels without effect">
      <ul>
        {shown.map(({ title, text, isRefused }, index) => (
          <li key={index} class={isRefused ? 'look' : ''}>
            <Mark shape={isRefused ? 'out' : 'look'} />
            <p>
              <b>{title}</b>{' '}
              <small>
                <Text text={toFullSentence(text)} />
              </small>
            </p>
          </li>
        ))}
      </ul>
      {more}
    </section>
  )
}

export function Routes({ routes }: { routes: readonly ReportRoute[] }) {
  const openName = openPool.value
  const found = routes.filter(
    ({ host, path, pool }) => (openName ?? pool) === pool && matchesSearch(host, path, pool),
  )
  const [shown, more] = useTruncatedList(found, ROUTES_SHOWN)
  if (found.length === 0) return null
  const others = routes.some(({ host }) => host !== undefined) ? 'all other domains' : 'all domains'
  const hasCertificates = routes.some(route => route.certificateEndMs !== undefined)
  return (
    <section class="routes">
      <table>
        <thead>
          <tr>
            <th>Host and path</th>
            <th>Pool</th>
            <th class="n">Requests</th>
            <th class="n">Failed</th>
            {hasCertificates && <th class="n">Certificate</th>}
          </tr>
        </thead>
        <tbody>
          {shown.map(({ host, path, pool, certificateEndMs }, index) => (
            <tr key={index}>
              <td>
                {host ?? <small>{others} </small>}
                {path}
              </td>
              <td>{pool === undefined ? <small>no pool</small> : findPoolTitle(pool)}</td>
              <PoolCells pool={pool ?? ''} />
              {hasCertificates && <CertificateExpiry endMs={certificateEndMs} />}
            </tr>
          ))}
        </tbody>
      </table>
      {more}
    </section>
  )
}

function PoolCells({ pool }: { pool: string }) {
  const { requests, failed } = computePoolMetrics(pool) ?? {}
  return (
    <>
      {[requests, failed].map((value, index) => (
        <td key={index} class={index === 1 && value ? `n ${badClass.value}` : 'n'}>
          {formatAmount(value)}
          {value !== undefined && <small>/s</small>}
        </td>
      ))}
    </>
  )
}

function CertificateExpiry({ endMs }: { endMs: number | undefined }) {
  if (endMs === undefined) return <td class="n">–</td>
  const leftMs = endMs - shownMinuteMs.value
  return (
    <td class={leftMs < CERTIFICATE_WARNING_MS ? 'n look' : 'n'} title={new Date(endMs).toString()}>
      {leftMs > 0 ? `${formatDuration(leftMs)} left` : 'expired'}
    </td>
  )
}

/**
 * A hook that shortens a list to its first `count` items.
 * @returns the items to show, and a button that toggles between the short and the full list. The button
 *   is `false` if the list is short enough already.
 */
export function useTruncatedList<T>(items: readonly T[], count: number) {
  const showsAll = useSignal(false)
  const button = items.length > count && (
    <button type="button" class="more" onClick={() => (showsAll.value = !showsAll.value)}>
      {showsAll.value ? 'Show fewer' : `Show all ${items.length}`}
    </button>
  )
  return [showsAll.value ? items : items.slice(0, count), button] as const
}
