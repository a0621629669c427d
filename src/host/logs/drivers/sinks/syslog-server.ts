/**
 * Implements the `log.ship.syslog` sink. It sends RFC 5424 messages, either over RELP or as plain
 * syslog with a length prefix on each message (octet counting, RFC 6587).
 */
import { connect, isIP, type Socket } from 'node:net'
import { assert, type Clock, type Deps, messageOf, type Timer } from '../../../../base/tools/index.ts'
import { describeNetworkError, readTlsFiles, toTlsOptions } from '../../../../base/outbound/index.ts'
import type { LogRecord } from '../../record.ts'
import { RelpError, RelpSession } from '../../relp.ts'
import type { ShipSettings } from '../../schema.ts'
import type { LogSink } from '../../sink.ts'
import { toSyslogMessages } from '../../syslog-message.ts'
import { parseSyslogUrl, type SyslogServer } from '../../syslog-url.ts'

type Settings = NonNullable<ShipSettings['syslog']>

/**
 * How long to wait after the first write on a new connection, to see whether the server closes it.
 * Syslog over plain TCP has no acknowledgments, and some servers accept a connection only to close it
 * immediately, such as a proxy without a backend or a TLS 1.3 server that rejects the client
 * certificate. Without this wait, all log lines sent to such a server would be lost silently.
 */
const REFUSAL_MS = 250
/**
 * The idle time before a TCP keepalive probe is sent. Probes are needed because firewalls drop
 * connections that are idle for a few minutes.
 */
const KEEPALIVE_MS = 30_000
const BATCH_RECORDS_MAX = 500
const CLOSE_MS = 1_000

/**
 * Creates a sink that sends to a syslog server over one persistent connection. Each reconnect resolves
 * the host name and reads the certificates again.
 */
export function syslogServerSink(
  settings: Settings,
  { clock }: Pick<Deps, 'clock'>,
): LogSink<LogRecord> {
  const server = parseSyslogUrl(settings.url)
  assert(server !== undefined, 'the schema checks the URL')
  let connection: Connection | undefined
  /**
   * The ids of the records in the current page that the server has confirmed. A retry of the page skips
   * them, so that a slow server still makes progress.
   */
  let confirmed = new Set<string>()
  return {
    name: settings.url,
    async write(records, signal) {
      if (connection?.isUsable !== true) {
        connection?.close()
        connection = new Connection(await createSocketFactory(server, settings), server, clock)
      }
      const unconfirmed = records.filter(({ id }) => !confirmed.has(id))
      confirmed = new Set(records.filter(({ id }) => confirmed.has(id)).map(({ id }) => id))
      for (let begin = 0; begin < unconfirmed.length; begin += BATCH_RECORDS_MAX) {
        const batch = unconfirmed.slice(begin, begin + BATCH_RECORDS_MAX)
        await connection.send(toSyslogMessages(batch), signal)
        if (server.usesRelp) for (const { id } of batch) confirmed.add(id)
      }
      confirmed.clear()
    },
    close: () => connection?.close(),
  }
}

/**
 * Reads the TLS files, and returns a function that opens the socket. It does not return the socket
 * itself, because the caller must add an error listener in the same tick as the socket is opened.
 */
async function createSocketFactory(
  { host, port, usesTls }: SyslogServer,
  settings: Settings,
): Promise<() => Socket> {
  if (!usesTls) return () => connect({ host, port })
  const options = toTlsOptions({ tls: await readTlsFiles(settings) })
  const tls = await import('node:tls')
  try {
    const secureContext = tls.createSecureContext(options)
    const servername = options.servername ?? (isIP(host) === 0 ? host : undefined)
    return () => tls.connect({ host, port, secureContext, ...(servername && { servername }) })
  } catch (cause) {
    throw new Error(
      `cert_file and key_file are not a valid certificate and matching key: ${messageOf(cause)}`,
      {
        cause,
      },
    )
  }
}

/** A single connection to the syslog server. It isn't reused after a failure. */
class Connection {
  readonly #socket: Socket
  readonly #server: SyslogServer
  readonly #clock: Clock
  readonly #relp: RelpSession | undefined
  /** Settles when the I/O operation that `send` is waiting for completes or fails. */
  #step = Promise.withResolvers<void>()
  #failure: Error | undefined
  #isNew = true

  constructor(open: () => Socket, server: SyslogServer, clock: Clock) {
    this.#socket = open()
    this.#server = server
    this.#clock = clock
    this.#relp = server.usesRelp ? new RelpSession() : undefined
    this.#step.promise.catch(() => undefined) // Avoid an unhandled rejection while nothing awaits this promise.
    this.#socket.on('error', failure => this.#fail(describeNetworkError(failure)))
    this.#socket.on('end', () => this.#fail('closed the connection'))
    this.#socket.on('data', (bytes: Buffer) => this.#receive(bytes))
  }

  get isUsable(): boolean {
    return this.#failure === undefined && this.#relp?.isExhausted !== true
  }

  async send(messages: readonly string[], signal: AbortSignal): Promise<void> {
    const onAbort = () => this.#fail(this.#describeTimeout())
    signal.addEventListener('abort', onAbort)
    if (signal.aborted) onAbort()
    try {
      if (this.#isNew) await this.#open()
      if (this.#relp !== undefined) await this.#sendFrames(this.#relp.send(messages))
      else await this.#sendOctetCounted(messages)
      this.#isNew = false
    } finally {
      signal.removeEventListener('abort', onAbort)
    }
  }

  /** Closes the session cleanly, because rsyslog logs an error if the connection is simply dropped. */
  close(): void {
    if (this.#failure !== undefined) return
    this.#failure = new Error('the connection is closed')
    this.#step.reject(this.#failure)
    this.#socket.setTimeout(CLOSE_MS, () => this.#socket.destroy())
    this.#socket.end(this.#relp?.close() ?? '').unref()
  }

  async #open(): Promise<void> {
    await this.#runUntilDoneOrFailed(done =>
      this.#socket.once(this.#server.usesTls ? 'secureConnect' : 'connect', done),
    )
    this.#socket.setNoDelay().setKeepAlive(true, KEEPALIVE_MS)
    if (this.#relp !== undefined) await this.#sendFrames(this.#relp.open())
  }

  async #sendFrames(frames: string): Promise<void> {
    if (frames !== '') await this.#runUntilDoneOrFailed(() => this.#socket.write(frames))
  }

  async #sendOctetCounted(messages: readonly string[]): Promise<void> {
    const frames = messages.map(message => `${Buffer.byteLength(message)} ${message}`).join('')
    await this.#runUntilDoneOrFailed(done => this.#socket.write(frames, failure => failure ?? done()))
    if (!this.#isNew) return
    let timer: Timer | undefined
    await this.#runUntilDoneOrFailed(done => {
      timer = this.#clock.after(REFUSAL_MS, done)
    }).finally(() => timer?.cancel())
  }

  #runUntilDoneOrFailed(start: (done: () => void) => void): Promise<void> {
    if (this.#failure !== undefined) return Promise.reject(this.#failure)
    this.#step = Promise.withResolvers<void>()
    start(this.#step.resolve)
    return this.#step.promise
  }

  #receive(bytes: Buffer): void {
    if (this.#failure !== undefined) return
    if (this.#relp === undefined) {
      this.#fail('sent a response, which a TCP syslog server never does; check the port')
      return
    }
    try {
      const frames = this.#relp.receive(bytes)
      if (frames !== '') this.#socket.write(frames)
      if (this.#relp.isConfirmed) this.#step.resolve()
    } catch (failure) {
      if (!(failure instanceof RelpError)) throw failure
      this.#fail(failure.message)
    }
  }

  #describeTimeout(): string {
    if (!this.#isNew || this.#socket.connecting) return 'did not accept the log lines in time'
    return 'accepted the connection, but did not respond; check that this port uses the protocol in the URL'
  }

  /**
   * Rejects the pending I/O operation and destroys the socket.
   * @param problem the error text that follows `host:port`, such as "closed the connection"
   */
  #fail(problem: string): void {
    const { host, port } = this.#server
    this.#failure ??= new Error(`${isIP(host) === 6 ? `[${host}]` : host}:${port} ${problem}`)
    this.#step.reject(this.#failure)
    this.#socket.destroy()
  }
}
