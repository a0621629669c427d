import { rmSync } from 'node:fs'
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net'
import { type Deps, type Log, MusterError, messageOf } from '../../../../base/tools/index.ts'
import type { RpcBackend } from '../backend.ts'
import { RpcDispatcher } from '../dispatcher.ts'
import { formatTarget, type RpcTarget } from '../errors.ts'
import { REQUEST_BYTES_MAX, RpcSession } from '../session.ts'

/** The maximum number of open connections. Any further connection is closed immediately. */
const CONNECTIONS_MAX = 256
/** A client must finish the handshake and the authentication in this time. */
const LOGIN_MS_MAX = 10_000
const UNSENT_BYTES_MAX = 1024 * 1024

interface RpcServerConfig<Bind> {
  /**
   * Where the server listens, which is one of:
   * - A TCP address. Use a loopback address, because RPC isn't encrypted. Port 0 picks any free port.
   * - The path of a Unix socket. The socket is created with mode 0600, and replaces any existing socket
   *   at that path.
   */
  readonly bind: Bind
  /** The key that clients have to send. By default, they need no key. */
  readonly authKey?: string | undefined
}

interface RpcServerDeps extends Omit<Deps, 'random'> {
  readonly backend: RpcBackend
}

interface RpcServer<Bind> extends AsyncDisposable {
  readonly address: Bind
  /** Closes the listener and every connection. Can be called twice. */
  stop(): Promise<void>
}

/** The agent cannot listen at the RPC address. Nothing was started. */
class RpcListenError extends MusterError {
  readonly code = 'RPC_LISTEN'

  constructor(bind: RpcTarget, options: { cause: unknown }) {
    const option = typeof bind === 'string' ? '-socket' : '-rpc-addr'
    const advice = `choose another address with ${option}. To see which process is using it: ss -lnp`
    super(
      `cannot listen for RPC on ${formatTarget(bind)}: ${messageOf(options.cause)}; ${advice}`,
      options,
    )
  }
}

/**
 * Starts the server that the `serf` command connects to. Resolves when the server listens.
 * @param signal stops the server
 * @throws RpcListenError, or the signal's reason if `signal` is already aborted
 */
export async function startRpcServer<Bind extends RpcTarget>(
  config: RpcServerConfig<Bind>,
  deps: RpcServerDeps,
  signal?: AbortSignal,
): Promise<RpcServer<Bind>> {
  signal?.throwIfAborted()
  const connections = new Set<Connection>()
  let hasWarned = false // warn only once, so that a client that keeps reconnecting can't fill the log
  const server = createServer(socket => {
    if (connections.size >= CONNECTIONS_MAX) {
      if (!hasWarned)
        deps.log.warn({ connections: connections.size }, 'refused an RPC client: too many connections')
      hasWarned = true
      socket.on('error', () => socket.destroy()).destroy()
      return
    }
    const connection = new Connection(socket, config.authKey ?? '', deps, () => {
      connections.delete(connection)
      hasWarned = false
    })
    connections.add(connection)
  })
  const address = await listen(server, config.bind)
  let stopped: Promise<void> | undefined
  const stop = () => {
    signal?.removeEventListener('abort', onAbort)
    stopped ??= new Promise(resolve => server.close(() => resolve()))
    for (const connection of connections) connection.close()
    return stopped
  }
  const onAbort = () => void stop()
  signal?.addEventListener('abort', onAbort, { once: true })
  return { address, stop, [Symbol.asyncDispose]: stop }
}

/** The connection of one client. It performs one request at a time. */
class Connection {
  readonly #socket: Socket
  readonly #session: RpcSession
  readonly #dispatcher: RpcDispatcher
  readonly #log: Log
  #isPerforming = false
  #isClosed = false

  constructor(socket: Socket, authKey: string, deps: RpcServerDeps, onClosed: () => void) {
    this.#socket = socket
    this.#log = deps.log.child({ client: `${socket.remoteAddress ?? '?'}:${socket.remotePort ?? 0}` })
    this.#session = new RpcSession(authKey)
    this.#dispatcher = new RpcDispatcher(deps.backend, { clock: deps.clock, log: this.#log }, bytes =>
      this.#push(bytes),
    )
    const loginTimer = deps.clock.after(LOGIN_MS_MAX, () => {
      if (!this.#session.isLoggedIn) this.close()
    })
    socket.setNoDelay(true)
    socket.on('data', (chunk: Buffer) => this.#receive(chunk))
    socket.on('error', failure =>
      this.#log.debug({ reason: failure.message }, 'an RPC connection failed'),
    )
    socket.on('close', () => {
      loginTimer.cancel()
      this.close()
      onClosed()
    })
    this.#log.debug({}, 'accepted RPC client')
  }

  /** Closes the connection at once. Unsent bytes are lost. */
  close(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#dispatcher.end()
    this.#socket.destroy()
  }

  #receive(chunk: Buffer): void {
    this.#session.receive(chunk)
    if (this.#session.pendingBytes > REQUEST_BYTES_MAX) this.#socket.pause()
    void this.#performRequests()
  }

  /**
   * Performs the requests that have arrived. Never rejects: an error closes the connection.
   */
  async #performRequests(): Promise<void> {
    if (this.#isPerforming) return
    this.#isPerforming = true
    try {
      let canContinue = true
      while (canContinue && !this.#isClosed) canContinue = await this.#doNextStep()
    } catch (failure) {
      const sentence = 'closing an RPC connection, because its request failed'
      this.#log.warn({ reason: messageOf(failure) }, sentence)
      this.close()
    }
    this.#isPerforming = false
    if (this.#session.pendingBytes <= REQUEST_BYTES_MAX) this.#socket.resume()
  }

  /**
   * Carries out the session's next step, such as performing a request or closing the connection.
   * @returns false if the session needs more bytes or has ended
   */
  async #doNextStep(): Promise<boolean> {
    const step = this.#session.next()
    switch (step.kind) {
      case 'wait':
        return false
      case 'response':
        await this.#write(step.bytes)
        return true
      case 'close':
        this.#log.warn({ reason: step.reason }, 'closing an RPC connection')
        if (step.bytes !== undefined) await this.#write(step.bytes)
        this.#closeAfterWrites()
        return false
      case 'perform': {
        const response = await this.#dispatcher.perform(step.request)
        const written = this.#write(response.bytes)
        // `followUp` can usually run immediately, because anything it sends is queued behind the
        // response. But the `followUp` of `leave` stops the agent, so in that case the response must be
        // sent first.
        if (step.request.command === 'leave') await written
        response.followUp?.()
        await written
        return true
      }
    }
  }

  #closeAfterWrites(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#dispatcher.end()
    this.#socket.end(() => this.#socket.destroy())
  }

  /**
   * Writes to the socket, and resolves once the bytes were handed to the kernel or the connection is
   * closed.
   */
  #write(bytes: Uint8Array): Promise<void> {
    return new Promise(resolve => {
      if (this.#isClosed || this.#socket.destroyed) return resolve()
      const done = () => {
        this.#socket.off('close', done)
        resolve()
      }
      this.#socket.once('close', done)
      this.#socket.write(bytes, done)
    })
  }

  /**
   * Sends an event, log line or query response. If the client is reading too slowly, the bytes are
   * dropped and the result is false.
   */
  #push(bytes: Uint8Array): boolean {
    if (this.#isClosed || this.#socket.writableLength > UNSENT_BYTES_MAX) return false
    this.#socket.write(bytes)
    return true
  }
}

/**
 * Starts listening on a TCP address or a Unix socket.
 * @returns the address, including the actual port if port 0 was requested
 * @throws RpcListenError
 */
function listen<Bind extends RpcTarget>(server: Server, bind: Bind): Promise<Bind> {
  return new Promise((resolve, reject) => {
    const onError = (cause: Error) => reject(new RpcListenError(bind, { cause }))
    server.once('error', onError)
    server.once('listening', () => {
      server.off('error', onError)
      const { port } = server.address() as AddressInfo
      resolve(typeof bind === 'string' ? bind : Object.assign({}, bind, { port }))
    })
    if (typeof bind !== 'string') return void server.listen({ host: bind.ip, port: bind.port })
    rmSync(bind, { force: true })
    const umask = process.umask(0o177)
    server.listen(bind)
    process.umask(umask)
  })
}
