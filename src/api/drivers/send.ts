import type { ServerResponse } from 'node:http'
import { hideSecretsInJson } from '../../base/index.ts'
import type { ApiResponse } from '../routes.ts'

/** No secrets are hidden in these answers: others have written their texts, or need their keys. */
const UNMASKED_PATHS = /^\/v1\/(?:logs|events|members|certificates|keys|login)/
const METRICS_TYPE = 'text/plain; version=0.0.4; charset=utf-8'

/** Sends an answer as JSON, without secrets. Only metrics are sent as plain text. */
export function send(response: ServerResponse, { status, body }: ApiResponse): void {
  const url = response.req.url ?? ''
  const isMetrics = url.startsWith('/metrics') && typeof body === 'string'
  const text = isMetrics ? body : jsonOf(url, body)
  response.writeHead(status, {
    'content-type': isMetrics ? METRICS_TYPE : 'application/json',
    'content-length': Buffer.byteLength(text),
  })
  response.end(text)
}

export function sendError(response: ServerResponse, status: number, error: string): void {
  send(response, { status, body: { error } })
}

function jsonOf(url: string, body: unknown): string {
  const json = JSON.stringify(body)
  return `${UNMASKED_PATHS.test(url) ? json : hideSecretsInJson(json)}\n`
}
