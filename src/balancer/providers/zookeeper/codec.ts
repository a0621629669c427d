/** ZooKeeper's wire format, called Jute: numbers are big-endian, and each frame, text and list begins with its length. Pure. */

/**
 * The size limit of a frame. ZooKeeper's default limit is 1 MiB (`jute.maxbuffer`), but a list of
 * children can be longer.
 */
export const FRAME_BYTES_MAX = 4 * 2 ** 20

/** The bytes are not ZooKeeper's protocol. */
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

/** Cuts a stream into frames. It holds at most one frame and one chunk. */
export class Frames {
  #chunks: Buffer[] = []
  #bytes = 0
  /** The number of buffered bytes that are needed to read the next length or the next whole frame. */
  #needed = 4

  /** @returns the frames that are complete now. @throws WireError */
  push(chunk: Buffer): Reader[] {
    this.#chunks.push(chunk)
    this.#bytes += chunk.length
    if (this.#bytes < this.#needed) return []
    const frames: Reader[] = []
    let rest = Buffer.concat(this.#chunks)
    for (;;) {
      const length = rest.length < 4 ? 0 : rest.readInt32BE()
      if (length < 0 || length > FRAME_BYTES_MAX) throw new WireError(`a frame of ${length} bytes`)
      this.#needed = 4 + length
      if (rest.length < this.#needed) break
      frames.push(new Reader(rest.subarray(4, this.#needed)))
      rest = rest.subarray(this.#needed)
    }
    this.#chunks = [rest]
    this.#bytes = rest.length
    return frames
  }
}

/** Reads the fields of one frame. Each method throws a `WireError` if the frame is too short. */
export class Reader {
  #rest: Buffer

  constructor(frame: Buffer) {
    this.#rest = frame
  }

  int(): number {
    return this.#take(4).readInt32BE()
  }

  long(): bigint {
    return this.#take(8).readBigInt64BE()
  }

  flag(): boolean {
    return this.#take(1)[0] !== 0
  }

  /** Reads a byte array with its length. The length -1 means Java's null, and is read as empty. */
  bytes(): Buffer {
    const length = this.int()
    return this.#take(length === -1 ? 0 : length)
  }

  text(): string {
    return this.bytes().toString()
  }

  texts(): string[] {
    const texts: string[] = []
    for (let left = this.int(); left > 0; left--) texts.push(this.text())
    return texts
  }

  /** Reads a node's `Stat`. @returns the session that owns the node, or 0 */
  owner(): bigint {
    return this.#take(68).readBigInt64BE(44)
  }

  #take(length: number): Buffer {
    if (length < 0 || length > this.#rest.length) throw new WireError('a frame that is too short')
    const taken = this.#rest.subarray(0, length)
    this.#rest = this.#rest.subarray(length)
    return taken
  }
}
