/**
 * A tree is a directory together with a list of its files and their hashes, as in Git. Code, builds and
 * images are all transferred as trees. The receiver requests only the files that it lacks and verifies
 * each one, so it doesn't have to trust the sender. Neither side follows symlinks. File owners, devices
 * and setuid bits are not transferred.
 */
import { createHash } from 'node:crypto'
import { closeSync, constants, lstatSync, openSync, readdirSync, readlinkSync, readSync } from 'node:fs'
import { posix } from 'node:path'
import { promisify } from 'node:util'
import { gunzip, gzip } from 'node:zlib'
import * as z from 'zod'
import { sumOf } from '../../../base/tools/index.ts'

const ENTRIES_MAX = 1_000_000
/** The maximum number of symlinks that Linux follows when resolving one path. */
const LINKS_MAX = 40
const LIST_BYTES_MAX = 256 * 2 ** 20
/** The maximum size of a batch before compression, in bytes. */
export const BATCH_BYTES = 4 * 2 ** 20
/** How many batches are copied concurrently, so that one can be read while another is written. */
const BATCHES_AT_ONCE = 3

const Entry = z.object({
  // Unpaired surrogates are rejected, because two names that differ only in them would become the same
  // name on disk.
  path: z.string().regex(/^(?!(.*\/)?\.{0,2}(\/|$))[^\0\p{Surrogate}]+$/su),
  type: z.enum(['folder', 'file', 'program', 'link']),
  /** The SHA-256 hash of a file, or the target of a symlink. */
  content: z.string(),
  bytes: z.int().min(0),
  /** The modification time, in seconds since the Unix epoch. It isn't included in the tree's digest. */
  mtime: z.int().min(0),
})
export type Entry = z.output<typeof Entry>

/** A byte range within a file. `index` is the file's position in the tree's list of entries. */
export type Range = readonly [index: number, offset: number, length: number]

/**
 * The side that sends a directory tree: first the list of its files, then the requested byte ranges.
 * Both methods return gzip-compressed data.
 */
export interface TreeSender {
  list(): Promise<Buffer>
  read(ranges: readonly Range[]): Promise<Buffer>
}

export interface TreeReceiver {
  /**
   * Starts receiving a directory tree.
   * @param list the compressed list of the tree's files, directories and symlinks
   * @returns the byte ranges of those files that the receiver still needs, grouped into batches
   */
  begin(list: Buffer): Promise<readonly (readonly Range[])[]>
  write(ranges: readonly Range[], data: Buffer): Promise<unknown>
  end(): Promise<unknown>
}

/**
 * Copies a directory tree from a sender to a receiver.
 * @returns the number of compressed bytes that were transferred
 */
export async function copyTree(
  from: TreeSender,
  to: TreeReceiver,
  onProgress: (share: number) => void = () => undefined,
): Promise<number> {
  const list = await from.list()
  const batches = await to.begin(list)
  let bytes = list.length
  let next = 0
  const copyBatches = async () => {
    for (let ranges = batches[next++]; ranges !== undefined; ranges = batches[next++]) {
      const data = await from.read(ranges)
      await to.write(ranges, data)
      bytes += data.length
      onProgress(Math.min(1, next / batches.length))
    }
  }
  const stopOthers = (failure: unknown) => {
    next = batches.length
    throw failure
  }
  const copies = Array.from({ length: BATCHES_AT_ONCE }, () => copyBatches().catch(stopOthers))
  // Wait for all batches first, so that none is still in flight when an error is thrown.
  await Promise.allSettled(copies)
  await Promise.all(copies)
  await to.end()
  return bytes
}

/**
 * Sends the files of a local directory. The directory must not be writable by other users, because they
 * could replace part of a path with a symlink.
 */
export class LocalTree implements TreeSender {
  readonly directory: string
  readonly entries: readonly Entry[]
  readonly digest: string
  readonly #level: number

  /** @param level the gzip compression level, from 0 to 9 */
  constructor(directory: string, entries: readonly Entry[] = listTreeEntries(directory), level = 4) {
    this.directory = directory
    this.entries = entries
    this.digest = computeTreeDigest(entries)
    this.#level = level
  }

  list(): Promise<Buffer> {
    return promisify(gzip)(JSON.stringify(this.entries), { level: this.#level })
  }

  async read(ranges: readonly Range[]): Promise<Buffer> {
    const data = Buffer.alloc(measureBatchBytes(ranges, this.entries))
    let position = 0
    for (const [index, offset, length] of ranges) {
      using file = openFile(`${this.directory}/${this.entries[index]?.path}`)
      readSync(file.fd, data, position, length, offset)
      position += length
    }
    return await promisify(gzip)(data, { level: this.#level })
  }
}

/**
 * Lists a directory recursively in a deterministic order, with parents before their children. Sockets,
 * pipes and devices are omitted.
 */
export function listTreeEntries(directory: string): Entry[] {
  const entries: Entry[] = []
  const add = (path: string) => {
    const fullPath = `${directory}/${path}`
    const stats = lstatSync(fullPath)
    const empty = { path, content: '', bytes: 0, mtime: 0 }
    if (stats.isSymbolicLink())
      entries.push({ ...empty, type: 'link', content: readlinkSync(fullPath) })
    else if (stats.isFile()) {
      const type = stats.mode & 0o100 ? 'program' : 'file'
      const mtime = Math.max(0, Math.floor(stats.mtimeMs / 1_000))
      entries.push({ path, type, content: hashFile(fullPath), bytes: stats.size, mtime })
    } else if (stats.isDirectory()) {
      entries.push({ ...empty, type: 'folder' })
      for (const name of readdirSync(fullPath).sort()) add(`${path}/${name}`)
    }
  }
  for (const name of readdirSync(directory).sort()) add(name)
  return entries
}

/**
 * Returns the entries under the given paths, plus the directories and symlinks that lead to them.
 * Symlinks to other entries are followed, because a given path may itself be a symlink, such as Nuxt's
 * `dist`.
 * @param root the directory in which the files were built. Absolute symlinks into it are made relative,
 *   so that they work on every host.
 */
export function selectEntries(all: readonly Entry[], paths: readonly string[], root?: string): Entry[] {
  const entries = all.map(entry =>
    root && entry.type === 'link' && entry.content.startsWith(`${root}/`)
      ? { ...entry, content: posix.relative(`${root}/${entry.path}/..`, entry.content) || '.' }
      : entry,
  )
  const links = new Map(
    entries.flatMap(({ type, path, content }) => (type === 'link' ? [[path, content]] : [])),
  )
  const traversed = new Set<string>()
  const prefixes = paths.flatMap(path => {
    const names = path.split('/')
    let at = '.'
    let count = 0
    for (let name = names.shift(); name !== undefined; name = names.shift()) {
      const next = posix.join(at, name)
      const target = links.get(next)
      traversed.add(next)
      if (target === undefined) at = next
      else if (target.startsWith('/') || ++count > LINKS_MAX) return []
      else names.unshift(...target.split('/'))
    }
    return at === '.' ? '' : `${at}/`
  })
  return entries.filter(({ path }) => traversed.has(path) || prefixes.some(end => path.startsWith(end)))
}

/**
 * Parses a compressed list of entries from another machine. It guarantees that no path escapes the tree
 * or passes through a symlink.
 * @throws if the list is invalid
 */
export async function parseEntryList(list: Buffer): Promise<Entry[]> {
  const text = String(await decompress(list, LIST_BYTES_MAX))
  const entries = z.array(Entry).max(ENTRIES_MAX).safeParse(JSON.parse(text)).data
  const types = new Map<string, Entry['type']>([['', 'folder']])
  const isPlaced = ({ path, type }: Entry) => {
    const parent = path.slice(0, Math.max(0, path.lastIndexOf('/')))
    return types.get(parent) === 'folder' && !types.has(path) && types.set(path, type).size > 0
  }
  if (!entries?.every(isPlaced)) throw new Error('the list of files is invalid')
  return entries
}

export function computeTreeDigest(entries: readonly Entry[]): string {
  const hash = createHash('sha256')
  for (const { path, type, content, bytes } of entries)
    hash.update(JSON.stringify([path, type, content, bytes]))
  return hash.digest('hex').slice(0, 32)
}

/** Splits the files with the given indexes into batches of at most `BATCH_BYTES`. */
export function splitIntoBatches(indexes: readonly number[], entries: readonly Entry[]): Range[][] {
  const batches: Range[][] = []
  let room = 0
  for (const index of indexes)
    for (let [offset, bytes] = [0, entries[index]?.bytes ?? 0]; offset < bytes;) {
      if (room === 0) batches.push([])
      room ||= BATCH_BYTES
      const length = Math.min(room, bytes - offset)
      batches.at(-1)?.push([index, offset, length])
      offset += length
      room -= length
    }
  return batches
}

/**
 * Returns the total length of a batch's ranges, in bytes.
 * @throws if a range lies outside its file, or if the total exceeds `BATCH_BYTES`
 */
export function measureBatchBytes(ranges: readonly Range[], entries: readonly Entry[]): number {
  const isInside = ([index, offset, length]: Range) =>
    [index, offset, length].every(Number.isInteger) &&
    offset >= 0 &&
    length > 0 &&
    isFile(entries[index]) &&
    offset + length <= (entries[index]?.bytes ?? 0)
  const sum = sumOf(ranges, ([, , length]) => length)
  if (!ranges.every(isInside) || sum > BATCH_BYTES) throw new Error('a byte range in a file is invalid')
  return sum
}

export function isFile(entry: Entry | undefined): boolean {
  return entry?.type === 'file' || entry?.type === 'program'
}

export function decompress(data: Buffer, bytesMax: number): Promise<Buffer> {
  return promisify(gunzip)(data, { maxOutputLength: bytesMax })
}

const readBuffer = Buffer.allocUnsafe(2 ** 20)

export function hashFile(path: string): string {
  using file = openFile(path)
  const hash = createHash('sha256')
  for (let length = readSync(file.fd, readBuffer); length > 0; length = readSync(file.fd, readBuffer))
    hash.update(readBuffer.subarray(0, length))
  return hash.digest('base64')
}

export function openFile(path: string, flags = constants.O_RDONLY) {
  const fd = openSync(path, flags | constants.O_NOFOLLOW)
  return { fd, [Symbol.dispose]: () => closeSync(fd) }
}
