/** A piece of a container's output, usually one line. */
export interface LogFrame {
  /**
   * The time at which the output was written, with nanosecond precision, such as
   * `2026-12-21T22:51:28.123456789Z`.
   */
  readonly at: string
  /**
   * The output, which normally ends with a newline. A line longer than 16 KiB is continued in the next
   * frame.
   */
  readonly bytes: Buffer
}

const HEADER_BYTES = 8
/** The maximum size of a frame. Real frames are much smaller, because Docker splits lines at 16 KiB. */
const FRAME_BYTES_MAX = 1 << 20

/**
 * Decodes the response of `/containers/ID/logs` with `timestamps=1`. Each frame starts with a header
 * that consists of the stream number, three zero bytes, and the length as a 32-bit big-endian integer.
 */
export class LogDecoder {
  #pending = Buffer.alloc(0)

  /**
   * Adds a chunk of the response, and returns the frames that are now complete.
   * @throws RangeError if the data isn't in Docker's log format
   */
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
