/** Keeps the trees of an application on this host. Only root can reach them, and equal files are stored once. */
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
import { type Account, groupBy, hasCode, identify, run, sumOf } from '../../../base/tools/index.ts'
import { isProcessTree, type pathsOf, TreeName } from '../../../replicas/applications/schema.ts'
import { type Disk, isRecent, newestFirst, remove } from './disk.ts'
import {
  batchesOf,
  decompress,
  digestOf,
  type Entry,
  hashOfFile,
  isFile,
  lengthOf,
  LocalTree,
  openFile,
  parseList,
  type Range,
  type TreeReceiver,
} from '../../protocol/drivers/tree.ts'

type Owner = Pick<Account, 'uid' | 'gid'>

/** A retry, or another deploy, may need a tree that no release names. So the newest of each part stay for a while. */
const UNUSED_MAX = 2
/** A new tree takes its files from so many earlier ones. */
const DONORS_MAX = 2
const BLOCK_BYTES = 4_096
/** The folder of a tree that arrives or is being deleted. It ends with the pid of the process that does so. */
const INCOMING = /^incoming-\d+-(\d+)$/

export class TreeStore {
  readonly #paths: ReturnType<typeof pathsOf>
  readonly #disk: Disk
  readonly #open = new Map<string, LocalTree>()
  #incomingCount = 0

  constructor(paths: ReturnType<typeof pathsOf>, disk: Disk) {
    this.#paths = paths
    this.#disk = disk
  }

  /** Returns the names of the complete trees, newest first. */
  names(): string[] {
    return newestFirst(this.#paths.trees).filter(name => TreeName.safeParse(name).success)
  }

  /** @throws if this host lacks it */
  open(name: string): LocalTree {
    const folder = this.#paths.tree(TreeName.parse(name))
    if (!existsSync(folder)) throw new Error(`the files ${name} are no longer on this host`)
    const entries = () => JSON.parse(readFileSync(`${folder}/list.json`, 'utf8')) as Entry[]
    const tree = this.#open.get(name) ?? new LocalTree(`${folder}/files`, entries())
    this.#open.set(name, tree)
    return tree
  }

  /** Returns the receiver for a new tree. Unless its `end` succeeds, `removeUnfinished` removes what has arrived. */
  receive(name: string, owner: Owner): TreeReceiver {
    const target = this.#paths.tree(TreeName.parse(name))
    const folder = this.#paths.tree(`incoming-${this.#incomingCount++}-${process.pid}`)
    const donors = this.names()
      .filter(other => partOf(other) === partOf(name))
      .slice(0, DONORS_MAX)
    let entries: Entry[] = []
    let missing: number[] = []
    return {
      begin: async list => {
        entries = await parseList(list)
        if (!name.endsWith(`.${digestOf(entries)}`)) throw new Error(damaged('the list of files'))
        this.#disk.assertRoom(entries.filter(({ type }) => type === 'folder').length * BLOCK_BYTES)
        mkdirSync(folder, 0o700)
        missing = placeKnown(
          entries,
          `${folder}/files`,
          owner,
          donors.map(donor => this.open(donor)),
        )
        this.#disk.assertRoom(sumOf(missing, index => bytesOnDisk(entries[index])))
        for (const index of missing)
          writeFileSync(`${folder}/files/${entries[index]?.path}`, '', { flag: 'wx' })
        return batchesOf(missing, entries)
      },
      write: async (ranges, data) => {
        const length = lengthOf(ranges, entries)
        const wanted = new Set(missing)
        if (!ranges.every(([index]) => wanted.has(index)))
          throw new Error('received a file that was not requested')
        this.#disk.assertRoom(length)
        writeRanges(`${folder}/files`, entries, ranges, await decompress(data, length))
      },
      end: async () => {
        for (const index of missing) finishFile(`${folder}/files`, entries[index] as Entry, owner)
        writeFileSync(`${folder}/list.json`, JSON.stringify(entries))
        await run(['sync', '-f', folder])
        // Another deploy may have brought the same tree meanwhile.
        if (existsSync(target)) await remove(folder)
        else renameSync(folder, target)
      },
    }
  }

  /** Deletes a tree. It loses its name first, so that nobody finds half a tree. */
  async delete(name: string): Promise<void> {
    const folder = this.#paths.tree(`incoming-${this.#incomingCount++}-${process.pid}`)
    try {
      renameSync(this.#paths.tree(name), folder)
    } catch (failure) {
      if (!hasCode(failure, 'ENOENT')) throw failure
    }
    await remove(folder)
  }

  /** Returns the trees that can go. The newest code stays, so that the next deploy sends only its changes. */
  unused(used: readonly string[]): string[] {
    const all = this.names()
    const code = all.find(name => partOf(name) === 'code')
    const others = all.filter(name => !used.includes(name) && name !== code)
    return [...groupBy(others, partOf).values()].flatMap(names =>
      names.filter((name, index) => index >= UNUSED_MAX || !isRecent(this.#paths.tree(name))),
    )
  }

  /** Removes the unfinished trees of this process, and of those that have died. */
  async removeUnfinished(): Promise<void> {
    for (const name of newestFirst(this.#paths.trees)) {
      const pid = Number(INCOMING.exec(name)?.[1])
      if (pid === process.pid || (pid > 0 && identify(pid) === undefined))
        await remove(this.#paths.tree(name))
    }
  }
}

/** Returns what a tree is for: `code`, `app`, or an image. A `site` stands in for `app`. */
export function partOf(tree: string): string {
  return isProcessTree(tree) ? 'app' : tree.slice(0, tree.indexOf('.'))
}

/**
 * Makes the folders and the links, and links the files that a donor has. Such a file keeps its time, so its
 * ETag stays.
 * @returns the indexes of the other files
 */
function placeKnown(
  entries: Entry[],
  root: string,
  owner: Owner,
  donors: readonly LocalTree[],
): number[] {
  const keyOf = ({ path, type, content }: Entry) => `${type} ${content} ${path}`
  const known = new Map(
    donors
      .toReversed()
      .flatMap(({ folder, entries: own }) =>
        own.map(entry => [keyOf(entry), { folder, entry }] as const),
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
    if (donor === undefined || !tryLink(`${donor.folder}/${entry.path}`, path)) return index
    entry.mtime = donor.entry.mtime
    return []
  })
}

/** @returns false if another deploy has just pruned the file */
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

function finishFile(root: string, { path, type, content, mtime }: Entry, { uid, gid }: Owner): void {
  const whole = `${root}/${path}`
  if (hashOfFile(whole) !== content) throw new Error(damaged(JSON.stringify(path)))
  lchownSync(whole, uid, gid)
  chmodSync(whole, type === 'program' ? 0o755 : 0o644)
  utimesSync(whole, mtime, mtime)
}

function damaged(what: string): string {
  return `${what} does not match the hash in the release, so this host rejected it`
}

function bytesOnDisk(entry: Entry | undefined): number {
  return Math.ceil((entry?.bytes ?? 0) / BLOCK_BYTES) * BLOCK_BYTES
}
