/**
 * The messages between `muster deploy` and `muster stage`. Each is a line of JSON that begins with a record
 * separator (RFC 7464), and can be followed by raw bytes. Other lines come from a login script, and are skipped.
 */
import type { Readable, Writable } from 'node:stream'

const RECORD = 0x1e
const MESSAGE_BYTES_MAX = 128 * 2 ** 20

export interface Message {
  /** The number of the request. */
  readonly id: number
  /** A request or a result. Its field `payload` travels as raw bytes. */
  readonly value?: object | undefined
  readonly operation?: string
  readonly cancels?: boolean
  /** A line of output, for people. */
  readonly line?: string
  readonly report?: object
  readonly error?: string
  /** The exit status that the error stands for. */
  readonly status?: number
}

export function writeMessage(stream: Writable, message: Message): void {
  const { payload, ...rest } = (message.value ?? {}) as { payload?: Buffer }
  const head = payload === undefined ? message : { ...message, value: rest, bytes: payload.length }
  stream.write(`${String.fromCharCode(RECORD)}${JSON.stringify(head)}\n`)
  if (payload !== undefined) stream.write(payload)
}

/** @throws if a message is too long, or no JSON */
export async function* readMessages(stream: Readable): AsyncGenerator<Message> {
  let pieces: Buffer[] = []
  let length = 0
  let head: (Message & { readonly bytes?: number }) | undefined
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
      } else if (data.includes(RECORD)) {
        const message = { ...JSON.parse(String(data.subarray(data.indexOf(RECORD) + 1))) }
        if (message.bytes > 0) head = message
        else yield message
      }
    }
}
