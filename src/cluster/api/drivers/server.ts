import { rmSync } from 'node:fs'
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import { connect } from 'node:net'
import { hasCode, type Log, messageOf, Scope } from '../../../base/tools/index.ts'
import { authorizeSocketRequest } from '../access.ts'
import type { ApiBackend, RouteTable } from '../endpoints.ts'
import { SocketTakenError } from '../errors.ts'
import { type ReceivedRequest, respond } from '../respond.ts'
import { parseIncomingRequest } from './receive.ts'
import { sendApiResponse } from './send.ts'
import { Streams } from './streams.ts'

interface ApiConfig {
  /** Path of the unix socket. The directory must exist. */
  readonly socketPath: string
}

/**
 * The dependencies of the three API servers: for the unix socket, for callers with keys, and for other
 * agents.
 */
export interface ApiDeps {
  readonly log: Log
  /** Returns the backend, or undefined while the agent is still starting. */
  readonly backend: () => ApiBackend | undefined
}

/**
 * The maximum number of open connections per API server, so that hanging clients can't use up the
 * agent's file descriptors. The limit is high because `muster logs -f --all-hosts` needs one connection
 * for each host.
 */
const CONNECTIONS_MAX = 512
export const HTTP_LIMITS = { requestTimeout: 10_000, maxHeaderSize: 8192 }

/**
 * Serves the API on the Unix socket. A socket left behind by a killed agent is replaced, but the socket
 * of a running agent isn't.
 * @returns the running API. Disposing of it closes all connections and removes the socket.
 * @throws SocketTakenError or a system error, in which case nothing is left open
 */
export async function startApi(
  { socketPath }: ApiConfig,
  { log, backend, routes }: ApiDeps & { readonly routes: RouteTable },
): Promise<AsyncDisposable> {
  if (await isListening(socketPath)) throw new SocketTakenError(socketPath)
  rmSync(socketPath, { force: true })
  await using scope = new Scope()
  const server = createServer(HTTP_LIMITS)
  const streams = new Streams()
  const handleRequest = async (request: ReceivedRequest, response: ServerResponse) => {
    const access = authorizeSocketRequest(routes, request)
    if ('refusal' in access) return sendApiResponse(response, access.refusal)
    streams.send(response, await respond(access.route, request, backend(), log), access.route)
  }
  scope.use(handleRequests(server, log, handleRequest))
  scope.use(streams)
  await listen(server, { path: socketPath })
  return scope.move() // if anything above throws, `scope` closes the server
}

/**
 * Passes each request that `server` receives to the `handleRequest` callback.
 * @returns a disposable that closes the server and all its connections
 */
export function handleRequests(
  server: Server,
  log: Log,
  handleRequest: (request: ReceivedRequest, response: ServerResponse) => Promise<void>,
): AsyncDisposable {
  server.on('request', (request: IncomingMessage, response: ServerResponse) => {
    request.on('error', () => response.destroy())
    handleRequest(parseIncomingRequest(request), response).catch((error: unknown) => {
      log.error({ error: messageOf(error) }, 'a request to the API failed')
      response.destroy()
    })
  })
  server.on('error', error => {
    // Errors that occur before the server is listening are reported by `listen` instead.
    if (server.listening) log.error({ error: messageOf(error) }, 'the API failed')
  })
  server.maxConnections = CONNECTIONS_MAX
  return { [Symbol.asyncDispose]: () => close(server) }
}

/**
 * Starts listening, and resolves once the server accepts connections. A Unix socket is created with
 * mode 0600.
 * @throws the system error if the address can't be bound
 */
export function listen(
  server: Server,
  where: { path: string } | { host: string; port: number },
): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once('error', reject)
    const umask = process.umask(0o177) // only the agent's user and root may use the Unix socket
    server.listen(where, () => {
      server.removeListener('error', reject)
      resolve()
    })
    process.umask(umask)
  })
}

function close(server: Server): Promise<void> {
  return new Promise(resolve => {
    server.close(() => resolve())
    server.closeAllConnections()
  })
}

/**
 * Returns true if a process is listening on the socket. No timeout is needed, because a Unix socket
 * accepts or refuses a connection immediately.
 */
function isListening(socketPath: string): Promise<boolean> {
  return new Promise(resolve => {
    const socket = connect(socketPath)
    socket.once('connect', () => {
      socket.destroy()
      resolve(true)
    })
    // EAGAIN means that a listener exists, but its backlog is full.
    socket.once('error', failure => resolve(hasCode(failure, 'EAGAIN')))
  })
}
