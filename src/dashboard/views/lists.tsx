/** The lists of shared addresses, of log sinks, of running jobs, of the last changes, and of the routes. */
import { useSignal } from '@preact/signals'
import type {
  ReportAddress,
  ReportChange,
  ReportJob,
  ReportRoute,
  SinkReport,
} from '../../api/index.ts'
import { badClass, isFound, past, shownMinuteMs, traffic, wantedMs } from '../state.ts'
import { amount, clock, DAY_MS, duration } from '../words.ts'
import { Action } from './action.tsx'
import { Text } from './text.tsx'

const CHANGES_SHOWN = 5
const ROUTES_SHOWN = 8
const SINKS_SHOWN = 4
/** `muster doctor` warns of a certificate from this time on, too. */
const CERTIFICATE_WARNING_MS = 14 * DAY_MS

/** Shows who holds each shared address, and who could. */
export function SharedAddresses({ addresses }: { addresses: readonly ReportAddress[] }) {
  if (addresses.length === 0) return null
  return (
    <section class="shared">
      <h2>{addresses.length === 1 ? 'Shared address' : 'Shared addresses'}</h2>
      {addresses.map(({ ip, holders, balancers, notes }) => (
        <div class="job" key={ip}>
          <b class={holders.length === 1 ? '' : badClass.value}>
            {ip} {holders.length === 0 ? 'has no holder' : `is on ${holders.join(' and on ')}`}
          </b>
          {balancers.map(({ name, role, note, needsLook }) => (
            <small key={name} class={needsLook ? 'look' : ''}>
              {name}: {role}, {note}
            </small>
          ))}
          {notes.map(note => (
            <small key={note} class="look">
              <Text text={note} />
            </small>
          ))}
        </div>
      ))}
    </section>
  )
}

/** Shows how far each sink of `log.ship` is behind on each host. The worst is first. */
export function Sinks({ sinks }: { sinks: readonly SinkReport[] }) {
  // Less than a second does not count, or the lines would change places all the time.
  const seconds = ({ behindMs }: SinkReport) => Math.floor(behindMs / 1_000)
  const found = sinks
    .filter(({ sink, host }) => isFound(sink, host))
    .sort((a, b) => Number(b.needsLook) - Number(a.needsLook) || seconds(b) - seconds(a))
  const [shown, more] = useFirst(found, SINKS_SHOWN)
  if (found.length === 0) return null
  return (
    <section class="shared sinks">
      <h2>Log sinks</h2>
      {shown.map(({ sink, host, needsLook, note }) => (
        <div class="job" key={`${sink} ${host}`}>
          <b class={needsLook ? 'look' : ''}>
            {sink} on {host}
          </b>
          <small>{note}</small>
        </div>
      ))}
      {more}
    </section>
  )
}

/** Lists the drains, restarts and deploys that run. */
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

/** Lists the last changes that match the search term. */
export function Changes({ changes }: { changes: readonly ReportChange[] }) {
  const found = changes.filter(({ what, why, who }) => isFound(what, why, who))
  const [shown, more] = useFirst(found, CHANGES_SHOWN)
  return (
    <section class="changes">
      <h2>Last changes</h2>
      {found.length === 0 && <small>None</small>}
      <ol>
        {shown.map(({ atMs, what, why, who, isTrouble }, index) => (
          <li key={index}>
            <button
              type="button"
              title="Show the page at this time"
              onClick={() => (wantedMs.value = Math.ceil(atMs))}
            >
              {clock(atMs, shownMinuteMs.value)}
            </button>
            <div title={`${what} ${why}`}>
              <span class={isTrouble ? 'look' : ''}>
                <Text text={what} />
              </span>{' '}
              <small>{why}</small>
            </div>
            <small>{who}</small>
          </li>
        ))}
      </ol>
      {more}
    </section>
  )
}

export function Routes({ routes }: { routes: readonly ReportRoute[] }) {
  const found = routes.filter(({ host, path, pool }) => isFound(host, path, pool))
  const [shown, more] = useFirst(found, ROUTES_SHOWN)
  if (found.length === 0) return null
  const others = routes.some(({ host }) => host !== undefined) ? 'all other names' : 'all names'
  const hasCertificates = routes.some(route => route.certificateEndMs !== undefined)
  return (
    <section class="routes">
      <table>
        <thead>
          <tr>
            <th>Host and path</th>
            <th>Pool</th>
            <th class="n">Requests</th>
            <th class="n">Errors</th>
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
              <td>{pool}</td>
              <PoolCells pool={pool} />
              {hasCertificates && <Certificate endMs={certificateEndMs} />}
            </tr>
          ))}
        </tbody>
      </table>
      {more}
    </section>
  )
}

function PoolCells({ pool }: { pool: string }) {
  const { requests, failed } = traffic.value?.pools[pool] ?? {}
  return (
    <>
      {[requests, failed].map((value, index) => (
        <td key={index} class={index === 1 && value ? `n ${badClass.value}` : 'n'}>
          {amount(value)}
          {value !== undefined && <small>/s</small>}
        </td>
      ))}
    </>
  )
}

function Certificate({ endMs }: { endMs: number | undefined }) {
  if (endMs === undefined) return <td class="n">–</td>
  const leftMs = endMs - shownMinuteMs.value
  return (
    <td class={leftMs < CERTIFICATE_WARNING_MS ? 'n look' : 'n'} title={new Date(endMs).toString()}>
      {leftMs > 0 ? `${duration(leftMs)} left` : 'expired'}
    </td>
  )
}

/** Returns the first items of a list, and a button that shows the others. */
function useFirst<T>(items: readonly T[], count: number) {
  const showsAll = useSignal(false)
  const button = items.length > count && (
    <button type="button" class="more" onClick={() => (showsAll.value = !showsAll.value)}>
      {showsAll.value ? 'Show fewer' : `Show all ${items.length}`}
    </button>
  )
  return [showsAll.value ? items : items.slice(0, count), button] as const
}
