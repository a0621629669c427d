/**
 * The table with one row for each application, and one for each pool that doesn't belong to an
 * application.
 */
import type { ReportDeploy } from '../../../cluster/api/index.ts'
import {
  sumRequestCounts,
  formatDeployOrigin,
  formatDeployTitle,
} from '../../../cluster/api/application-text.ts'
import { alertHeadline, buildSummary } from '../../../cluster/api/summary.ts'
import { linkTo } from '../drivers/url-fragment.ts'
import { type Entry, matchingEntries, openEntry } from '../entries.ts'
import { formatInRotationCount, isServerFailing } from '../pools.ts'
import { past, sample, search, shownMs } from '../state.ts'
import { formatDurationParts, moveAttributionsToEnd } from '../formatting.ts'
import { Mark, chooseServerShape } from './mark.tsx'
import { Time } from './pool.tsx'
import { Text } from './text.tsx'

const DOTS_MAX = 10
const DOMAINS_SHOWN = 2
const ELSEWHERE_SHOWN = 4
/** Matches the URLs that a browser can open. A wildcard domain doesn't match. */
const URL_PATTERN = /^https?:\/\/[\w.-]+(:\d+)?(\/[\w./-]*)?$/
const STATUS_CLASSES = { outage: 'hurt', degraded: 'look', unknown: '', ok: '' }

export function EntryList({ entries }: { entries: readonly Entry[] }) {
  if (entries.length === 0)
    return (
      <p class="entries nothing">
        {search.value ? 'No matching application, pool or server.' : 'There are no applications yet.'}
      </p>
    )
  return (
    <section class="entries" aria-label="Applications">
      <table>
        <thead>
          <tr>
            <th>Application</th>
            <th>Release</th>
            <th>Replicas</th>
            <th class="n">Requests, 5 min</th>
            <th class="n" title="Requests that got a 5xx, a broken response, or no response">
              Failed
            </th>
            <th class="n">4xx</th>
            <th
              class="n"
              title="Median response time. With several pools, the median of the slowest pool"
            >
              Response time
            </th>
          </tr>
        </thead>
        {entries.map(entry => (
          <Row key={linkTo(entry.place)} entry={entry} />
        ))}
      </table>
    </section>
  )
}

/** Shows links to other applications that match the search. */
export function OtherSearchMatches() {
  const others = matchingEntries.value.filter(entry => entry !== openEntry.value)
  if (search.value.trim() === '' || others.length === 0) return null
  return (
    <p class="elsewhere">
      <small>Found in</small>
      {others.slice(0, ELSEWHERE_SHOWN).map(({ scope, place }) => (
        <a key={linkTo(place)} href={linkTo(place)}>
          {scope.name}
        </a>
      ))}
      {others.length > ELSEWHERE_SHOWN && <small>and {others.length - ELSEWHERE_SHOWN} more</small>}
    </p>
  )
}

function Row({ entry }: { entry: Entry }) {
  const { scope, place, application, domains, pools, alerts, status } = entry
  const tone = STATUS_CLASSES[status]
  const isOpen = entry === openEntry.value
  const { requests, failed, clientErrors, times } =
    sumRequestCounts(sample.value?.recent, scope.pools) ?? {}
  // Hide the releases when a past time is shown, because the report would list the releases that are
  // active now, not those that were active then.
  const { active, newer } = (past.value ? undefined : application) ?? {}
  const mainAlert = tone && !isOpen ? buildSummary(alerts, undefined).alert : undefined
  return (
    <tbody class={tone && `is-${tone}`}>
      <tr>
        <th scope="row">
          <a class={tone} href={linkTo(place)} title={scope.name}>
            {tone && <Mark shape={status === 'outage' ? 'out' : 'look'} />}
            {scope.name}
          </a>
          <Domains domains={domains} countMax={isOpen ? domains.length : DOMAINS_SHOWN} />
        </th>
        <td class="release">
          {active ? <Release deploy={active} /> : !past.value && <Source entry={entry} />}
        </td>
        <td>{pools.length > 0 ? <Replicas pools={pools} /> : <small>no pool</small>}</td>
        <Count value={requests} label="in 5 min" />
        <Count value={failed} label="failed" tone={tone} />
        <Count value={clientErrors} label="got 4xx" />
        <td class="n">
          {times ? <Time ms={times.medianMs} /> : <small>–</small>}
          {times && <small class="slowest">95%: {formatDurationParts(times.p95Ms).join('')}</small>}
        </td>
      </tr>
      {mainAlert && (
        <tr class="remark">
          <td colSpan={7} class={tone}>
            <p>
              <Text text={moveAttributionsToEnd(alertHeadline(mainAlert))} />
            </p>
          </td>
        </tr>
      )}
      {newer && !isOpen && <NewerDeployRow deploy={newer} />}
    </tbody>
  )
}

/** Shows a deploy that is newer than the active release, such as one that is running or has failed. */
function NewerDeployRow({ deploy }: { deploy: ReportDeploy }) {
  return (
    <tr class="remark">
      <td colSpan={7}>
        <p>
          <b class={deploy.outcome === 'failed' ? 'look' : ''}>
            {deploy.buildLines ? 'Build' : 'Deploy'}{' '}
            {deploy.outcome === 'unknown' ? 'with an unknown result' : deploy.outcome}:
          </b>{' '}
          {formatDeployTitle(deploy)}{' '}
          <small class="whole">{formatDeployOrigin(deploy, shownMs.value)}</small>
        </p>
      </td>
    </tr>
  )
}

function Domains({ domains, countMax }: { domains: readonly string[]; countMax: number }) {
  return (
    <small class="domains">
      {domains.slice(0, countMax).map(url => {
        const name = url.replace(/^https?:\/\//, '')
        return URL_PATTERN.test(url) ? (
          <a key={url} href={url} target="_blank" rel="noreferrer">
            {name}
          </a>
        ) : (
          <span key={url}>{name.replace(/^\*(:\d+)?$/, 'all domains')}</span>
        )
      })}
      {domains.length > countMax && <span>and {domains.length - countMax} more</span>}
    </small>
  )
}

function Release({ deploy }: { deploy: ReportDeploy }) {
  return (
    <>
      <p title={formatDeployTitle(deploy)}>{formatDeployTitle(deploy)}</p>
      <small>{formatDeployOrigin(deploy, shownMs.value)}</small>
    </>
  )
}

/**
 * Describes what an entry is running if it has no active release, for example the images of its
 * containers.
 */
function Source({ entry: { application, pools } }: { entry: Entry }) {
  const images = [
    ...new Set(
      pools.flatMap(({ servers }) => servers.flatMap(({ container }) => container?.image ?? [])),
    ),
  ]
  return (
    <>
      <p>{images.join(', ')}</p>
      <small>
        {application
          ? 'no release yet'
          : images.length > 0
            ? 'containers with labels'
            : 'a pool without releases'}
      </small>
    </>
  )
}

function Replicas({ pools }: Pick<Entry, 'pools'>) {
  const unusualFirst = pools
    .flatMap(pool => pool.servers)
    .map(server => (isServerFailing(server.id) ? { ...server, needsLook: true } : server))
    .sort((a, b) => Number(chooseServerShape(a) === 'ready') - Number(chooseServerShape(b) === 'ready'))
  return (
    <>
      <span class="marks">
        {unusualFirst.slice(0, DOTS_MAX).map(server => (
          <span key={server.id} class={server.needsLook ? 'look' : ''}>
            <Mark shape={chooseServerShape(server)} />
          </span>
        ))}
      </span>
      <small>{formatInRotationCount(pools)}</small>
    </>
  )
}

function Count({
  value,
  label,
  tone = '',
}: {
  value: number | undefined
  label: string
  tone?: string
}) {
  return (
    <td class="n" data-label={label}>
      {value ? <span class={tone}>{value.toLocaleString('en')}</span> : <small>{value ?? '–'}</small>}
    </td>
  )
}
