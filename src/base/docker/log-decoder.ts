type LogFrame = OutputFrame | ErrorFrame

/** A piece of a container's output, usually one line. */
export interface OutputFrame {
  readonly kind: 'output'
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

/** An error that Docker reports in place of the output, or a frame that can't be understood. */
interface ErrorFrame {
  readonly kind: 'error'
  readonly reason: string
}

const HEADER_BYTES = 8
/** The maximum size of a frame. Real frames are much smaller, because Docker splits lines at 16 KiB. */
const FRAME_BYTES_MAX = 1 << 20
/** The stream on which Docker reports that it can't read the log (`stdcopy.Systemerr` in its source). */
const ERROR_STREAM = 3
const TIMESTAMP = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)$/

/**
 * Decodes the response of `/containers/ID/logs` with `timestamps=1`. Each frame starts with a header
 * that consists of the stream number, three zero bytes, and the length as a 32-bit big-endian integer.
 */
export class LogDecoder {
  #pending = Buffer.alloc(0)
  /** How much of a frame that is too long has yet to arrive. */
  #bytesToSkip = 0

  /** Adds a chunk of the response, and returns the frames that are now complete. */
  push(chunk: Buffer): LogFrame[] {
    let rest = this.#skip(Buffer.concat([this.#pending, chunk]))
    const frames: LogFrame[] = []
    while (rest.length >= HEADER_BYTES) {
      const length = rest.readUInt32BE(4)
      const end = HEADER_BYTES + length
      if (length > FRAME_BYTES_MAX) {
        frames.push({ kind: 'error', reason: `Docker sent a line of ${length} bytes` })
        this.#bytesToSkip = end
        rest = this.#skip(rest)
        continue
      }
      if (rest.length < end) break
      frames.push(parseFrame(rest.readUInt8(0), rest.subarray(HEADER_BYTES, end)))
      rest = rest.subarray(end)
    }
    this.#pending = Buffer.from(rest)
    return frames
  }

  #skip(bytes: Buffer): Buffer {
    const count = Math.min(this.#bytesToSkip, bytes.length)
    this.#bytesToSkip -= count
    return bytes.subarray(count)
  }
}

/** Returns true if `text` is a valid time in the format of Docker's logs, which is that of RFC 3339. */
export function isLogTimestamp(text: string): boolean {
  return TIMESTAMP.test(text) && !Number.isNaN(Date.parse(text))
}

function parseFrame(stream: number, content: Buffer): LogFrame {
  if (stream === ERROR_STREAM) return { kind: 'error', reason: content.toString().trim() }
  const space = content.indexOf(' ')
  const at = content.toString('latin1', 0, space)
  if (!isLogTimestamp(at)) return { kind: 'error', reason: 'Docker sent a line without a timestamp' }
  return { kind: 'output', at, bytes: content.subarray(space + 1) }
}
