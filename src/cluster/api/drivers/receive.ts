import type { IncomingMessage } from 'node:http'
import { ApiResponseError } from '../errors.ts'
import type { ReceivedRequest } from '../respond.ts'

/**
 * The maximum size of a request body. Even if all of a server's 512 connections send a body at once,
 * the bodies only use 32 MiB of memory.
 */
const BODY_BYTES_MAX = 64 * 1024

/**
 * Parses the method, path and query of a request. The body is read only on demand. Node discards an
 * unread body once the response is sent.
 */
export function parseIncomingRequest(request: IncomingMessage): ReceivedRequest {
  const [path = '', search] = (request.url ?? '').split('?', 2)
  const query = new URLSearchParams(search)
  return { method: request.method ?? '', path, query, readBody: () => readJson(request) }
}

/**
 * Reads the request body and parses it as JSON. There is no timeout here, because the server's
 * `requestTimeout` already applies.
 */
function readJson(request: IncomingMessage): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const chunks: Buffer[] = []
    let bytes = 0
    request.on('data', (chunk: Buffer) => {
      bytes += chunk.length
      if (bytes <= BODY_BYTES_MAX) chunks.push(chunk)
      else reject(new ApiResponseError(413, `body: must be at most ${BODY_BYTES_MAX} bytes`))
    })
    request.on('end', () => {
      try {
        resolve(JSON.parse(Buffer.concat(chunks).toString()))
      } catch {
        reject(new ApiResponseError(400, 'body: is not valid JSON'))
      }
    })
    request.on('close', () => reject(new ApiResponseError(400, 'body: is incomplete')))
  })
}
