import type { ClientRequest, IncomingMessage } from 'node:http'
import { LateResponseError } from '../errors.ts'
import type { RawResponse } from '../endpoints.ts'

/**
 * The default limit on the size of a response. For comparison, an agent with 1000 servers sends a
 * response of 0.2 MB.
 */
const RESPONSE_BYTES_MAX = 16 * 1024 * 1024

/** A response was too large, or wasn't valid JSON. */
export class UnreadableResponseError extends Error {}

/**
 * Sends a request, and parses its response as JSON.
 * @param requestBody is sent as JSON
 * @throws a system error, LateResponseError or UnreadableResponseError
 */
export function sendJsonRequest(
  outgoing: ClientRequest,
  requestBody?: unknown,
  bytesMax = RESPONSE_BYTES_MAX,
): Promise<RawResponse> {
  return new Promise((resolve, reject) => {
    outgoing.on('response', (response: IncomingMessage) => {
      const chunks: Buffer[] = []
      let bytes = 0
      response.on('data', (chunk: Buffer) => {
        bytes += chunk.length
        if (bytes <= bytesMax) return void chunks.push(chunk)
        reject(new UnreadableResponseError(`it is larger than ${bytesMax} bytes`))
        outgoing.destroy()
      })
      response.on('error', reject)
      response.on('end', () => {
        try {
          const body: unknown = JSON.parse(Buffer.concat(chunks).toString())
          resolve({ status: response.statusCode ?? 0, body })
        } catch {
          reject(new UnreadableResponseError('it is not JSON'))
        }
      })
    })
    outgoing.on('timeout', () => outgoing.destroy(new LateResponseError('no response in time')))
    outgoing.on('error', reject)
    if (requestBody === undefined) return void outgoing.end()
    const json = JSON.stringify(requestBody)
    // Set `content-length` explicitly, because Node would otherwise send the body of a DELETE request
    // without a header that announces it.
    outgoing
      .setHeader('content-type', 'application/json')
      .setHeader('content-length', Buffer.byteLength(json))
    outgoing.end(json)
  })
}
