/** The client side of RELP, rsyslog's protocol for acknowledged delivery. This file does no I/O. */
import { quote, quoteLine } from '../../base/tools/index.ts'

const OFFERS = 'relp_version=0\nrelp_software=muster\ncommands=syslog'
/** The maximum number of messages that may be in flight without an acknowledgment. */
const WINDOW = 1_024
const RESPONSE_BYTES_MAX = 4_096
/**
 * Matches a RELP frame header: the transaction number, the command and the data length. If there is no
 * data, a newline follows immediately.
 */
const HEADER = /(\d{1,9}) ([a-z]{1,32}) (\d{1,9})(?: |(?=\n))/y
const HEADER_LENGTH_MAX = 53
/**
 * At this message number, the client starts a new session. That is long before RELP's nine-digit numbers
 * wrap around.
 */
const NUMBER_MAX = 900_000_000

/**
 * Thrown when the server violates the protocol or rejects a message. The error message has no subject,
 * as in "closed the connection", because the caller prefixes it with the server's address.
 */
export class RelpError extends Error {}

export class RelpSession {
  #waiting: readonly string[] = []
  #sent = 0
  #number = 0
  readonly #unacknowledged = new Set<number>()
  /**
   * The received part of an incomplete response. It is decoded as latin1, so one character is one byte.
   */
  #rest = ''

  /** True if the server has acknowledged every message passed to this session. */
  get isConfirmed(): boolean {
    return this.#unacknowledged.size === 0 && this.#sent === this.#waiting.length
  }

  get isExhausted(): boolean {
    return this.#number > NUMBER_MAX
  }

  /** Returns the frame that opens the session. Call `send` only after the server has confirmed it. */
  open(): string {
    return this.#frame('open', OFFERS)
  }

  /**
   * Queues messages for sending. It may only be called while `isConfirmed` is true.
   * @returns the frames to write to the socket now
   */
  send(messages: readonly string[]): string {
    this.#waiting = messages
    this.#sent = 0
    return this.#fillWindow()
  }

  /**
   * Processes bytes received from the server.
   * @returns the frames to write to the socket now
   * @throws RelpError if the response is invalid or reports an error. The session can't be used
   *   afterwards
   */
  receive(bytes: Buffer): string {
    const text = this.#rest + bytes.toString('latin1')
    let start = 0
    for (
      let end = this.#parseResponse(text, 0);
      end !== undefined;
      end = this.#parseResponse(text, start)
    )
      start = end
    this.#rest = text.slice(start)
    return this.#fillWindow()
  }

  /** Returns the frame that closes the session. */
  close(): string {
    return `${++this.#number} close 0\n`
  }

  #fillWindow(): string {
    const next = this.#waiting.slice(this.#sent, this.#sent + WINDOW - this.#unacknowledged.size)
    this.#sent += next.length
    return next.map(message => this.#frame('syslog', message)).join('')
  }

  #frame(command: string, data: string): string {
    this.#unacknowledged.add(++this.#number)
    return `${this.#number} ${command} ${Buffer.byteLength(data)} ${data}\n`
  }

  /**
   * Parses the server's response at `start`, and marks its message as confirmed.
   * @returns the index after the response, or undefined if the response is incomplete
   */
  #parseResponse(text: string, start: number): number | undefined {
    HEADER.lastIndex = start
    const [header, number, command, length] = HEADER.exec(text) ?? []
    if (header === undefined) {
      const rest = text.slice(start)
      if (rest.length <= HEADER_LENGTH_MAX && /^(\d[\w ]*)?$/.test(rest)) return undefined
      throw createNotRelpError(rest)
    }
    if (Number(length) > RESPONSE_BYTES_MAX) throw new RelpError(`sent a response of ${length} bytes`)
    const end = start + header.length + Number(length)
    if (text.length <= end) return undefined
    if (command === 'serverclose') throw new RelpError('closed the connection')
    if (command !== 'rsp' || text[end] !== '\n') throw createNotRelpError(text.slice(start))
    const data = text.slice(start + header.length, end)
    if (!/^200(\s|$)/.test(data))
      throw new RelpError(`responded ${quoteLine(data) ?? 'without a status'}`)
    if (!this.#unacknowledged.delete(Number(number)))
      throw new RelpError('acknowledged a message that was never sent')
    return end + 1
  }
}

function createNotRelpError(text: string): RelpError {
  const start = text.slice(0, HEADER_LENGTH_MAX).replace(/[^ -~]/g, '.')
  return new RelpError(`sent a response that is not RELP: ${quote(start)}`)
}
