import type { ClientRequest, IncomingMessage } from 'node:http'
import { LateAnswerError } from '../errors.ts'
import type { RawAnswer } from '../endpoints.ts'

/** Maximum size of an answer. An agent with 1000 servers answers with 0.2 MB. */
const ANSWER_BYTES_MAX = 16 * 1024 * 1024

/** An answer is too large, or is no JSON. */
export class UnreadableAnswerError extends Error {}

/**
 * Sends a request, and reads the JSON in its answer.
 * @param requestBody is sent as JSON
 * @throws the system's error, LateAnswerError, or UnreadableAnswerError
 */
export function answerOf(
  outgoing: ClientRequest,
  requestBody?: unknown,
  bytesMax = ANSWER_BYTES_MAX,
): Promise<RawAnswer> {
  return new Promise((resolve, reject) => {
    outgoing.on('response', (response: IncomingMessage) => {
      const chunks: Buffer[] = []
      let bytes = 0
      response.on('data', (chunk: Buffer) => {
        bytes += chunk.length
        if (bytes <= bytesMax) return void chunks.push(chunk)
        reject(new UnreadableAnswerError(`it has more than ${bytesMax} bytes`))
        outgoing.destroy()
      })
      response.on('error', reject)
      response.on('end', () => {
        try {
          const body: unknown = JSON.parse(Buffer.concat(chunks).toString())
          resolve({ status: response.statusCode ?? 0, body })
        } catch {
          reject(new UnreadableAnswerError('it is not JSON'))
        }
      })
    })
    outgoing.on('timeout', () => outgoing.destroy(new LateAnswerError('no answer in time')))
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
