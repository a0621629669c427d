/** Polls the agent for data that the event stream does not include, while the page shows that data. */
import { effect, useSignal } from '@preact/signals'
import { useEffect } from 'preact/hooks'
import type { ResponseOf, ClientRequestOf, EndpointFor, Range } from '../../../cluster/api/index.ts'
import { hasManyPools } from '../pools.ts'
import { charts, login, place, range } from '../state.ts'
import { ask, repeatWhileVisible } from './agent.ts'

/**
 * The polling interval for each time range of the charts. Each poll makes the agent ask all balancers.
 */
export const RANGE_POLL_MS: Readonly<Record<Range, number>> = {
  '10m': 4_000,
  '1h': 10_000,
  '24h': 30_000,
  '7d': 30_000,
}
const RETRY_MS = 2_000

interface Polled<E extends EndpointFor<'viewer'>> {
  readonly response?: ResponseOf<E>
  readonly error?: string
}

/** Keeps `charts` up to date for the place and the range that are shown. */
export function followCharts(): void {
  effect(() => {
    const { pool, view } = place.value
    const query = { range: range.value, pool, each: hasManyPools.value && pool === undefined }
    charts.value = {}
    if (login.value === undefined || view !== undefined) return undefined
    return poll(
      'GET /v1/metric-history',
      query,
      RANGE_POLL_MS[query.range],
      fresh => (charts.value = fresh),
    )
  })
}

/**
 * Polls an endpoint, and returns the newest response or error. The result is empty until the first poll
 * ends, and while `query` is undefined.
 */
export function useResponse<E extends EndpointFor<'viewer'>>(
  endpoint: E,
  query: ClientRequestOf<E> | undefined,
  pauseMs: number,
): Polled<E> {
  const asked = JSON.stringify(query)
  const last = useSignal<Polled<E> & { asked?: string }>({})
  useEffect(
    () => query && poll(endpoint, query, pauseMs, fresh => (last.value = { ...fresh, asked })),
    [asked],
  )
  return last.value.asked === asked ? last.value : {}
}

function poll<E extends EndpointFor<'viewer'>>(
  endpoint: E,
  query: ClientRequestOf<E>,
  pauseMs: number,
  take: (fresh: Polled<E>) => void,
): () => void {
  let dueMs = 0
  return repeatWhileVisible(Math.min(pauseMs, RETRY_MS), async signal => {
    if (performance.now() < dueMs) return
    const fresh: Polled<E> = await ask(endpoint, query, { signal }).then(
      response => ({ response }),
      (error: Error) => ({ error: error.message }),
    )
    if (signal.aborted) return
    if (fresh.error === undefined) dueMs = performance.now() + pauseMs - RETRY_MS
    take(fresh)
  })
}
