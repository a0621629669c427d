/**
 * Copies a snapshot from another host's repository with `restic copy`, which verifies every hash and
 * writes new files instead of mirroring the source's. restic reads from a loopback server that
 * implements the read-only part of restic's REST protocol by forwarding each request to the other
 * agent.
 */
import { createHmac, randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { statSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo, Socket } from 'node:net'
import { PIECE_BYTES } from '../routes.ts'
import { listDirectory, type Repository } from './repository.ts'
import { LOW_PRIORITY, RESTIC } from './restic.ts'

interface Piece {
  readonly path: string
  readonly offset: number
  readonly length: number
}
/**
 * Reads part of a file in the other host's repository. The returned `size` is the size of the whole
 * file, in bytes.
 */
type ReadPiece = (piece: Piece) => Promise<{ size: number; base64: string }>

/**
 * The maximum number of connections that haven't authenticated yet. Beyond it, the oldest one is
 * closed. The limit is larger than the listen backlog, so that restic can authenticate before a flood
 * of other connections pushes its connection out.
 */
const UNAUTHENTICATED_MAX = 256

/**
 * Derives a token that proves that a host knows the repository's password, without revealing the
 * password.
 */
export function derivePullToken(password: string): string {
  return createHmac('sha256', password).update('pull').digest('hex')
}

/**
 * Reads part of a file in the repository, or part of a JSON directory listing if `path` ends with a
 * slash. The API route must already have validated `path`.
 * @throws File system errors.
 */
export async function readPiece(
  { paths }: Repository,
  { path, offset, length }: Piece,
): ReturnType<ReadPiece> {
  const fullPath = `${paths.repository}/${path.replace(/^data\/(..)/, 'data/$1/$1')}`
  if (path.endsWith('/')) {
    const names = listDirectory(fullPath).filter(name => name.length === 64)
    const list = Buffer.from(
      JSON.stringify(names.map(name => ({ name, size: statSync(fullPath + name).size }))),
    )
    return { size: list.length, base64: list.toString('base64', offset, offset + length) }
  }
  await using file = await open(fullPath)
  const { buffer, bytesRead } = await file.read(Buffer.alloc(length), 0, length, offset)
  return { size: (await file.stat()).size, base64: buffer.toString('base64', 0, bytesRead) }
}

/**
 * Copies snapshot `id` from another host into `repository`, using `read` to fetch the remote files.
 * @throws The first error that `read` throws, or `ProgramError` if restic fails.
 */
export async function pullSnapshot(
  repository: Repository,
  id: string,
  password: string,
  read: ReadPiece,
  signal: AbortSignal,
): Promise<void> {
  const secret = `/${randomUUID()}/`
  const failed = new AbortController()
  const unauthenticated = new Set<Socket>()
  const server = createServer((request, response) => {
    if (!request.url?.startsWith(secret)) return void response.destroy()
    unauthenticated.delete(request.socket)
    serveRepositoryFile(request.url.slice(secret.length), request, response, read).catch(failure =>
      failed.abort(failure),
    )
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
  const url = `rest:http://127.0.0.1:${(server.address() as AddressInfo).port}${secret}`
  await repository.run(
    [...LOW_PRIORITY, ...RESTIC, 'copy', '--no-lock', '--option=rest.connections=2', id],
    {
      env: { RESTIC_FROM_REPOSITORY: url, RESTIC_FROM_PASSWORD: password },
      signal: AbortSignal.any([signal, failed.signal]),
    },
  )
}

async function serveRepositoryFile(
  path: string,
  { method, headers }: IncomingMessage,
  response: ServerResponse,
  read: ReadPiece,
): Promise<void> {
  const [, first = 0, last = Infinity] = /^bytes=(\d+)-(\d+)?$/.exec(headers.range ?? '') ?? []
  let offset = Number(first)
  let end = Number(last) + 1
  do {
    const { size, base64 } = await read({ path, offset, length: Math.min(PIECE_BYTES, end - offset) })
    const data = Buffer.from(base64, 'base64')
    end = Math.min(end, size)
    if (data.length < Math.min(PIECE_BYTES, end - offset)) throw new Error(`${path} ends too early`)
    if (!response.headersSent)
      response.writeHead(headers.range ? 206 : 200, {
        'content-type': 'application/vnd.x.restic.rest.v2',
        'content-length': Math.max(0, end - offset),
      })
    if (method === 'HEAD') break
    offset += data.length
    await new Promise(resolve => response.write(data, resolve))
  } while (offset < end && !response.destroyed)
  response.end()
}
