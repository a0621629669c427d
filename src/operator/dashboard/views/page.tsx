import { useEffect, useRef } from 'preact/hooks'
import type { HealthReport } from '../../../cluster/api/index.ts'
import { linkTo } from '../drivers/url-fragment.ts'
import { switchTheme } from '../drivers/tab.ts'
import { summary } from '../summary.ts'
import { type Entry, matchingEntries, openEntry } from '../entries.ts'
import { listMatchingServers, hasManyPools, serverFullName, openPool } from '../pools.ts'
import {
  contact,
  isDark,
  matchesSearch,
  linkError,
  liveReport,
  login,
  opened,
  past,
  place,
  loginError,
  search,
  report,
} from '../state.ts'
import { Card, closeCard, openCard, openServer } from './card.tsx'
import { Failures } from './failures.tsx'
import { Metrics } from './metrics.tsx'
import { Hosts, Providers, VirtualIps, Sinks } from './hosts.tsx'
import { Changes, Jobs, LabelProblems, Routes } from './lists.tsx'
import { Balancers, TrafficMap } from './map.tsx'
import { EntryList, OtherSearchMatches } from './entry-list.tsx'
import { Deploys, Resources, Services, Volumes } from './application.tsx'
import { TroubledWorkers, Workers } from './pool.tsx'
import { Timeline } from './timeline.tsx'
import { Summary } from './summary.tsx'

export function Page() {
  if (loginError.value !== undefined) return <LoginInstructions />
  if (liveReport.value === undefined && contact.value === 'connecting') return null
  const shown = report.value
  const timeClass = past.value ? 'past' : contact.value === 'live' ? 'live' : 'old'
  return (
    <div class={timeClass}>
      <TopBar />
      <main>
        <LinkError />
        <Summary />
        {shown && <Body report={shown} />}
      </main>
    </div>
  )
}

function Body({ report }: { report: HealthReport }) {
  const { application, pool, view } = place.value
  const entry = openEntry.value
  if (entry === undefined && (application ?? pool) !== undefined)
    return (
      <p class="nothing body">
        <span>
          This load balancer has no such {application ? 'application' : 'pool'}.{' '}
          <a href={linkTo({})}>All applications</a>
        </span>
      </p>
    )
  const [main, side] = view
    ? renderHostsViewColumns(report)
    : entry
      ? renderEntryColumns(report, entry)
      : renderFrontPageColumns(report)
  const hasCharts = view === undefined && entry?.scope.pools.length !== 0
  return (
    <>
      {(entry ?? view) && <OtherSearchMatches />}
      {entry && <EntryList entries={[entry]} />}
      {hasCharts && <Metrics />}
      {!entry && !view && <EntryList entries={matchingEntries.value} />}
      <div class={`body ${openServer.value ? 'with-card' : ''} ${view ?? ''}`}>
        <div class="main">{main}</div>
        {openServer.value && <Card key={opened.value} {...openServer.value} />}
        <div class="side">{side}</div>
      </div>
    </>
  )
}

/**
 * Returns the main column and the side column that appear below the list of applications. The traffic
 * map is included only if there are few pools.
 */
function renderFrontPageColumns(report: HealthReport) {
  return [
    <>
      <LabelProblems report={report} />
      <Failures />
      {hasManyPools.value ? (
        <section>
          <h2>Load balancers</h2>
          <Balancers balancers={report.balancers} />
        </section>
      ) : (
        <TrafficMap report={report} />
      )}
      <TroubledWorkers />
      <Workers report={report} />
    </>,
    <>
      <Jobs jobs={report.jobs} />
      <Changes changes={report.changes} />
    </>,
  ]
}

function renderEntryColumns(report: HealthReport, { application }: Entry) {
  return [
    <>
      {openPool.value && <Failures />}
      {openPool.value && <TrafficMap report={report} />}
      <Workers report={report} />
      <LabelProblems report={report} />
      {application ? <Services /> : <Routes routes={report.routes} />}
    </>,
    <>
      {report.jobs.length > 0 && <Jobs jobs={report.jobs} />}
      {application ? <Deploys /> : <Changes changes={report.changes} />}
      {application && <Resources />}
      {application && <Volumes />}
    </>,
  ]
}

function renderHostsViewColumns(report: HealthReport) {
  return [
    <>
      <Hosts />
      <Routes routes={report.routes} />
    </>,
    <>
      <VirtualIps addresses={report.sharedAddresses ?? []} />
      <Providers providers={report.providers ?? []} />
      <Sinks sinks={report.sinks ?? []} />
    </>,
  ]
}

function LoginInstructions() {
  return (
    <main class="summary empty">
      <h1>{summary.value.headline}</h1>
      <p>{summary.value.detail}</p>
      <p>Run this on the load balancer, and open the link that it prints:</p>
      <pre>muster dashboard</pre>
    </main>
  )
}

function LinkError() {
  if (linkError.value === '') return null
  const key = login.value?.role === 'viewer' ? 'read-only key' : 'key'
  return (
    <p class="link-error look" role="alert">
      {linkError.value} This page uses the {key} that your browser already had. For a new link, run{' '}
      <code>muster dashboard</code>.{' '}
      <button type="button" class="more" onClick={() => (linkError.value = '')}>
        Dismiss
      </button>
    </p>
  )
}

function TopBar() {
  const { name = 'Muster', colour, node, hears } = report.value ?? liveReport.value ?? {}
  const isKnown = past.value ? report.value !== undefined : contact.value === 'live'
  // Mention the number of reachable hosts only if some are unreachable. Saying that all hosts are
  // reachable could be wrong, because gossip takes several seconds to declare a host failed.
  const missing =
    isKnown && hears && hears.alive < hears.all
      ? `which can reach ${hears.alive} of ${hears.all} hosts`
      : ''
  return (
    <header class="top">
      <svg class="flag" width="10" height="22" aria-hidden="true">
        <rect width="10" height="22" rx="2" fill={colour ?? 'currentColor'} />
      </svg>
      <b>{name}</b>
      <nav>
        <a href={linkTo({})} aria-current={place.value.view === undefined}>
          Applications
        </a>
        <a href={linkTo({ view: 'hosts' })} aria-current={place.value.view === 'hosts'}>
          Hosts
        </a>
      </nav>
      {liveReport.value && <Timeline />}
      <small class="seen">
        <span>
          {node && `Seen from ${node}`}
          {missing && ', '}
        </span>
        {missing}
        {login.value?.role === 'viewer' && `${missing && ' · '}read only`}
      </small>
      <Search />
      <button type="button" class="tool theme" onClick={switchTheme}>
        {isDark.value ? 'Light' : 'Dark'}
      </button>
    </header>
  )
}

/**
 * The search box, which filters all lists. Pressing Enter opens the first matching application or
 * server. This component also handles the `/` and Esc shortcuts.
 */
function Search() {
  const input = useRef<HTMLInputElement>(null)
  useEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      if (event.key === 'Escape') {
        if (openServer.value && event.target !== input.current) closeCard()
        else search.value = ''
      }
      if (event.key !== '/' || (event.target as Element).matches('input:not([type=range])')) return
      event.preventDefault()
      input.current?.focus()
    }
    addEventListener('keydown', onKey)
    return () => removeEventListener('keydown', onKey)
  }, [])
  const openFirst = (event: KeyboardEvent) => {
    if (event.key !== 'Enter') return
    const found = report.value?.pools.flatMap(listMatchingServers) ?? []
    const exact = found.find(server => serverFullName(server) === search.value.trim())
    const entry = matchingEntries.value.find(({ scope, domains }) =>
      matchesSearch(scope.name, ...domains),
    )
    const server = exact ?? found[0]
    if (entry && !exact) location.hash = linkTo(entry.place)
    else if (server) openCard(server.id)
  }
  return (
    <input
      ref={input}
      class="tool find"
      type="search"
      placeholder="Find"
      aria-label="Find a server, an application, a pool, a container or a Compose service"
      title="Shortcut: /"
      value={search.value}
      onInput={event => (search.value = event.currentTarget.value)}
      onKeyDown={openFirst}
    />
  )
}
