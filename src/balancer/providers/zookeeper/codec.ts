/**
 * Encodes and decodes Jute, ZooKeeper's wire format. Numbers are big-endian, and each frame, string and
 * list is prefixed with its length. This file does no I/O.
 */

/**
 * The size limit of a frame. ZooKeeper's default limit is 1 MiB (`jute.maxbuffer`), but a list of
 * children can be longer.
 */
export const FRAME_BYTES_MAX = 4 * 2 ** 20

/** Thrown if the received bytes are not valid in ZooKeeper's protocol. */
export class WireError extends Error {}

/** A value in ZooKeeper's wire format. A number is encoded in 4 bytes, and a bigint in 8. */
export type JuteField = number | bigint | boolean | string | Buffer

export function encodeFrame(fields: readonly JuteField[]): Buffer {
  return encodeField(Buffer.concat(fields.map(encodeField)))
}

function encodeField(field: JuteField): Buffer {
  if (typeof field === 'string') return encodeField(Buffer.from(field))
  if (typeof field === 'boolean') return Buffer.of(Number(field))
  if (typeof field === 'object') return Buffer.concat([encodeField(field.length), field])
  const bytes = Buffer.alloc(typeof field === 'number' ? 4 : 8)
  if (typeof field === 'number') bytes.writeInt32BE(field)
  else bytes.writeBigInt64BE(field)
  return bytes
}

/** Splits a byte stream into frames. It buffers at most one frame and one chunk. */
export class FrameSplitter {
  #chunks: Buffer[] = []
  #bytes = 0
  /** The number of buffered bytes that are needed to read the next length or the next whole frame. */
  #needed = 4

  /**
   * Adds a chunk of the stream, and returns the frames that are now complete.
   * @throws WireError if a frame's length is negative or above `FRAME_BYTES_MAX`
   */
  push(chunk: Buffer): FrameReader[] {
    this.#chunks.push(chunk)
    this.#bytes += chunk.length
    if (this.#bytes < this.#needed) return []
    const frames: FrameReader[] = []
    let rest = Buffer.concat(this.#chunks)
    for (;;) {
      const length = rest.length < 4 ? 0 : rest.readInt32BE()
      if (length < 0 || length > FRAME_BYTES_MAX) throw new WireError(`a frame of ${length} bytes`)
      this.#needed = 4 + length
      if (rest.length < this.#needed) break
      frames.push(new FrameReader(rest.subarray(4, this.#needed)))
      rest = rest.subarray(this.#needed)
    }
    this.#chunks = [rest]
    this.#bytes = rest.length
    return frames
  }
}

/** Reads the fields of one frame. Each method throws a `WireError` if the frame is too short. */
export class FrameReader {
  #rest: Buffer

  constructor(frame: Buffer) {
    this.#rest = frame
  }

  readInt(): number {
    return this.#take(4).readInt32BE()
  }

  readLong(): bigint {
    return this.#take(8).readBigInt64BE()
  }

  readBoolean(): boolean {
    return this.#take(1)[0] !== 0
  }

  /**
   * Reads a length-prefixed byte array. A length of -1 stands for Java's null, and is read as an empty
   * array.
   */
  readBytes(): Buffer {
    const length = this.readInt()
    return this.#take(length === -1 ? 0 : length)
  }

  readString(): string {
    return this.readBytes().toString()
  }

  readStrings(): string[] {
    const texts: string[] = []
    for (let left = this.readInt(); left > 0; left--) texts.push(this.readString())
    return texts
  }

  /**
   * Reads a node's `Stat` structure.
   * @returns the ID of the session that owns the node, or 0 if the node isn't ephemeral
   */
  readEphemeralOwner(): bigint {
    return this.#take(68).readBigInt64BE(44)
  }

  #take(length: number): Buffer {
    if (length < 0 || length > this.#rest.length) throw new WireError('a frame that is too short')
    const taken = this.#rest.subarray(0, length)
    this.#rest = this.#rest.subarray(length)
    return taken
  }
}
