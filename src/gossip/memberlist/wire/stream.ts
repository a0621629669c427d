import { assert, messageOf } from '../../../base/tools/index.ts'
import { CodecError, concat, NeedMoreError } from '../../../base/codec/index.ts'
import {
  decryptPayload,
  ENCRYPTION_OVERHEAD_BYTES,
  encryptPayload,
  NONCE_BYTES,
  UndecryptableError,
} from './encryption.ts'
import {
  compress,
  decompress,
  MessageType,
  type StreamMessage,
  StreamMessageDecoder,
} from './messages.ts'
import { type OpenOptions, PacketRefusedError, type SealOptions } from './packet.ts'

/**
 * The size limits for a stream message, on the wire and after decompression. Go's memberlist accepts 20
 * MiB, but a message of that size would keep a Muster agent busy for seconds. Every push/pull that
 * Muster sends fits these limits. A push/pull from HashiCorp's Serf may exceed them if it has hundreds
 * of events of nearly 9 KiB each.
 */
const MESSAGE_BYTES_MAX = 4 << 20
const DECOMPRESSED_BYTES_MAX = 8 << 20

/**
 * Thrown if a message that arrived over TCP is refused. If the peer opened the connection, the reason
 * is sent back to the peer.
 */
export class StreamRefusedError extends PacketRefusedError {
  override readonly code = 'MEMBERLIST_STREAM_REFUSED'
}

/**
 * Compresses and encrypts an encoded message for TCP, according to `options`. As in memberlist,
 * compression is applied even if it makes the message longer.
 * @param message the result of `encodeStreamMessage`, including the type byte
 * @throws CodecError if the encrypted message is larger than peers accept
 */
export function sealStream(message: Uint8Array, options: SealOptions): Uint8Array {
  assert(message.length > 0, 'an empty message would crash peers')
  const body = options.compress ? compress(message) : message
  const key = options.keyring?.primary
  if (key === undefined) return body
  const length = body.length + ENCRYPTION_OVERHEAD_BYTES
  if (length > MESSAGE_BYTES_MAX)
    throw new CodecError(`message of ${length} bytes is larger than limit (${MESSAGE_BYTES_MAX})`)
  const header = new Uint8Array(HEADER_BYTES)
  header[0] = MessageType.encrypt
  new DataView(header.buffer).setUint32(1, length)
  const nonce = options.random.bytes(NONCE_BYTES)
  return concat([header, encryptPayload(body, { key, nonce, aad: header })])
}

/** Size of the header of an encrypted message: the type byte and the length. */
const HEADER_BYTES = 5
const BUFFER_BYTES_MIN = 4096

/**
 * Reads one message from a TCP connection, in chunks of any size. The buffer grows only as bytes
 * actually arrive, so a header that claims a huge length doesn't cause a huge allocation.
 */
export class StreamReader {
  readonly #options: OpenOptions
  #buffer: Uint8Array = new Uint8Array(0)
  /** How many bytes of the buffer are used. */
  #length = 0
  /** The message cannot be complete before the buffer has this many bytes. */
  #lengthNeeded = 1
  #decoder: StreamMessageDecoder | undefined
  #isDone = false

  constructor(options: OpenOptions = {}) {
    this.#options = options
  }

  /**
   * Adds a chunk of received bytes. Any bytes after the end of the message are ignored.
   * @returns the message once it is complete, and undefined until then
   * @throws StreamRefusedError or CodecError, after which the reader can't be used
   */
  push(chunk: Uint8Array): StreamMessage | undefined {
    if (this.#isDone) return undefined
    try {
      this.#append(chunk)
      if (this.#length < this.#lengthNeeded) return undefined
      const message = this.#decode(this.#buffer.subarray(0, this.#length))
      this.#stopReading()
      return message
    } catch (thrown) {
      if (thrown instanceof NeedMoreError) {
        this.#lengthNeeded = this.#length + thrown.bytesMissing
        return undefined
      }
      this.#stopReading()
      throw thrown
    }
  }

  #decode(bytes: Uint8Array): StreamMessage {
    if (this.#decoder !== undefined) return this.#decoder.decode(bytes)
    if (bytes[0] === MessageType.encrypt) {
      const plain = this.#decrypt(bytes)
      return decodeCompleteMessage(() =>
        plain[0] === MessageType.compress ? decompressMessage(plain) : plain,
      )
    }
    if (this.#options.keyring?.primary !== undefined)
      throw new StreamRefusedError('the receiver has a key, but the sender does not encrypt')
    if (bytes[0] === MessageType.compress) {
      const plain = decompressMessage(bytes) // throws NeedMoreError until all bytes are here
      return decodeCompleteMessage(() => plain)
    }
    this.#decoder = new StreamMessageDecoder()
    return this.#decoder.decode(bytes)
  }

  #decrypt(bytes: Uint8Array): Uint8Array {
    const { keyring } = this.#options
    if (keyring?.primary === undefined)
      throw new StreamRefusedError('the sender encrypts, but the receiver has no key', {
        cause: new UndecryptableError('this node has no key'),
      })
    if (bytes.length < HEADER_BYTES) throw new NeedMoreError(HEADER_BYTES - bytes.length)
    const length = new DataView(bytes.buffer, bytes.byteOffset).getUint32(1)
    if (length > MESSAGE_BYTES_MAX)
      throw new StreamRefusedError(`the encrypted stream is too large (${length} bytes)`)
    const end = HEADER_BYTES + length
    if (bytes.length < end) throw new NeedMoreError(end - bytes.length)
    const header = bytes.subarray(0, HEADER_BYTES)
    return decodeOrRefuse(() => decryptPayload(bytes.subarray(HEADER_BYTES, end), keyring, header))
  }

  #append(chunk: Uint8Array): void {
    const length = this.#length + chunk.length
    if (length > MESSAGE_BYTES_MAX)
      throw new CodecError(`stream is larger than limit (${MESSAGE_BYTES_MAX})`)
    if (length > this.#buffer.length) {
      // If we know how many bytes are needed, grow the buffer toward that size in large steps, because
      // every step leaves another copy in memory.
      const wanted =
        this.#lengthNeeded >= length ? Math.min(this.#lengthNeeded, 16 * length) : 2 * length
      const larger = new Uint8Array(
        Math.min(MESSAGE_BYTES_MAX, Math.max(BUFFER_BYTES_MIN, 2 * this.#length, wanted)),
      )
      larger.set(this.#buffer.subarray(0, this.#length))
      this.#buffer = larger
    }
    this.#buffer.set(chunk, this.#length)
    this.#length = length
  }

  #stopReading(): void {
    this.#isDone = true
    this.#buffer = new Uint8Array(0)
    this.#decoder = undefined
  }
}

/**
 * Returns the content of a `compress` message.
 * @throws NeedMoreError if bytes are missing, or StreamRefusedError if the message is invalid
 */
function decompressMessage(message: Uint8Array): Uint8Array {
  return decodeOrRefuse(() => {
    const plain = decompress(message, DECOMPRESSED_BYTES_MAX)
    if (plain.length === 0) throw new CodecError('the message is empty after decompression')
    return plain
  })
}

/**
 * Calls `decode`, and rethrows a `CodecError` as a `StreamRefusedError`, so that the peer is told the
 * reason. A `NeedMoreError` passes through unchanged.
 */
function decodeOrRefuse<T>(decode: () => T): T {
  try {
    return decode()
  } catch (cause) {
    if (!(cause instanceof CodecError) || cause instanceof NeedMoreError) throw cause
    throw new StreamRefusedError(messageOf(cause), { cause })
  }
}

/**
 * Decodes a message whose bytes have all arrived. Since no more bytes will follow, a truncated message
 * is reported as invalid rather than incomplete.
 */
function decodeCompleteMessage(unpack: () => Uint8Array): StreamMessage {
  try {
    return new StreamMessageDecoder().decode(unpack())
  } catch (cause) {
    if (!(cause instanceof NeedMoreError)) throw cause
    throw new CodecError(`the peer's state is unreadable: ${cause.message}`, { cause })
  }
}
