/**
 * A tree is a folder with a list of its files and their hashes, as in Git. Code, builds and images all travel
 * as trees. The receiver asks only for the files that it lacks, and checks each one, so it need not trust the
 * sender. Neither side follows a link. Owners, devices and setuid bits do not travel.
 */
import { createHash } from 'node:crypto'
import { closeSync, constants, lstatSync, openSync, readdirSync, readlinkSync, readSync } from 'node:fs'
import { posix } from 'node:path'
import { promisify } from 'node:util'
import { gunzip, gzip } from 'node:zlib'
import * as z from 'zod'
import { sumOf } from '../../../base/tools/index.ts'

const ENTRIES_MAX = 1_000_000
/** Linux follows so many links in one path. */
const LINKS_MAX = 40
const LIST_BYTES_MAX = 256 * 2 ** 20
/** The bytes of one batch, before compression. */
export const BATCH_BYTES = 4 * 2 ** 20
/** One batch is read while another one is written. */
const BATCHES_AT_ONCE = 3

const Entry = z.object({
  // Two names with half a surrogate pair would be one name on disk.
  path: z.string().regex(/^(?!(.*\/)?\.{0,2}(\/|$))[^\0\p{Surrogate}]+$/su),
  type: z.enum(['folder', 'file', 'program', 'link']),
  /** The SHA-256 of a file, or the target of a link. */
  content: z.string(),
  bytes: z.int().min(0),
  /** In seconds since 1970. It is no part of the digest. */
  mtime: z.int().min(0),
})
export type Entry = z.output<typeof Entry>

/** A piece of the file that has this index in the list. */
export type Range = readonly [index: number, offset: number, length: number]

/** All buffers are compressed. */
export interface TreeSender {
  list(): Promise<Buffer>
  read(ranges: readonly Range[]): Promise<Buffer>
}

export interface TreeReceiver {
  /** @returns the batches that the receiver lacks */
  begin(list: Buffer): Promise<readonly (readonly Range[])[]>
  write(ranges: readonly Range[], data: Buffer): Promise<unknown>
  end(): Promise<unknown>
}

/** @returns the bytes that have travelled */
export async function copyTree(
  from: TreeSender,
  to: TreeReceiver,
  onProgress: (share: number) => void = () => undefined,
): Promise<number> {
  const list = await from.list()
  const batches = await to.begin(list)
  let [bytes, next] = [list.length, 0]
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
  await Promise.allSettled(copies) // no batch may still travel when this throws
  await Promise.all(copies)
  await to.end()
  return bytes
}

/** A tree in a folder that no other user can change. Otherwise that user could put a link into a path. */
export class LocalTree implements TreeSender {
  readonly folder: string
  readonly entries: readonly Entry[]
  readonly digest: string
  readonly #level: number

  /** @param level of the compression, from 0 to 9 */
  constructor(folder: string, entries: readonly Entry[] = listFolder(folder), level = 4) {
    this.folder = folder
    this.entries = entries
    this.digest = digestOf(entries)
    this.#level = level
  }

  list(): Promise<Buffer> {
    return promisify(gzip)(JSON.stringify(this.entries), { level: this.#level })
  }

  async read(ranges: readonly Range[]): Promise<Buffer> {
    const data = Buffer.alloc(lengthOf(ranges, this.entries))
    let position = 0
    for (const [index, offset, length] of ranges) {
      using file = openFile(`${this.folder}/${this.entries[index]?.path}`)
      readSync(file.fd, data, position, length, offset)
      position += length
    }
    return await promisify(gzip)(data, { level: this.#level })
  }
}

/** Lists a folder in a fixed order, parents first. It leaves out sockets, pipes and devices. */
export function listFolder(folder: string): Entry[] {
  const entries: Entry[] = []
  const add = (path: string) => {
    const whole = `${folder}/${path}`
    const stats = lstatSync(whole)
    const empty = { path, content: '', bytes: 0, mtime: 0 }
    if (stats.isSymbolicLink()) entries.push({ ...empty, type: 'link', content: readlinkSync(whole) })
    else if (stats.isFile()) {
      const type = stats.mode & 0o100 ? 'program' : 'file'
      const mtime = Math.max(0, Math.floor(stats.mtimeMs / 1_000))
      entries.push({ path, type, content: hashOfFile(whole), bytes: stats.size, mtime })
    } else if (stats.isDirectory()) {
      entries.push({ ...empty, type: 'folder' })
      for (const name of readdirSync(whole).sort()) add(`${path}/${name}`)
    }
  }
  for (const name of readdirSync(folder).sort()) add(name)
  return entries
}

/**
 * Returns the entries in some paths, and those on the way there. That way can have links, as Nuxt's `dist` is one.
 * @param root the path at which the tree was built. A link that begins with it becomes relative, so that it fits each host
 */
export function entriesIn(all: readonly Entry[], paths: readonly string[], root?: string): Entry[] {
  const entries = all.map(entry =>
    root && entry.type === 'link' && entry.content.startsWith(`${root}/`)
      ? { ...entry, content: posix.relative(`${root}/${entry.path}/..`, entry.content) || '.' }
      : entry,
  )
  const links = new Map(
    entries.flatMap(({ type, path, content }) => (type === 'link' ? [[path, content]] : [])),
  )
  const ways = new Set<string>()
  const ends = paths.flatMap(path => {
    const names = path.split('/')
    let [at, count] = ['.', 0]
    for (let name = names.shift(); name !== undefined; name = names.shift()) {
      const next = posix.join(at, name)
      const target = links.get(next)
      ways.add(next)
      if (target === undefined) at = next
      else if (target.startsWith('/') || ++count > LINKS_MAX) return []
      else names.unshift(...target.split('/'))
    }
    return at === '.' ? '' : `${at}/`
  })
  return entries.filter(({ path }) => ways.has(path) || ends.some(end => path.startsWith(end)))
}

/** Reads the list of another computer. No path in it leaves the tree, or passes a link. @throws if it is invalid */
export async function parseList(list: Buffer): Promise<Entry[]> {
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

export function digestOf(entries: readonly Entry[]): string {
  const hash = createHash('sha256')
  for (const { path, type, content, bytes } of entries)
    hash.update(JSON.stringify([path, type, content, bytes]))
  return hash.digest('hex').slice(0, 32)
}

/** Cuts the files with these indexes into batches. */
export function batchesOf(indexes: readonly number[], entries: readonly Entry[]): Range[][] {
  const batches: Range[][] = []
  let room = 0
  for (const index of indexes)
    for (let [offset, bytes] = [0, entries[index]?.bytes ?? 0]; offset < bytes; ) {
      if (room === 0) batches.push([])
      room ||= BATCH_BYTES
      const length = Math.min(room, bytes - offset)
      batches.at(-1)?.push([index, offset, length])
      offset += length
      room -= length
    }
  return batches
}

/** @throws unless the ranges are one batch, inside of files of the list */
export function lengthOf(ranges: readonly Range[], entries: readonly Entry[]): number {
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

const piece = Buffer.allocUnsafe(2 ** 20)

export function hashOfFile(path: string): string {
  using file = openFile(path)
  const hash = createHash('sha256')
  for (let length = readSync(file.fd, piece); length > 0; length = readSync(file.fd, piece))
    hash.update(piece.subarray(0, length))
  return hash.digest('base64')
}

export function openFile(path: string, flags = constants.O_RDONLY) {
  const fd = openSync(path, flags | constants.O_NOFOLLOW)
  return { fd, [Symbol.dispose]: () => closeSync(fd) }
}
