/** Transfers the files of a restic repository between two agents, in pieces. */
import { createHmac, timingSafeEqual } from 'node:crypto'
import { existsSync, readdirSync, statSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { NotFoundError } from '../../../cluster/api/index.ts'
import { PIECE_BYTES } from '../routes.ts'
import type { BackupSettings } from '../schema.ts'

export interface Piece {
  readonly path: string
  readonly offset: number
  readonly length: number
}
/**
 * Reads part of a file on the other host. The returned `size` is the size of the whole file, in bytes.
 */
export type ReadPiece = (piece: Piece) => Promise<{ size: number; base64: string }>

/**
 * A token's rights: `pull` reads a host's repository, and `push` uses the inbox that the host has on its
 * backup host.
 */
type Purpose = 'pull' | 'push'

export const PIECE_TIMEOUT_MS = 60_000

/** Returns the key that this host shares with its backup host. */
export function copyKeyOf({ copyKey, password }: BackupSettings): string {
  return copyKey ?? password
}

/** A host whose snapshots this host copies. */
export interface SourceHost {
  readonly ip: string
  /** Decrypts the host's repository and its inbox. Former backup hosts know it too. */
  readonly password: string
  /** The key that the host shares only with this host. */
  readonly key: string
}

export function listSourceHosts({ sources, sourceKeys }: BackupSettings): SourceHost[] {
  return Object.entries(sources).map(([ip, password]) => ({
    ip,
    password,
    key: sourceKeys?.[ip] ?? password,
  }))
}

/** Derives a token that proves that a host knows a key, without revealing the key. */
export function deriveToken(purpose: Purpose, key: string): string {
  return createHmac('sha256', key).update(purpose).digest('hex')
}

export function isValidToken(token: string, purpose: Purpose, key: string): boolean {
  return timingSafeEqual(Buffer.from(token), Buffer.from(deriveToken(purpose, key)))
}

/**
 * Reads part of a file in a repository, or part of a JSON directory listing if `path` ends with a
 * slash. The API route must already have validated `path`.
 * @throws NotFoundError, or a file system error
 */
export async function readPiece(
  repository: string,
  { path, offset, length }: Piece,
): ReturnType<ReadPiece> {
  const fullPath = resolveRepositoryPath(repository, path)
  if (path.endsWith('/')) {
    const names = listDirectory(fullPath).filter(name => name.length === 64)
    const list = Buffer.from(
      JSON.stringify(names.map(name => ({ name, size: statSync(fullPath + name).size }))),
    )
    return { size: list.length, base64: list.toString('base64', offset, offset + length) }
  }
  if (!existsSync(fullPath)) throw new NotFoundError(`the repository has no file ${path}`)
  await using file = await open(fullPath)
  const { buffer, bytesRead } = await file.read(Buffer.alloc(length), 0, length, offset)
  return { size: (await file.stat()).size, base64: buffer.toString('base64', 0, bytesRead) }
}

/** Yields a range of a remote file. `end` is where the range really ends, which depends on the file's size. */
export async function* readPieces(read: ReadPiece, path: string, offset = 0, end = Infinity) {
  do {
    const { size, base64 } = await read({ path, offset, length: Math.min(PIECE_BYTES, end - offset) })
    const data = Buffer.from(base64, 'base64')
    end = Math.min(end, size)
    if (data.length < Math.min(PIECE_BYTES, end - offset)) throw new Error(`${path} ends too early`)
    offset += data.length
    yield { data, end }
  } while (offset < end)
}

/** Converts a path in restic's REST protocol to a path on disk. */
export function resolveRepositoryPath(repository: string, path: string): string {
  return `${repository}/${path.replace(/^data\/(..)/, 'data/$1/$1')}`
}

export function listDirectory(directory: string): string[] {
  return existsSync(directory) ? readdirSync(directory) : []
}
