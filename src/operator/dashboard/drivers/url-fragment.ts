/**
 * Reads and writes the URL's fragment (after `#`). Its parameters are:
 * - `code`: the one-time code of a login link
 * - `at`: the time to show, as Unix time in ms
 * - `application`, `pool` and `view`: the view to show, see `PageLocation`
 */
import { effect, untracked } from '@preact/signals'
import { login, opened, past, type PageLocation, place, search, selectedTimeMs } from '../state.ts'
import { type AgentError, callApi, logIn } from './agent.ts'

/** The minimum interval between requests for past reports while the user drags the time slider. */
const REQUEST_INTERVAL_MS_MIN = 120

/**
 * Applies the URL's fragment to the dashboard's state, both now and whenever the fragment changes.
 * Resolves once the initial login has succeeded or failed.
 */
export async function watchUrlFragment(): Promise<void> {
  addEventListener('hashchange', () => void applyUrlFragment())
  await applyUrlFragment()
}

/**
 * Whenever the user selects a time in the past, loads the report for that time and writes the time into
 * the URL's fragment.
 */
export function watchSelectedTime(): void {
  let askedMs = -Infinity
  effect(() => {
    const atMs = selectedTimeMs.value
    if (atMs === undefined || login.value === undefined) {
      past.value = undefined
      return writeUrlFragment()
    }
    const timer = setTimeout(
      () => {
        askedMs = performance.now()
        writeUrlFragment()
        void loadPastReport(atMs)
      },
      askedMs + REQUEST_INTERVAL_MS_MIN - performance.now(),
    )
    return () => clearTimeout(timer)
  })
}

/**
 * Returns the link to a view of the dashboard. The link preserves the time that the user has selected.
 */
export function linkTo({ application, pool, view }: PageLocation): string {
  const params = Object.entries({ application, pool, view, at: selectedTimeMs.value }).filter(
    ([, value]) => value !== undefined,
  )
  return `#${new URLSearchParams(params as [string, string][])}`
}

async function applyUrlFragment(): Promise<void> {
  const params = new URLSearchParams(location.hash.slice(1))
  const at = params.get('at') ?? ''
  selectedTimeMs.value = /^\d{1,15}$/.test(at) ? Number(at) : undefined
  const application = params.get('application') ?? undefined
  const pool = params.get('pool') ?? undefined
  const view = params.get('view') === 'hosts' ? 'hosts' : undefined
  if (linkTo({ application, pool, view }) !== linkTo(place.peek())) {
    place.value = { application, pool, view }
    opened.value = undefined
    search.value = ''
    scrollTo(0, 0)
  }
  writeUrlFragment()
  if (params.has('code') || login.peek() === undefined) await logIn(params.get('code'))
}

function writeUrlFragment(): void {
  const link = untracked(() => linkTo(place.value))
  history.replaceState(history.state, '', link === '#' ? location.pathname : link)
}

async function loadPastReport(atMs: number): Promise<void> {
  const response = await callApi('GET /v1/report', { at: atMs }).catch((error: AgentError) => ({
    error:
      error.status === 404 ? 'This load balancer has no record of that time.' : `${error.message}.`,
  }))
  if (selectedTimeMs.peek() === atMs) past.value = { ...response, atMs }
}
