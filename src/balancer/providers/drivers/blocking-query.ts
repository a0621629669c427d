/**
 * Follows a list in Consul or Nomad with blocking queries. The server delays its response until the list
 * is newer than the index in the request.
 */
import type { IncomingHttpHeaders } from 'node:http'
import * as z from 'zod'
import type { HttpClient, HttpRequest } from '../../../base/outbound/index.ts'

/**
 * The longest wait of a blocking query. If the server has lost its data, a query with an old index waits
 * for the whole time. So a list can be out of date for this long.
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
  /** True if the index has grown since the last response to this query. It falls after a loss of data. */
  readonly isNewer: boolean
}

/** Yields the list at once, after each change, and at least every 30 s. @throws as `HttpClient.ask` */
export async function* blockingQuery(
  client: HttpClient,
  request: HttpRequest,
  indexHeader: 'x-consul-index' | 'x-nomad-index',
): AsyncGenerator<ListResponse> {
  let last: bigint | undefined
  for (;;) {
    // The index 0 would not wait.
    const query = { ...request.query, index: String(last || 1), wait: WAIT }
    const next = last === undefined ? request : { ...request, query, timeoutMs: RESPONSE_MS_MAX }
    const { value: items, headers } = await client.ask(next, AnyList)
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
