/**
 * Manages the snapshots that are stored as plain directories. They hold a volume's old contents after
 * a replacement (such as a restore), or files that an application wrote outside its volumes. Each
 * snapshot is a directory `snapshots/ID` with `files/` and `snapshot.json`, so it stays usable even if
 * all of Muster's other files are lost.
 */
import { randomBytes } from 'node:crypto'
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  realpathSync,
  symlinkSync,
  unlinkSync,
} from 'node:fs'
import { dirname } from 'node:path'
import {
  FORMAT,
  hasCode,
  readProcessStat,
  run,
  syncDirectory,
  writeFileAtomic,
} from '../../../base/tools/index.ts'
import { DirectorySnapshot } from '../schema.ts'
import { AppDirectory, revealPath } from './app-directory.ts'
import { hasFiles, measureDirectoryUsage } from './confined-files.ts'
import { renameOrDelete } from './rename-or-delete.ts'

export type SnapshotDescription = Omit<DirectorySnapshot, 'id' | 'format' | 'atMs' | 'bytes'>

/** A directory that is deleted when this object is disposed of. */
export interface TemporaryDirectory extends AsyncDisposable {
  readonly directory: AppDirectory
}

const IMAGE_CHANGES_KEPT = 2
const SCRATCH = { keptMs: 7 * 86_400_000, totalBytesMax: 256 * 2 ** 20, countMax: 50 }

export class DirectorySnapshots {
  readonly #root: string

  /** @param root a directory that only root can enter. It is created when it is needed */
  constructor(root: string) {
    this.#root = root
  }

  /** Lists the snapshots, newest first. */
  list(): DirectorySnapshot[] {
    return listDirectory(`${this.#root}/snapshots`)
      .flatMap(id => readSnapshot(this.#pathOf(id)) ?? [])
      .sort((a, b) => b.generation - a.generation || b.sequence - a.sequence || b.atMs - a.atMs)
  }

  filesOf({ id }: DirectorySnapshot): AppDirectory {
    return new AppDirectory(`${this.#pathOf(id)}/files`)
  }

  /**
   * Creates a snapshot whose files are written by `fill`. The snapshot isn't listed until it is
   * complete and flushed to disk.
   * @returns undefined if `fill` wrote no files
   */
  async create(
    description: SnapshotDescription,
    fill: (files: AppDirectory) => Promise<void>,
  ): Promise<DirectorySnapshot | undefined> {
    await using temporary = await this.createTemporaryDirectory()
    const path = revealPath(temporary.directory)
    await fill(makeDirectory(`${path}/files`))
    await writeSnapshotMetadata(path, description)
    await run(['sync', '-f', path])
    return await this.addByMoving(path)
  }

  /**
   * Turns a directory that `writeSnapshotMetadata` has prepared into a snapshot, by moving it into
   * `snapshots/`. The files are never copied. If they are on another disk, they stay on that disk and
   * `snapshots/` gets a symlink to them. It is safe to call again after a crash.
   * @param elsewhere directories on that other disk in which to store the snapshot, in order of
   *   preference
   * @returns undefined if the directory has no files, in which case it is left where it is
   */
  async addByMoving(
    path: string,
    elsewhere: readonly string[] = [],
  ): Promise<DirectorySnapshot | undefined> {
    const files = new AppDirectory(`${path}/files`)
    if (!(await hasFiles(files))) return undefined
    const described = readSnapshot(path)
    if (described === undefined)
      throw new Error(
        `${path} contains snapshot data, but its metadata is missing or unreadable. Move the directory elsewhere`,
      )
    const bytes = await measureDirectoryUsage(files)
    const snapshot = { ...described, bytes: Number.isFinite(bytes) ? bytes : 0 }
    // Ignore write errors, such as a full disk, because the size is only used for display.
    await writeFileAtomic(`${path}/snapshot.json`, JSON.stringify(snapshot)).catch(() => undefined)
    const listed = this.#pathOf(snapshot.id)
    const targets = [listed, ...elsewhere.map(parent => `${parent}/${snapshot.id}`)]
    for (const target of targets) {
      for (const each of [listed, target]) mkdirSync(dirname(each), { recursive: true, mode: 0o700 })
      removeLink(listed)
      if (target !== listed) symlinkSync(target, listed)
      await syncDirectory(dirname(listed))
      try {
        await renameOrDelete({ rename: new AppDirectory(path), to: new AppDirectory(target) })
        break
      } catch (failure) {
        if (!hasCode(failure, 'EXDEV') || target === targets.at(-1)) throw failure
      }
    }
    return snapshot
  }

  /**
   * Deletes a snapshot. Its `snapshot.json` is deleted first, so that a half-deleted snapshot is never
   * listed.
   */
  async delete(id: string): Promise<void> {
    const listed = this.#pathOf(id)
    const path = realpathSync(listed)
    unlinkSync(`${path}/snapshot.json`)
    await syncDirectory(path)
    await renameOrDelete({ delete: new AppDirectory(path) })
    removeLink(listed)
  }

  /**
   * Deletes the `image-change` and `scratch` snapshots that exceed their retention limits. All other
   * snapshots stay until the operator deletes them.
   */
  async deleteExpired(nowMs: number): Promise<void> {
    const all = this.list()
    const copies = all.filter(({ reason }) => reason === 'image-change')
    const expired = [...Map.groupBy(copies, ({ volume }) => volume).values()].flatMap(same =>
      same.slice(IMAGE_CHANGES_KEPT),
    )
    let totalBytes = 0
    for (const [index, snapshot] of all.filter(({ reason }) => reason === 'scratch').entries()) {
      totalBytes += snapshot.bytes
      const isOverLimit = totalBytes > SCRATCH.totalBytesMax || index >= SCRATCH.countMax
      if (isOverLimit || nowMs > snapshot.atMs + SCRATCH.keptMs) expired.push(snapshot)
    }
    for (const { id } of expired) await this.delete(id)
  }

  /**
   * Creates an empty temporary directory on the same disk as Muster's state. Also deletes any temporary
   * directories that killed processes left behind.
   */
  async createTemporaryDirectory(): Promise<TemporaryDirectory> {
    const parent = `${this.#root}/temporary`
    mkdirSync(parent, { recursive: true, mode: 0o700 })
    for (const name of listDirectory(parent))
      if (readProcessStat(Number.parseInt(name, 10)) === undefined)
        await renameOrDelete({ delete: new AppDirectory(`${parent}/${name}`) }).catch(() => undefined)
    const directory = makeDirectory(`${parent}/${process.pid}.${randomBytes(6).toString('hex')}`)
    return { directory, [Symbol.asyncDispose]: () => renameOrDelete({ delete: directory }) }
  }

  #pathOf(id: string): string {
    return `${this.#root}/snapshots/${id}`
  }
}

/**
 * Returns true for a snapshot that is never deleted automatically, because it may hold the only copy of
 * some data.
 */
export function isKeptPermanently({ reason }: Pick<DirectorySnapshot, 'reason'>): boolean {
  return reason !== 'image-change' && reason !== 'scratch'
}

/**
 * Prepares the directory at `path` to become a snapshot, by writing a `snapshot.json` with a new ID
 * into it.
 */
export async function writeSnapshotMetadata(
  path: string,
  description: SnapshotDescription,
): Promise<void> {
  const id = randomBytes(32).toString('hex')
  const snapshot = { ...description, id, format: FORMAT.number, atMs: Date.now(), bytes: 0 }
  await writeFileAtomic(`${path}/snapshot.json`, JSON.stringify(snapshot))
}

export function makeDirectory(path: string): AppDirectory {
  mkdirSync(path, 0o755)
  return new AppDirectory(path)
}

function readSnapshot(path: string): DirectorySnapshot | undefined {
  try {
    return DirectorySnapshot.parse(JSON.parse(readFileSync(`${path}/snapshot.json`, 'utf8')))
  } catch {
    return undefined
  }
}

function removeLink(path: string): void {
  try {
    unlinkSync(path)
  } catch (failure) {
    if (!hasCode(failure, 'ENOENT')) throw failure
  }
}

function listDirectory(path: string): string[] {
  return existsSync(path) ? readdirSync(path) : []
}
