import { useEffect, useRef } from 'preact/hooks'
import { switchTheme } from '../drivers/tab.ts'
import { headline } from '../headline.ts'
import { contact, isDark, liveReport, login, past, refusal, search, report } from '../state.ts'
import { Card, closeCard, openCard, openServer } from './card.tsx'
import { Figures } from './figures.tsx'
import { Changes, Jobs, Routes, SharedAddresses, Sinks } from './lists.tsx'
import { TrafficMap } from './map.tsx'
import { foundIn } from './pool.tsx'
import { Timeline } from './timeline.tsx'
import { Verdict } from './verdict.tsx'

export function Page() {
  if (refusal.value !== undefined) return <WithoutKey />
  if (liveReport.value === undefined && contact.value === 'connecting') return null
  const shown = report.value
  const timeClass = past.value ? 'past' : contact.value === 'live' ? 'live' : 'old'
  return (
    <div class={timeClass}>
      <Top />
      <main>
        <Verdict />
        {shown && <Figures />}
        {shown && (
          <div class={openServer.value ? 'body with-card' : 'body'}>
            <TrafficMap report={shown} />
            {openServer.value && <Card key={openServer.value.server.id} {...openServer.value} />}
            <div class="below">
              <SharedAddresses addresses={shown.sharedAddresses ?? []} />
              <Jobs jobs={shown.jobs} />
              <Changes changes={shown.changes} />
              <Sinks sinks={shown.sinks ?? []} />
            </div>
            <Routes routes={shown.routes} />
          </div>
        )}
      </main>
      {liveReport.value && <Timeline />}
    </div>
  )
}

function WithoutKey() {
  return (
    <main class="verdict empty">
      <h1>{headline.value.trouble}</h1>
      <p>{headline.value.detail}</p>
      <p>Run this on the balancer, and open the link that it prints:</p>
      <pre>muster dashboard</pre>
    </main>
  )
}

function Top() {
  const { name = 'Muster', colour, node, hears } = report.value ?? liveReport.value ?? {}
  const isKnown = past.value ? report.value !== undefined : contact.value === 'live'
  // A host counts as heard until gossip calls it failed. So "hears all hosts" could be untrue for some seconds.
  const missing =
    isKnown && hears && hears.alive < hears.all
      ? `, which hears ${hears.alive} of ${hears.all} hosts`
      : ''
  return (
    <header class="top">
      <svg class="flag" width="10" height="22" aria-hidden="true">
        <rect width="10" height="22" rx="2" fill={colour ?? 'currentColor'} />
      </svg>
      <b>{name}</b>
      <small class="seen">
        {node && `Seen from ${node}${missing}`}
        {login.value?.role === 'viewer' && ' · read only'}
      </small>
      <Search />
      <button type="button" class="tool theme" onClick={switchTheme}>
        {isDark.value ? 'Light' : 'Dark'}
      </button>
    </header>
  )
}

/** Filters all lists. Enter opens the first server that is found. Also owns the keys `/` and Esc. */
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
    const found = report.value?.pools.flatMap(foundIn) ?? []
    const server = found.find(({ name }) => name === search.value.trim()) ?? found[0]
    if (server) openCard(server.id)
  }
  return (
    <input
      ref={input}
      class="tool find"
      type="search"
      placeholder="Find a server"
      aria-label="Find a server, a host name or a change"
      title="Key: /"
      value={search.value}
      onInput={event => (search.value = event.currentTarget.value)}
      onKeyDown={openFirst}
    />
  )
}
