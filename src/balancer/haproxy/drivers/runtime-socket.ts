import { connect, type Socket } from 'node:net'
import { type Clock, quote, type Timer } from '../../../base/tools/index.ts'
import { RuntimeSocketError, UnknownReplyError } from '../config/errors.ts'

/**
 * A session with one worker. Keep sessions short, because after a reload an open session still talks to
 * the old worker.
 */
export interface RuntimeSession {
  /** True if a multi-line payload, such as a certificate, can follow a command. */
  readonly takesPayload: boolean
  /**
   * Sends one command, and returns HAProxy's reply.
   * @param payload multi-line data, such as a certificate. `line` must then end with `<<`.
   * @throws RuntimeSocketError if the connection closes or the reply takes too long, or if `line` or
   *   `payload` is too long or contains a second command
   * @throws UnknownReplyError if there is a payload, but `takesPayload` is false
   */
  command(line: string, payload?: string): Promise<string>
}

interface SocketOptions {
  readonly clock: Clock
  /** The timeout for each reply. For the first reply, it includes the time to connect. */
  readonly timeoutMs: number
}

/** The size limit of a reply. The statistics of 20,000 servers are 5 MB. */
const REPLY_BYTES_MAX = 16 * 1024 * 1024
/** The size limit for a command. It is well below the 15 KiB at which HAProxy 2.6 stops responding. */
const COMMAND_BYTES_MAX = 8_000
/** The end of each reply in prompt mode. */
const PROMPT = '\n> '
/** The size limit for a payload, which is slightly less than the 16,300 bytes that HAProxy accepts. */
const PAYLOAD_BYTES_MAX = 16_200
/**
 * The master's response if the worker has exited. Since HAProxy 3.1, the master also gives this
 * response while the worker is still loading its configuration.
 */
const NO_WORKER = "Can't find the target PID"

interface PendingReply {
  resolve(reply: string): void
  reject(error: Error): void
}

/**
 * Opens the admin socket in prompt mode.
 * @throws RuntimeSocketError
 */
export async function openRuntimeSession(path: string, options: SocketOptions): Promise<SocketSession> {
  const session = new SocketSession(path, options)
  try {
    // Send both commands together. Waiting for each reply would make the reconciler 10% slower with a
    // small pool.
    await Promise.all(['prompt', 'set severity-output number'].map(line => session.command(line)))
    return session
  } catch (failure) {
    session.close()
    throw failure
  }
}

class SocketSession implements RuntimeSession {
  readonly takesPayload = true
  readonly #path: string
  readonly #options: SocketOptions
  readonly #socket: Socket
  readonly #pending: PendingReply[] = []
  /** The received text that does not end in a prompt yet. */
  #received = ''
  /**
   * The last few characters of `#received`. They are kept separately because `#received.endsWith()`
   * would copy the whole string for every chunk.
   */
  #lastCharacters = ''
  /**
   * Creates the error with which commands are rejected once the session has closed. Undefined while the
   * session is open.
   */
  #failure: (() => RuntimeSocketError) | undefined
  #timer: Timer | undefined

  constructor(path: string, options: SocketOptions) {
    this.#path = path
    this.#options = options
    this.#socket = connect(path)
    this.#socket.setEncoding('latin1')
    this.#socket.on('data', (text: string) => this.#read(text))
    this.#socket.on('error', error => this.#end(error.message, error))
    this.#socket.on('close', () => this.#end('HAProxy closed the connection'))
  }

  command(line: string, payload?: string): Promise<string> {
    if (!isSingleCommand(line, payload))
      return Promise.reject(new RuntimeSocketError(`not a single command: ${quote(line.slice(0, 80))}`))
    if (this.#failure !== undefined) return Promise.reject(this.#failure())
    return new Promise((resolve, reject) => {
      this.#pending.push({ resolve, reject })
      this.#startTimer()
      this.#socket.write(payload === undefined ? `${line}\n` : `${line}\n${payload.trimEnd()}\n\n`)
    })
  }

  close(): void {
    this.#end('closed')
  }

  #read(text: string): void {
    this.#received += text
    if (this.#received.length > REPLY_BYTES_MAX) return this.#end('reply too long')
    this.#lastCharacters = (this.#lastCharacters + text).slice(-PROMPT.length)
    if (this.#lastCharacters !== PROMPT) return
    this.#timer?.cancel()
    const replies = this.#received.slice(0, -PROMPT.length).split(PROMPT)
    this.#received = ''
    // HAProxy echoes a `+ ` prompt for each line of a payload, so strip those from the reply.
    for (const reply of replies) this.#pending.shift()?.resolve(reply.replace(/^(?:\n|\+ )+|\n+$/g, ''))
    if (this.#pending.length > 0) this.#startTimer()
  }

  #startTimer(): void {
    const { clock, timeoutMs } = this.#options
    this.#timer?.cancel()
    this.#timer = clock.after(timeoutMs, () => {
      // After this process stalls, timers fire before socket events. Wait one more turn of the event
      // loop, because the reply may already have arrived.
      const last = setImmediate(() => this.#end(`no response within ${timeoutMs} ms`))
      this.#timer = { cancel: () => clearImmediate(last) }
    })
  }

  #end(reason: string, cause?: Error): void {
    this.#failure ??= () => new RuntimeSocketError(`${this.#path}: ${reason}`, { cause })
    this.#timer?.cancel()
    for (const reply of this.#pending.splice(0)) reply.reject(this.#failure())
    this.#socket.destroy()
  }
}

/**
 * Returns true if HAProxy would read the line and its payload as a single command. For example, an
 * empty line would end the payload early.
 */
function isSingleCommand(line: string, payload = ''): boolean {
  const isLine = !/[\n\r;]|\\(?! )/.test(line) // commands use a backslash only to escape a space
  const isPayload = !/\n\s*\n/.test(payload.trimEnd())
  const isShort =
    Buffer.byteLength(line) <= COMMAND_BYTES_MAX && Buffer.byteLength(payload) <= PAYLOAD_BYTES_MAX
  return isLine && isPayload && isShort
}

/**
 * Sends one command to the master, followed by `quit` so that the master closes the connection.
 * @returns the reply, which is empty for `reload` in HAProxy 2.6
 * @throws RuntimeSocketError if the socket is unreachable, or doesn't respond in time
 */
export function askMaster(
  path: string,
  line: string,
  { clock, timeoutMs }: SocketOptions,
): Promise<string> {
  return new Promise((resolve, reject) => {
    const socket = connect(path)
    let text = ''
    const timer = clock.after(timeoutMs, () =>
      socket.destroy(new Error(`no response within ${timeoutMs} ms`)),
    )
    socket.setEncoding('latin1')
    socket.on('connect', () => socket.write(`${line};quit\n`))
    socket.on('data', (chunk: string) => {
      text += chunk
      if (text.length > REPLY_BYTES_MAX) socket.destroy(new Error('reply too long'))
      else if (text.startsWith(NO_WORKER)) socket.destroy() // since 2.8 HAProxy ignores `quit` here
    })
    socket.on('error', error =>
      reject(new RuntimeSocketError(`${path}: ${error.message}`, { cause: error })),
    )
    socket.on('close', () => {
      timer.cancel()
      resolve(text.trim())
    })
  })
}

/**
 * Creates a session that goes through the master, which forwards commands prefixed with `@1` to the
 * current worker.
 */
function createMasterSession(path: string, options: SocketOptions): RuntimeSession {
  return {
    takesPayload: false,
    async command(line, payload) {
      if (payload !== undefined)
        throw new UnknownReplyError(`${path}: the master socket does not accept a payload`)
      const reply = await askMaster(path, `@1 ${line}`, options)
      if (reply.startsWith(NO_WORKER)) throw new RuntimeSocketError(`${path}: no worker is running yet`)
      return reply
    },
  }
}

/** The paths of HAProxy's sockets. `admin` is undefined if the template has no `stats socket`. */
export interface Sockets {
  readonly admin?: string | undefined
  readonly master: string
}

/**
 * Runs a callback in a session with the active worker. The session uses the admin socket if possible,
 * and otherwise goes through the master.
 * @throws RuntimeSocketError if neither socket responds
 */
export async function withSession<T>(
  { admin, master }: Sockets,
  options: SocketOptions,
  useSession: (session: RuntimeSession) => Promise<T>,
): Promise<T> {
  const session =
    admin === undefined ? undefined : await openRuntimeSession(admin, options).catch(() => undefined)
  if (session === undefined) return useSession(createMasterSession(master, options))
  try {
    return await useSession(session)
  } finally {
    session.close()
  }
}
