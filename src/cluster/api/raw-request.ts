import type { ClientRequestOf, ApiEndpoint, RawRequest, RequestOf } from './endpoints.ts'

/** Writes the parameters of a request into its path. Leaves out those that are undefined or false. */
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
