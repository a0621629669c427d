/** The tables of failed requests, with their status, path and server, and of slow requests. */
import type { FailedRequests, FailureList } from '../../../cluster/api/index.ts'
import { formatCount } from '../../../base/tools/format.ts'
import { failedInRange, serverFullName, openPool, findPoolTitle } from '../pools.ts'
import { failures, past, report, shownMinuteMs, shownMs } from '../state.ts'
import { badClass } from '../summary.ts'
import {
  DAY_MS,
  formatTimeWithOptionalDay,
  RANGE_NAMES,
  withFinalPeriod,
  formatDurationParts,
} from '../formatting.ts'
import { useTruncatedList } from './lists.tsx'

const ROWS_SHOWN = 5
const SERVERS_NAMED = 4
/** A failure's status is highlighted for this long after its last occurrence. */
const HIGHLIGHT_MS = 15_000

/** A group of failed requests that differ only in their server. */
type FailureGroup = Omit<FailedRequests, 'server'> & { readonly servers: readonly string[] }

/** Shows the tables of failed and slow requests for the open pool, or for all pools if none is open. */
export function Failures() {
  if (past.value) return null
  const { response, error } = failures.value
  const shouldShowError = openPool.value !== undefined || failedInRange.value > 0
  if (error !== undefined)
    return shouldShowError ? (
      <p class="failures hint">Cannot load the failed requests: {withFinalPeriod(error)}</p>
    ) : null
  if (response === undefined) return null
  return (
    <>
      <FailedRequestsTable response={response} />
      <SlowRequestsTable response={response} />
    </>
  )
}

function SlowRequestsTable({ response }: { response: FailureList }) {
  const [shown, more] = useTruncatedList(response.slow ?? [], ROWS_SHOWN)
  if (shown.length === 0) return null
  const hasSeveralPools = !openPool.value && report.value?.pools.length !== 1
  return (
    <section class="failures">
      <table>
        <caption>
          <h2>The slowest responses in the last {RANGE_NAMES[response.range].replace(/^1 /, '')}</h2>
        </caption>
        <thead>
          <tr>
            <th>Mean</th>
            <th>Request</th>
            <th class="n">Count</th>
            <th class="n">Longest</th>
          </tr>
        </thead>
        <tbody>
          {shown.map(({ pool, method, path, count, meanMs, maxMs }, index) => (
            <tr key={index}>
              <td>{formatDurationParts(meanMs).join('')}</td>
              <td>
                <code>
                  {method} {path}
                </code>{' '}
                {hasSeveralPools && <small>{findPoolTitle(pool)}</small>}
              </td>
              <td class="n">{count.toLocaleString('en')}</td>
              <td class="n">{formatDurationParts(maxMs).join('')}</td>
            </tr>
          ))}
        </tbody>
      </table>
      {more}
    </section>
  )
}

function FailedRequestsTable({ response }: { response: FailureList }) {
  const [shown, more] = useTruncatedList(groupFailures(response), ROWS_SHOWN)
  if (response.failed + shown.length === 0) return null
  const others = failedInRange.value - response.requests.reduce((sum, { count }) => sum + count, 0)
  const hasSeveralPools = !openPool.value && report.value?.pools.length !== 1
  return (
    <section class="failures">
      <table>
        <caption>
          <h2>
            {formatCount(failedInRange.value, 'request')} failed in the last{' '}
            {RANGE_NAMES[response.range].replace(/^1 /, '')}
          </h2>
        </caption>
        <thead class={shown.length === 0 ? 'unseen' : ''}>
          <tr>
            <th>Status</th>
            <th>Request</th>
            <th>Server</th>
            <th class="n">Count</th>
            <th class="n">Last</th>
          </tr>
        </thead>
        <tbody>
          {shown.map((kind, index) => (
            <tr key={index}>
              <td>
                <Status {...kind} />
              </td>
              <td>
                <code>
                  {kind.method} {kind.path}
                </code>{' '}
                <small>
                  {hasSeveralPools && `${findPoolTitle(kind.pool)}: `}
                  {kind.what}
                </small>
              </td>
              <td title={kind.servers.join(', ')}>{serversText(kind.servers)}</td>
              <td class="n">{kind.count.toLocaleString('en')}</td>
              <td class="n">
                <small>
                  {formatTimeWithOptionalDay(
                    kind.lastMs,
                    shownMinuteMs.value - kind.lastMs > DAY_MS / 2,
                  )}
                </small>
              </td>
            </tr>
          ))}
        </tbody>
      </table>
      {more}
      {response.others > 0 && <p class="hint">Not in the list: {formatCount(others, 'request')}.</p>}
    </section>
  )
}

function Status({ status, lastMs }: FailureGroup) {
  return <b class={shownMs.value - lastMs < HIGHLIGHT_MS ? badClass.value : ''}>{status ?? 'none'}</b>
}

function serversText(names: readonly string[]): string {
  const more = names.length > SERVERS_NAMED ? ` and ${names.length - SERVERS_NAMED} more` : ''
  return names.length === 0 ? 'none' : `${names.slice(0, SERVERS_NAMED).join(', ')}${more}`
}

/** Groups the failed requests that differ only in their server. The most frequent group comes first. */
function groupFailures(list: FailureList): FailureGroup[] {
  const kinds = new Map<string, FailureGroup>()
  for (const { server, ...failed } of list.requests) {
    const { pool, status, what, method, path } = failed
    const key = JSON.stringify([pool, status, what, method, path])
    const { count = 0, lastMs = 0, servers = [] } = kinds.get(key) ?? {}
    const reportServer = report.value?.pools
      .find(({ name }) => name === pool)
      ?.servers.find(({ name }) => name === server)
    const names =
      server === undefined
        ? servers
        : [...servers, reportServer ? serverFullName(reportServer) : server]
    kinds.set(key, {
      ...failed,
      count: count + failed.count,
      lastMs: Math.max(lastMs, failed.lastMs),
      servers: names.toSorted(),
    })
  }
  return [...kinds.values()].sort((a, b) => b.count - a.count)
}
