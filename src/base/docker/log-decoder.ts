/** A piece of a container's output, usually one line. */
export interface LogFrame {
  /** When the piece was written, with nanoseconds, such as `2026-12-21T22:51:28.123456789Z`. */
  readonly at: string
  /** Ends with a newline, unless a line has more than 16 KiB. Then the next frame continues it. */
  readonly bytes: Buffer
}

const HEADER_BYTES = 8
/**
 * The maximum size of a frame. Real frames are much smaller, because the engine splits lines at 16 KiB.
 */
const FRAME_BYTES_MAX = 1 << 20

/**
 * Decodes the response of `/containers/ID/logs` with `timestamps=1`. Each frame has a header: the stream's
 * number, three zeros, and the length as four bytes, the highest first.
 */
export class LogDecoder {
  #pending = Buffer.alloc(0)

  /** @throws RangeError if the bytes are not such frames */
  push(chunk: Buffer): LogFrame[] {
    let rest = Buffer.concat([this.#pending, chunk])
    const frames: LogFrame[] = []
    while (rest.length >= HEADER_BYTES) {
      const length = rest.readUInt32BE(4)
      if (length > FRAME_BYTES_MAX) throw new RangeError('Docker sent a log in an unknown format')
      const end = HEADER_BYTES + length
      if (rest.length < end) break
      const frame = rest.subarray(HEADER_BYTES, end)
      const space = frame.indexOf(' ')
      frames.push({ at: frame.toString('latin1', 0, space), bytes: frame.subarray(space + 1) })
      rest = rest.subarray(end)
    }
    this.#pending = Buffer.from(rest)
    return frames
  }
}
