import { rmSync } from 'node:fs'
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import { connect } from 'node:net'
import { hasCode, type Log, messageOf, Scope } from '../../../base/tools/index.ts'
import { socketAccess } from '../access.ts'
import type { ApiBackend, RouteTable } from '../endpoints.ts'
import { SocketTakenError } from '../errors.ts'
import { type Received, respond } from '../respond.ts'
import { receive } from './receive.ts'
import { send } from './send.ts'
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
  /** Returns undefined while the agent starts. */
  readonly backend: () => ApiBackend | undefined
}

/**
 * The most open connections of one API server, so that hanging clients cannot use up the agent's file
 * descriptors. The limit is high because `muster logs -f --all-hosts` needs one connection for each
 * host.
 */
const CONNECTIONS_MAX = 512
export const HTTP_LIMITS = { requestTimeout: 10_000, maxHeaderSize: 8192 }

/**
 * Serves the API on the unix socket. Replaces the socket of a killed agent, but not that of a running one.
 * @returns the running API. Its disposal closes all connections and removes the socket
 * @throws SocketTakenError, or the system's error. Then nothing is left open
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
  const answer = async (request: Received, response: ServerResponse) => {
    const access = socketAccess(routes, request)
    if ('refusal' in access) return send(response, access.refusal)
    streams.send(response, await respond(access.route, request, backend(), log), access.route)
  }
  scope.use(handleRequests(server, log, answer))
  scope.use(streams)
  await listen(server, { path: socketPath })
  return scope.move() // an error before this line closes the server
}

/**
 * Makes a server pass each request to `answer`.
 * @returns a disposable that closes the server and all its connections
 */
export function handleRequests(
  server: Server,
  log: Log,
  answer: (request: Received, response: ServerResponse) => Promise<void>,
): AsyncDisposable {
  server.on('request', (request: IncomingMessage, response: ServerResponse) => {
    request.on('error', () => response.destroy())
    answer(receive(request), response).catch((error: unknown) => {
      log.error({ error: messageOf(error) }, 'a request to the API failed')
      response.destroy()
    })
  })
  server.on('error', error => {
    // `listen` reports errors that occur before the server listens.
    if (server.listening) log.error({ error: messageOf(error) }, 'the API failed')
  })
  server.maxConnections = CONNECTIONS_MAX
  return { [Symbol.asyncDispose]: () => close(server) }
}

/** Resolves when the server listens. A unix socket gets the mode 0600. @throws the system's error */
export function listen(
  server: Server,
  where: { path: string } | { host: string; port: number },
): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once('error', reject)
    const umask = process.umask(0o177) // only the agent's user and root may use a unix socket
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

/** True if a process listens on the socket. A unix socket accepts or refuses at once. */
function isListening(socketPath: string): Promise<boolean> {
  return new Promise(resolve => {
    const socket = connect(socketPath)
    socket.once('connect', () => {
      socket.destroy()
      resolve(true)
    })
    socket.once('error', failure => resolve(hasCode(failure, 'EAGAIN'))) // too many clients wait
  })
}
