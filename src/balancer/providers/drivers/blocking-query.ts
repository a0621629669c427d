/**
 * Follows a list in Consul or Nomad with blocking queries. The server delays its response until the list
 * is newer than the index in the request.
 */
import type { IncomingHttpHeaders } from 'node:http'
import * as z from 'zod'
import type { HttpClient, HttpRequest } from '../../../base/outbound/index.ts'

/**
 * The longest time for which Consul or Nomad delays its response to a blocking query. If the registry
 * loses its data, its index drops below the index in the query, so the query waits for the full time.
 * The list can therefore be out of date for this long.
 */
const WAIT = '30s'
const RESPONSE_MS_MAX = 45_000

/** A list of any items. `null` is read as empty, because Nomad sends it for some empty lists. */
export const AnyList = z
  .array(z.unknown())
  .nullable()
  .transform(items => items ?? [])

export interface ListResponse {
  readonly items: readonly unknown[]
  readonly headers: IncomingHttpHeaders
  /**
   * True if the index increased since the previous response to this query. The index decreases if the
   * server loses its data.
   */
  readonly isNewer: boolean
}

/**
 * Yields the list immediately, then after each change, and at least every 30 seconds.
 * @throws the same errors as `HttpClient.requestJson`
 */
export async function* blockingQuery(
  client: HttpClient,
  request: HttpRequest,
  indexHeader: 'x-consul-index' | 'x-nomad-index',
): AsyncGenerator<ListResponse> {
  let last: bigint | undefined
  for (;;) {
    // Use an index of at least 1, because a query with index 0 returns without waiting.
    const query = { ...request.query, index: String(last || 1), wait: WAIT }
    const next = last === undefined ? request : { ...request, query, timeoutMs: RESPONSE_MS_MAX }
    const { value: items, headers } = await client.requestJson(next, AnyList)
    const written = String(headers[indexHeader])
    if (!/^\d{1,20}$/.test(written)) {
      client.useNextAddress()
      throw new Error(
        `the response has no ${indexHeader} header; check the address and any proxies in between`,
      )
    }
    const index = BigInt(written)
    yield { items, headers, isNewer: last !== undefined && index > last }
    last = index
  }
}
