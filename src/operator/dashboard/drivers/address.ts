/**
 * Reads and writes the URL's fragment (after `#`). Its parameters are:
 * - `code`: the one-time code of a login link
 * - `at`: the time to show, as Unix time in ms
 * - `application`, `pool` and `view`: the view to show, see `PagePlace`
 */
import { effect, untracked } from '@preact/signals'
import { login, opened, past, type PagePlace, place, search, wantedMs } from '../state.ts'
import { type AgentError, ask, logIn } from './agent.ts'

/** The minimum interval between requests for past reports while the user drags the time slider. */
const ASK_PAUSE_MS = 120

/**
 * Applies the URL's fragment to the dashboard's state, both now and whenever the fragment changes.
 * Resolves once the initial login has succeeded or failed.
 */
export async function followAddress(): Promise<void> {
  addEventListener('hashchange', () => void readAddress())
  await readAddress()
}

/**
 * Whenever the user selects a time in the past, loads the report for that time and writes the time into
 * the URL's fragment.
 */
export function followPast(): void {
  let askedMs = -Infinity
  effect(() => {
    const atMs = wantedMs.value
    if (atMs === undefined || login.value === undefined) {
      past.value = undefined
      return writeAddress()
    }
    const timer = setTimeout(
      () => {
        askedMs = performance.now()
        writeAddress()
        void loadPast(atMs)
      },
      askedMs + ASK_PAUSE_MS - performance.now(),
    )
    return () => clearTimeout(timer)
  })
}

/**
 * Returns the link to a view of the dashboard. The link preserves the time that the user has selected.
 */
export function linkTo({ application, pool, view }: PagePlace): string {
  const words = Object.entries({ application, pool, view, at: wantedMs.value }).filter(
    ([, value]) => value !== undefined,
  )
  return `#${new URLSearchParams(words as [string, string][])}`
}

async function readAddress(): Promise<void> {
  const words = new URLSearchParams(location.hash.slice(1))
  const at = words.get('at') ?? ''
  wantedMs.value = /^\d{1,15}$/.test(at) ? Number(at) : undefined
  const application = words.get('application') ?? undefined
  const pool = words.get('pool') ?? undefined
  const view = words.get('view') === 'hosts' ? 'hosts' : undefined
  if (linkTo({ application, pool, view }) !== linkTo(place.peek())) {
    place.value = { application, pool, view }
    opened.value = undefined
    search.value = ''
    scrollTo(0, 0)
  }
  writeAddress()
  if (words.has('code') || login.peek() === undefined) await logIn(words.get('code'))
}

function writeAddress(): void {
  const link = untracked(() => linkTo(place.value))
  history.replaceState(null, '', link === '#' ? location.pathname : link)
}

async function loadPast(atMs: number): Promise<void> {
  const response = await ask('GET /v1/report', { at: atMs }).catch((error: AgentError) => ({
    error:
      error.status === 404 ? 'This load balancer has no record of that time.' : `${error.message}.`,
  }))
  if (wantedMs.peek() === atMs) past.value = { ...response, atMs }
}
