/** Sends requests to the agent, and stores the login key that authorizes them. */
import { effect } from '@preact/signals'
import type { ResponseOf, ClientRequestOf, EndpointFor, Login } from '../../../cluster/api/index.ts'
import { toRawRequest } from '../../../cluster/api/raw-request.ts'
import { contact, isVisible, linkError, liveReport, login, loginError } from '../state.ts'
import { toDisplayText, moveAttributionsToEnd } from '../formatting.ts'

/**
 * The JSON keys whose strings skip `moveAttributionsToEnd`, which would append a suffix such as
 * `(says web-1)`. They belong to an alert, which shows that suffix once for the whole alert.
 */
const KEPT_AS_SENT = ['summary', 'description', 'advice']
/** The agent splits longer log lines. */
const LOG_LINE_CHARACTERS_MAX = 16_384
const LOGIN_STORAGE_KEY = 'muster-login'

/** A request to the agent failed. `status` is the HTTP status, or 0 if the agent didn't respond. */
export class AgentError extends Error {
  readonly status: number

  constructor(status: number, message: string) {
    super(message)
    this.status = status
  }
}

/** Exchanges the one-time code of a login link for a key. Without a valid code, uses the stored key. */
export async function logIn(code: string | null): Promise<void> {
  const problem = code === null ? '' : await exchangeCode(code)
  const stored = sessionStorage.getItem(LOGIN_STORAGE_KEY) ?? localStorage.getItem(LOGIN_STORAGE_KEY)
  login.value = stored === null ? undefined : (JSON.parse(stored) as Login)
  loginError.value = stored === null ? problem : undefined
  linkError.value = stored === null ? '' : problem
}

/** Stores the key for a login code. Returns why that failed, or an empty string. */
async function exchangeCode(code: string): Promise<string> {
  // Encode the code, because `fetch` rejects a header with a character such as `…` in the same way as
  // it reports a network failure.
  const headers = { authorization: `Bearer ${encodeURIComponent(code)}` }
  try {
    storeLogin(await callApi('POST /v1/login', {}, { headers }))
    return ''
  } catch (failure) {
    const { status, message } = failure as AgentError
    return status === 401
      ? 'This link does not work. A link works only once, and only for ten minutes. If it is new, check that you copied all of it.'
      : `Login failed: ${message}. Open the link again.`
  }
}

/**
 * Sends a request to the agent, authorized with the login key.
 * @throws AgentError if the agent responds with an error or doesn't respond at all. In the latter case,
 *   `status` is 0.
 */
export async function request(path: string, init: RequestInit = {}): Promise<Response> {
  const used = login.peek()
  const headers = { authorization: `Bearer ${used?.key}` }
  const response = await fetch(path, { headers, cache: 'no-store', ...init }).catch(() => {
    throw new AgentError(0, 'The agent is not responding')
  })
  if (response.ok) return response
  // A 401 normally means that the stored key is no longer valid. The exception is a request with its
  // own headers, such as a login request, which sends a one-time code instead of the key.
  if (response.status === 401 && init.headers === undefined && used === login.peek()) forgetKey()
  const { error } = await response
    .text()
    .then(parseAgentJson<{ error?: string }>)
    .catch(() => ({ error: '' }))
  throw new AgentError(response.status, error || `The agent responded with status ${response.status}`)
}

/**
 * Calls one of the API endpoints that are defined in `api/routes.ts`, and parses the response.
 * @throws AgentError
 */
export async function callApi<E extends EndpointFor<'viewer' | 'link'>>(
  endpoint: E,
  query: ClientRequestOf<E>,
  init?: RequestInit,
): Promise<ResponseOf<E>> {
  const { method, path } = toRawRequest(endpoint, query)
  return parseAgentJson(await (await request(path, { ...init, method })).text())
}

/**
 * Parses JSON from the agent and makes every string safe to display, so that the views don't have to
 * sanitize strings themselves.
 */
export function parseAgentJson<T>(json: string): T {
  return JSON.parse(json, (key, value) => {
    if (typeof value !== 'string') return value
    if (key === 'line') return toDisplayText(value, LOG_LINE_CHARACTERS_MAX) // It never quotes an agent.
    return toDisplayText(KEPT_AS_SENT.includes(key) ? value : moveAttributionsToEnd(value))
  }) as T
}

/**
 * Runs `step` in a loop, with a pause after each run.
 * @returns a function that stops the loop
 */
export function runPeriodically(
  pauseMs: number,
  step: (signal: AbortSignal) => Promise<void>,
): () => void {
  const ended = new AbortController()
  void (async () => {
    while (!ended.signal.aborted) {
      await step(ended.signal)
      await new Promise(done => setTimeout(done, pauseMs))
    }
  })()
  return () => ended.abort()
}

/**
 * Like `runPeriodically`, but pauses while the tab is hidden, because a browser shares only six connections to
 * the agent among all of its tabs.
 */
export const repeatWhileVisible: typeof runPeriodically = (pauseMs, step) =>
  effect(() => (isVisible.value ? runPeriodically(pauseMs, step) : undefined))

/**
 * Chooses where a login key is stored. An operator's key is deleted when the tab closes. A viewer's key
 * is kept, so that a wall display stays logged in.
 */
function chooseLoginStorage(role: Login['role'] | undefined): Storage {
  return role === 'viewer' ? localStorage : sessionStorage
}

function storeLogin(fresh: Login): void {
  sessionStorage.removeItem(LOGIN_STORAGE_KEY)
  chooseLoginStorage(fresh.role).setItem(LOGIN_STORAGE_KEY, JSON.stringify(fresh))
}

function forgetKey(): void {
  const storage = chooseLoginStorage(login.peek()?.role)
  // Only remove the key that was rejected, because another tab may have stored a newer one.
  if (storage.getItem(LOGIN_STORAGE_KEY) === JSON.stringify(login.peek()))
    storage.removeItem(LOGIN_STORAGE_KEY)
  login.value = undefined
  liveReport.value = undefined
  contact.value = 'connecting'
  loginError.value = "This browser's key is no longer valid."
}
