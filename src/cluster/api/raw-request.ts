import type { ClientRequestOf, ApiEndpoint, RawRequest, RequestOf } from './endpoints.ts'

/**
 * Converts a typed request to an HTTP request, with its parameters in the query string. Parameters that
 * are undefined or false are omitted.
 */
export function toRawRequest<E extends ApiEndpoint>(
  endpoint: E,
  request?: ClientRequestOf<E> | RequestOf<E>,
): RawRequest {
  const [method = '', path = ''] = endpoint.split(' ')
  const { body, ...params }: { readonly [name: string]: unknown } = { ...(request as object) }
  const query = new URLSearchParams()
  for (const [name, value] of Object.entries(params))
    if (value !== undefined && value !== false) query.set(name, value === true ? '1' : String(value))
  const search = query.toString()
  return { method, path: search === '' ? path : `${path}?${search}`, body }
}
