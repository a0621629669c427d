import type { ClientRequest, IncomingMessage } from 'node:http'
import type { RawAnswer } from '../endpoints.ts'

/** Maximum size of an answer. An agent with 1000 servers answers with 0.2 MB. */
const ANSWER_BYTES_MAX = 16 * 1024 * 1024

/**
 * Sends a request, and reads the JSON in its answer.
 * @param requestBody is sent as JSON
 * @throws the system's error, or an error for an answer that is late, too large or no JSON
 */
export function answerOf(outgoing: ClientRequest, requestBody?: unknown): Promise<RawAnswer> {
  return new Promise((resolve, reject) => {
    outgoing.on('response', (response: IncomingMessage) => {
      const chunks: Buffer[] = []
      let bytes = 0
      response.on('data', (chunk: Buffer) => {
        bytes += chunk.length
        if (bytes > ANSWER_BYTES_MAX) outgoing.destroy(new Error('the answer is too large'))
        else chunks.push(chunk)
      })
      response.on('error', reject)
      response.on('end', () => {
        try {
          const body: unknown = JSON.parse(Buffer.concat(chunks).toString())
          resolve({ status: response.statusCode ?? 0, body })
        } catch (error) {
          reject(error as Error)
        }
      })
    })
    outgoing.on('timeout', () => outgoing.destroy(new Error('no answer in time')))
    outgoing.on('error', reject)
    if (requestBody === undefined) return void outgoing.end()
    const json = JSON.stringify(requestBody)
    // Without the length, Node does not mark the body of a DELETE.
    outgoing
      .setHeader('content-type', 'application/json')
      .setHeader('content-length', Buffer.byteLength(json))
    outgoing.end(json)
  })
}
