/**
 * Lets restic use a repository on another host. A loopback server implements restic's REST protocol, and
 * forwards each request to the other agent.
 */
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo, Socket } from 'node:net'
import { NotFoundError } from '../../../cluster/api/index.ts'
import { readPieces, type ReadPiece } from './pieces.ts'

/** The files of the remote repository. Without `add` and `unlock`, it is read-only. */
export interface RemoteFiles {
  /** @throws NotFoundError if the file doesn't exist */
  readonly read: ReadPiece
  readonly add?: (path: string, contents: AsyncIterable<Buffer>) => Promise<unknown>
  readonly unlock?: (path: string) => Promise<unknown>
}

/**
 * The maximum number of connections that haven't authenticated yet. Beyond it, the oldest one is
 * closed. The limit is larger than the listen backlog, so that restic can authenticate before a flood
 * of other connections pushes its connection out.
 */
const UNAUTHENTICATED_MAX = 256

/**
 * Serves the repository while `work` runs.
 * @param work gets the repository's address for restic, and a signal that aborts with the first error of `files`
 */
export async function withRemoteRepository<T>(
  files: RemoteFiles,
  signal: AbortSignal,
  work: (address: string, signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const secret = `/${randomUUID()}/`
  const failed = new AbortController()
  const unauthenticated = new Set<Socket>()
  const server = createServer({ requestTimeout: 0 }, (request, response) => {
    if (!request.url?.startsWith(secret)) return void response.destroy()
    unauthenticated.delete(request.socket)
    const path = request.url.slice(secret.length)
    respond(path, request, response, files).catch(failure => {
      // This is how restic finds out whether it can create a repository.
      if (failure instanceof NotFoundError && path === 'config') response.writeHead(404).end()
      else failed.abort(failure)
    })
  })
  // Any local process can connect, and could use up all connections to lock restic out. At the limit, a
  // new connection therefore replaces the oldest one that hasn't sent the secret yet.
  server.on('connection', socket => {
    unauthenticated.add(socket.on('close', () => unauthenticated.delete(socket)))
    const [oldest = socket] = unauthenticated
    if (unauthenticated.size > UNAUTHENTICATED_MAX && unauthenticated.delete(oldest)) oldest.destroy()
  })
  await once(
    server.listen({ port: 0, host: '127.0.0.1', backlog: UNAUTHENTICATED_MAX / 4 }),
    'listening',
  )
  using _ = { [Symbol.dispose]: () => server.close().closeAllConnections() }
  const address = `rest:http://127.0.0.1:${(server.address() as AddressInfo).port}${secret}`
  return await work(address, AbortSignal.any([signal, failed.signal]))
}

async function respond(
  path: string,
  request: IncomingMessage,
  response: ServerResponse,
  { read, add, unlock }: RemoteFiles,
): Promise<void> {
  const { method, headers } = request
  if (method === 'GET' || method === 'HEAD') {
    const [, first = 0, last = Infinity] = /^bytes=(\d+)-(\d+)?$/.exec(headers.range ?? '') ?? []
    for await (const { data, end } of readPieces(read, path, Number(first), Number(last) + 1)) {
      if (!response.headersSent)
        response.writeHead(headers.range ? 206 : 200, {
          'content-type': 'application/vnd.x.restic.rest.v2',
          'content-length': Math.max(0, end - Number(first)),
        })
      if (method === 'HEAD' || response.destroyed) break
      await new Promise(resolve => response.write(data, resolve))
    }
  } else if (method === 'POST' && add) {
    if (path !== '?create=true') await add(path, request)
  } else if (method === 'DELETE' && unlock && path.startsWith('locks/')) await unlock(path)
  else response.writeHead(403)
  response.end()
}
