import type { ServerResponse } from 'node:http'
import type { RawResponse } from '../endpoints.ts'
import { errorResponse, serializeBody } from '../respond.ts'
import type { ApiRoute } from '../route.ts'

const METRICS_TYPE = 'text/plain; version=0.0.4; charset=utf-8'

/** Sends a response as JSON with its secrets hidden, unless the route specifies otherwise. */
export function sendApiResponse(
  response: ServerResponse,
  { status, body }: RawResponse,
  route?: ApiRoute,
): void {
  const isMetrics = route?.format === 'metrics' && typeof body === 'string'
  const text = isMetrics ? body : `${serializeBody(body, route)}\n`
  response.writeHead(status, {
    'content-type': isMetrics ? METRICS_TYPE : 'application/json',
    'content-length': Buffer.byteLength(text),
  })
  response.end(text)
}

export function sendError(response: ServerResponse, status: number, error: string): void {
  sendApiResponse(response, errorResponse(status, error))
}
