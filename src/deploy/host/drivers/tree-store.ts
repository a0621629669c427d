/**
 * Stores an application's file trees on this host. Only root can access them, and identical files are
 * stored only once, as hard links.
 */
import {
  chmodSync,
  constants,
  existsSync,
  lchownSync,
  linkSync,
  mkdirSync,
  readFileSync,
  renameSync,
  symlinkSync,
  utimesSync,
  writeFileSync,
  writeSync,
} from 'node:fs'
import {
  type Account,
  hasCode,
  identifyProcess,
  sumOf,
  renameDurably,
} from '../../../base/tools/index.ts'
import {
  isProcessTree,
  type applicationPaths,
  TreeName,
} from '../../../replicas/applications/schema.ts'
import { type Disk, isRecentlyModified, listEntriesNewestFirst, removeRecursively } from './disk.ts'
import {
  splitIntoBatches,
  decompress,
  computeTreeDigest,
  type Entry,
  hashFile,
  isFile,
  measureBatchBytes,
  LocalTree,
  openFile,
  parseEntryList,
  type Range,
  type TreeReceiver,
} from '../../protocol/drivers/tree.ts'

type Owner = Pick<Account, 'uid' | 'gid'>

/**
 * How many recent file trees of each kind (the code, the built application, or an image) are kept even
 * though no release refers to them. A retry or a concurrent deploy may still need them.
 */
const UNUSED_MAX = 2
/** The maximum number of earlier trees (donors) from which a new tree hard-links unchanged files. */
const DONORS_MAX = 2
const BLOCK_BYTES = 4_096
/**
 * Matches the name that a tree has while it is being received or
 * deleted. The last number is the PID of the process that is working on it.
 */
const INCOMING = /^incoming-\d+-(\d+)$/

export class TreeStore {
  readonly #paths: ReturnType<typeof applicationPaths>
  readonly #disk: Disk
  readonly #open = new Map<string, LocalTree>()
  #incomingCount = 0

  constructor(paths: ReturnType<typeof applicationPaths>, disk: Disk) {
    this.#paths = paths
    this.#disk = disk
  }

  /** Returns the names of the file trees that were stored completely, newest first. */
  listNames(): string[] {
    return listEntriesNewestFirst(this.#paths.trees).filter(name => TreeName.safeParse(name).success)
  }

  /**
   * Opens a stored tree.
   * @throws if the tree is not on this host
   */
  open(name: string): LocalTree {
    const directory = this.#paths.tree(TreeName.parse(name))
    if (!existsSync(directory)) throw new Error(`the files ${name} are no longer on this host`)
    const entries = () => JSON.parse(readFileSync(`${directory}/list.json`, 'utf8')) as Entry[]
    const tree = this.#open.get(name) ?? new LocalTree(`${directory}/files`, entries())
    this.#open.set(name, tree)
    return tree
  }

  /**
   * Returns the receiver for a new tree. If the receiver's `end` never succeeds, `removeUnfinishedTrees`
   * deletes the partial tree.
   */
  createReceiver(name: string, owner: Owner): TreeReceiver {
    const target = this.#paths.tree(TreeName.parse(name))
    const directory = this.#paths.tree(`incoming-${this.#incomingCount++}-${process.pid}`)
    const donors = this.listNames()
      .filter(other => toReleasePart(other) === toReleasePart(name))
      .slice(0, DONORS_MAX)
    let entries: Entry[] = []
    let missing: number[] = []
    return {
      begin: async list => {
        entries = await parseEntryList(list)
        if (!name.endsWith(`.${computeTreeDigest(entries)}`))
          throw new Error(describeHashMismatch('the list of files'))
        this.#disk.assertFreeSpace(entries.filter(({ type }) => type === 'folder').length * BLOCK_BYTES)
        mkdirSync(directory, 0o700)
        missing = populateFromEarlierTrees(
          entries,
          `${directory}/files`,
          owner,
          donors.map(donor => this.open(donor)),
        )
        this.#disk.assertFreeSpace(sumOf(missing, index => bytesOnDisk(entries[index])))
        for (const index of missing)
          writeFileSync(`${directory}/files/${entries[index]?.path}`, '', { flag: 'wx' })
        return splitIntoBatches(missing, entries)
      },
      write: async (ranges, data) => {
        const length = measureBatchBytes(ranges, entries)
        const wanted = new Set(missing)
        if (!ranges.every(([index]) => wanted.has(index)))
          throw new Error('received a file that was not requested')
        this.#disk.assertFreeSpace(length)
        writeRanges(`${directory}/files`, entries, ranges, await decompress(data, length))
      },
      end: async () => {
        for (const index of missing)
          verifyAndSetAttributes(`${directory}/files`, entries[index] as Entry, owner)
        writeFileSync(`${directory}/list.json`, JSON.stringify(entries))
        // Another deploy may have uploaded the same file tree in the meantime.
        await renameDurably(directory, target).catch(async (failure: unknown) => {
          if (!existsSync(target)) throw failure
          await removeRecursively(directory)
        })
      },
    }
  }

  /**
   * Deletes a tree. The directory is renamed first, so that other processes never see a partly deleted
   * tree.
   */
  async delete(name: string): Promise<void> {
    const directory = this.#paths.tree(`incoming-${this.#incomingCount++}-${process.pid}`)
    try {
      renameSync(this.#paths.tree(name), directory)
    } catch (failure) {
      if (!hasCode(failure, 'ENOENT')) throw failure
    }
    await removeRecursively(directory)
  }

  /**
   * Returns the trees that can be deleted. The newest tree of source
   * code is always kept, so that the next deploy only has to send the files that changed.
   */
  listUnused(used: readonly string[]): string[] {
    const all = this.listNames()
    const code = all.find(name => toReleasePart(name) === 'code')
    const others = all.filter(name => !used.includes(name) && name !== code)
    return [...Map.groupBy(others, toReleasePart).values()].flatMap(names =>
      names.filter((name, index) => index >= UNUSED_MAX || !isRecentlyModified(this.#paths.tree(name))),
    )
  }

  /**
   * Removes the file trees that were only partly received or partly deleted, unless another running
   * process is still working on them.
   */
  async removeUnfinishedTrees(): Promise<void> {
    for (const name of listEntriesNewestFirst(this.#paths.trees)) {
      const pid = Number(INCOMING.exec(name)?.[1])
      if (pid === process.pid || (pid > 0 && identifyProcess(pid) === undefined))
        await removeRecursively(this.#paths.tree(name))
    }
  }
}

/**
 * Returns which part of a release a tree holds, based on the tree's
 * name: `code`, `app` or an image. A `site` tree counts as `app`.
 */
export function toReleasePart(tree: string): string {
  return isProcessTree(tree) ? 'app' : tree.slice(0, tree.indexOf('.'))
}

/**
 * Starts building a tree at `root`. Creates its subdirectories and
 * symlinks, and hard-links each file that one of `earlierTrees` already has. A linked file keeps its
 * modification time, so that its ETag doesn't change.
 * @returns the indexes of the files that still have to be received
 */
function populateFromEarlierTrees(
  entries: Entry[],
  root: string,
  owner: Owner,
  earlierTrees: readonly LocalTree[],
): number[] {
  const keyOf = ({ path, type, content }: Entry) => `${type} ${content} ${path}`
  const known = new Map(
    earlierTrees
      .toReversed()
      .flatMap(({ directory, entries: own }) =>
        own.map(entry => [keyOf(entry), { directory, entry }] as const),
      ),
  )
  mkdirSync(root)
  lchownSync(root, owner.uid, owner.gid)
  return entries.flatMap((entry, index) => {
    const path = `${root}/${entry.path}`
    if (!isFile(entry)) {
      if (entry.type === 'folder') mkdirSync(path)
      else symlinkSync(entry.content, path)
      lchownSync(path, owner.uid, owner.gid)
      return []
    }
    const donor = known.get(keyOf(entry))
    if (donor === undefined || !tryLink(`${donor.directory}/${entry.path}`, path)) return index
    entry.mtime = donor.entry.mtime
    return []
  })
}

/**
 * Creates a hard link. Returns false if the source is missing because another deploy has just pruned
 * it.
 */
function tryLink(from: string, to: string): boolean {
  try {
    linkSync(from, to)
    return true
  } catch (failure) {
    if (hasCode(failure, 'ENOENT')) return false
    throw failure
  }
}

function writeRanges(
  root: string,
  entries: readonly Entry[],
  ranges: readonly Range[],
  data: Buffer,
): void {
  let position = 0
  for (const [index, offset, length] of ranges) {
    using file = openFile(`${root}/${entries[index]?.path}`, constants.O_WRONLY)
    writeSync(file.fd, data, position, length, offset)
    position += length
  }
}

function verifyAndSetAttributes(
  root: string,
  { path, type, content, mtime }: Entry,
  { uid, gid }: Owner,
): void {
  const fullPath = `${root}/${path}`
  if (hashFile(fullPath) !== content) throw new Error(describeHashMismatch(JSON.stringify(path)))
  lchownSync(fullPath, uid, gid)
  chmodSync(fullPath, type === 'program' ? 0o755 : 0o644)
  utimesSync(fullPath, mtime, mtime)
}

function describeHashMismatch(what: string): string {
  return `${what} does not match the hash in the release, so this host rejected it`
}

function bytesOnDisk(entry: Entry | undefined): number {
  return Math.ceil((entry?.bytes ?? 0) / BLOCK_BYTES) * BLOCK_BYTES
}
