import { ValueScanner } from '../../../base/codec/index.ts'
import { decodeRecord, type Fields, type Seq, seq, text } from './records.ts'

/**
 * Limits the memory for one reply. About 20,000 members with 512 bytes of tags fit into it.
 */
export const REPLY_BYTES_MAX = 16 * 1024 * 1024

/** The response to a request, or a record of a stream, monitor or query. */
export interface Reply {
  /** The number of the request. */
  readonly seq: Seq
  /** Empty if the request succeeded. */
  readonly error: string
  /** Empty if the message has no body. */
  readonly body: Fields
}

/** Splits the agent's bytes into replies, without I/O. */
export class ReplyReader {
  readonly #scanner = new ValueScanner(REPLY_BYTES_MAX)
  readonly #hasBody: (seq: Seq, error: string) => boolean
  /** A header whose body has not arrived yet. */
  #header: Reply | undefined

  /**
   * @param hasBody tells whether a body follows a header. The header itself does not say so
   */
  constructor(hasBody: (seq: Seq, error: string) => boolean) {
    this.#hasBody = hasBody
  }

  receive(chunk: Uint8Array): void {
    this.#scanner.push(chunk)
  }

  /**
   * Returns the next reply. Undefined if it is not complete yet.
   * @throws CodecError if the bytes are not Serf's RPC. The reader cannot be used after that
   */
  next(): Reply | undefined {
    for (let bytes = this.#scanner.take(); bytes !== undefined; bytes = this.#scanner.take()) {
      const fields = decodeRecord(bytes)
      if (this.#header !== undefined) {
        const reply = { ...this.#header, body: fields }
        this.#header = undefined
        return reply
      }
      const error = text.decode(fields.get('Error'))
      const header = { seq: seq.decode(fields.get('Seq')), error, body: new Map() }
      if (!this.#hasBody(header.seq, error)) return header
      this.#header = header
    }
    return undefined
  }
}
