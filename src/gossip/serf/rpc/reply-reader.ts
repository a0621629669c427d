import { ValueScanner } from '../../../base/codec/index.ts'
import { decodeRecord, type Fields, type Seq, seq, text } from './records.ts'

/**
 * The maximum size of a reply, which bounds memory use. It is enough for about 20,000 members with 512
 * bytes of tags each.
 */
export const REPLY_BYTES_MAX = 16 * 1024 * 1024

/** The response to a request, or a record of a stream, monitor or query. */
export interface Reply {
  /** The sequence number of the request that this reply belongs to. */
  readonly seq: Seq
  /** Empty if the request succeeded. */
  readonly error: string
  /** Empty if the message has no body. */
  readonly body: Fields
}

/** Splits the byte stream from the agent into replies, without doing any I/O. */
export class ReplyReader {
  readonly #scanner = new ValueScanner(REPLY_BYTES_MAX)
  readonly #hasBody: (seq: Seq, error: string) => boolean
  /** A header whose body has not arrived yet. */
  #header: Reply | undefined

  /**
   * @param hasBody returns true if a body follows the given header. The callback is needed because the
   *   header itself doesn't indicate that.
   */
  constructor(hasBody: (seq: Seq, error: string) => boolean) {
    this.#hasBody = hasBody
  }

  receive(chunk: Uint8Array): void {
    this.#scanner.push(chunk)
  }

  /**
   * Returns the next reply, or undefined if it hasn't arrived completely.
   * @throws CodecError if the bytes aren't valid Serf RPC, after which the reader can't be used
   */
  next(): Reply | undefined {
    for (
      let bytes = this.#scanner.takeNextValue();
      bytes !== undefined;
      bytes = this.#scanner.takeNextValue()
    ) {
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
