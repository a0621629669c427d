/**
 * The wire format of the messages between `muster deploy` and `muster receive`. Each message is a line
 * of JSON that begins with a record separator (RFC 7464), optionally followed by raw bytes. Other lines
 * are skipped, because they come from login scripts.
 */
import type { Readable, Writable } from 'node:stream'
import * as z from 'zod'
import { DeployReport } from '../../replicas/rollout/responses.ts'

const RECORD_SEPARATOR = 0x1e
const MESSAGE_BYTES_MAX = 128 * 2 ** 20

const Head = z.object({
  /** The ID of the request that this message belongs to. */
  id: z.int(),
  /**
   * The request or its result. Its `payload` field, if any, is sent as raw bytes after the line of
   * JSON.
   */
  value: z.custom<object>(value => typeof value === 'object').optional(),
  /** The length of the raw payload that follows, in bytes. */
  bytes: z.int().min(1).optional(),
  operation: z.string().optional(),
  cancels: z.boolean().optional(),
  /** A line of output to show to the user. */
  line: z.string().optional(),
  report: z.optional<z.ZodType<DeployReport>>(DeployReport),
  error: z.string().optional(),
  /**
   * The kind of error. `usage` means that the user has to correct something, and `refused` means that
   * the agent rejected the request.
   */
  reason: z.enum(['usage', 'refused']).optional(),
})
export type Message = z.output<typeof Head>

export function writeMessage(stream: Writable, message: Message): void {
  const { payload, ...rest } = (message.value ?? {}) as { payload?: Buffer }
  const head = payload === undefined ? message : { ...message, value: rest, bytes: payload.length }
  stream.write(`${String.fromCharCode(RECORD_SEPARATOR)}${JSON.stringify(head)}\n`)
  if (payload !== undefined) stream.write(payload)
}

/**
 * Yields the messages from a stream, until the stream ends.
 * @throws if a message is too long or invalid
 */
export async function* readMessages(stream: Readable): AsyncGenerator<Message> {
  let pieces: Buffer[] = []
  let length = 0
  let head: Message | undefined
  for await (let chunk of stream as AsyncIterable<Buffer>)
    while (chunk.length > 0) {
      const end = head === undefined ? chunk.indexOf('\n') + 1 : (head.bytes ?? 0) - length
      const isWhole = end > 0 && end <= chunk.length
      const piece = isWhole ? chunk.subarray(0, end) : chunk
      chunk = chunk.subarray(piece.length)
      pieces.push(piece)
      length += piece.length
      if (length > MESSAGE_BYTES_MAX) throw new Error('a message is too long')
      if (!isWhole) continue
      const data = Buffer.concat(pieces)
      ;[pieces, length] = [[], 0]
      if (head !== undefined) {
        yield { ...head, value: { ...head.value, payload: data } }
        head = undefined
      } else if (data.includes(RECORD_SEPARATOR)) {
        const message = Head.parse(
          JSON.parse(String(data.subarray(data.indexOf(RECORD_SEPARATOR) + 1))),
        )
        if (message.bytes !== undefined) head = message
        else yield message
      }
    }
}
