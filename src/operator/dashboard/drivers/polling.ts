/**
 * Polls the agent for data that the event stream doesn't include, for as long as the dashboard shows
 * that data.
 */
import { computed, effect, useSignal } from '@preact/signals'
import { useEffect } from 'preact/hooks'
import type { ResponseOf, ClientRequestOf, EndpointFor, Range } from '../../../cluster/api/index.ts'
import { openEntry } from '../entries.ts'
import { openPool } from '../pools.ts'
import { charts, details, failures, login, place, range } from '../state.ts'
import { callApi, repeatWhileVisible } from './agent.ts'

/**
 * The polling interval for each time range of the charts. Every poll makes the agent query all load
 * balancers.
 */
const RANGE_POLL_MS: Readonly<Record<Range, number>> = {
  '10m': 4_000,
  '1h': 10_000,
  '24h': 30_000,
  '7d': 30_000,
}
/**
 * The polling interval for an application's details. Every poll makes the agent query all of the
 * application's hosts.
 */
const DETAILS_POLL_MS = 4_000
const RETRY_MS = 2_000

interface Polled<E extends EndpointFor<'viewer'>> {
  readonly response?: ResponseOf<E>
  readonly error?: string
}

/**
 * Keeps `charts` and `failures` up to date for the pool and the time range that are currently shown.
 */
export function pollCharts(): void {
  effect(() => {
    const query = { range: range.value, pool: openPool.value }
    charts.value = {}
    failures.value = {}
    if (login.value === undefined || place.value.view !== undefined) return undefined
    const pauseMs = RANGE_POLL_MS[query.range]
    const stops = [
      poll('GET /v1/metric-history', query, pauseMs, fresh => (charts.value = fresh)),
      poll('GET /v1/failures', query, pauseMs, fresh => (failures.value = fresh)),
    ]
    return () => stops.forEach(stop => stop())
  })
}

/** Keeps `details` up to date for the application that is open. */
export function pollApplicationDetails(): void {
  const open = computed(() => openEntry.value?.application?.name)
  effect(() => {
    const name = open.value
    details.value = {}
    if (name === undefined) return undefined
    return poll('GET /v1/application', { name }, DETAILS_POLL_MS, fresh => (details.value = fresh))
  })
}

/**
 * A hook that polls an endpoint, and returns the latest response or error. The result is empty until
 * the first poll has finished, and while `query` is undefined.
 */
export function usePolledResponse<E extends EndpointFor<'viewer'>>(
  endpoint: E,
  query: ClientRequestOf<E> | undefined,
  pauseMs: number,
): Polled<E> {
  const queryKey = JSON.stringify(query)
  const last = useSignal<Polled<E> & { asked?: string }>({})
  useEffect(
    () =>
      query && poll(endpoint, query, pauseMs, fresh => (last.value = { ...fresh, asked: queryKey })),
    [queryKey],
  )
  return last.value.asked === queryKey ? last.value : {}
}

function poll<E extends EndpointFor<'viewer'>>(
  endpoint: E,
  query: ClientRequestOf<E>,
  pauseMs: number,
  onResult: (fresh: Polled<E>) => void,
): () => void {
  let dueMs = 0
  return repeatWhileVisible(Math.min(pauseMs, RETRY_MS), async signal => {
    if (performance.now() < dueMs) return
    const fresh: Polled<E> = await callApi(endpoint, query, { signal }).then(
      response => ({ response }),
      (error: Error) => ({ error: error.message }),
    )
    if (signal.aborted) return
    if (fresh.error === undefined) dueMs = performance.now() + pauseMs - RETRY_MS
    onResult(fresh)
  })
}
