/**
 * An application's restic repository on this host, together with its settings and its catalog. Only the
 * agent adds snapshots and writes the catalog.
 */
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { rm } from 'node:fs/promises'
import type * as z from 'zod'
import {
  measureDiskUsage,
  type FileLock,
  lockFile,
  poll,
  type RunOptions,
  writeFileAtomic,
  renameDurably,
} from '../../../base/tools/index.ts'
import { isKeptPermanently, type Volumes } from '../../../host/volumes/index.ts'
import { originalIdOf } from '../listing.ts'
import { buildBackupPaths, BackupSettings, Catalog, type Location, type Snapshot } from '../schema.ts'
import { LOW_PRIORITY, listSnapshots, RESTIC, runRestic } from './restic.ts'

const WAITER_EXPIRY_MS = 3_000

export class Repository {
  readonly application: string
  readonly paths: ReturnType<typeof buildBackupPaths>
  readonly catalog: Catalog
  /**
   * False if the catalog file is missing or damaged and restic hasn't listed the snapshots again yet.
   */
  #isListed: boolean

  constructor(stateDir: string, application: string) {
    this.application = application
    this.paths = buildBackupPaths(stateDir, application)
    const saved = readJson(this.paths.catalog, Catalog)
    this.#isListed = saved !== undefined
    this.catalog = saved ?? { snapshots: [], runs: {}, bytes: 0 }
    this.dropDeletedSnapshotsFromCatalog()
  }

  /** The repository's password, or undefined if no deploy has written it yet. */
  get password(): string | undefined {
    return existsSync(this.paths.password) ? readFileSync(this.paths.password, 'utf8') : undefined
  }

  get location(): Location {
    return { repository: this.paths.repository, password: this.password ?? '', env: {} }
  }

  /**
   * Reads the backup settings. Returns undefined if the file is missing or damaged, in which case the
   * next deploy rewrites it.
   */
  readSettings(): BackupSettings | undefined {
    return readJson(this.paths.settings, BackupSettings)
  }

  async writeSettings(settings: BackupSettings): Promise<void> {
    mkdirSync(this.paths.directory, { recursive: true, mode: 0o700 })
    if (this.password === undefined) await writeFileAtomic(this.paths.password, settings.password)
    await writeFileAtomic(this.paths.settings, JSON.stringify(settings))
  }

  /**
   * Tries to lock the repository, and returns undefined if it is already locked. The agent holds the
   * lock during each backup task, and a restore holds it from start to finish.
   */
  tryLock(): Promise<FileLock | undefined> {
    return lockFile(this.paths.lock)
  }

  /**
   * Waits for the repository's lock, and signals the agent to cancel the backup task that holds it.
   * Just waiting isn't enough, because a compromised application could make that task run indefinitely.
   * Returns undefined if `signal` aborts.
   */
  waitForLock(signal: AbortSignal): Promise<FileLock | undefined> {
    const attempt = () => {
      writeFileSync(this.paths.waiting, '')
      return this.tryLock()
    }
    return poll(attempt, { pauseMs: 300, signal })
  }

  /** True if another process is waiting for the lock in `waitForLock`. */
  get hasLockWaiter(): boolean {
    return Math.abs(Date.now() - readModifiedMs(this.paths.waiting)) < WAITER_EXPIRY_MS
  }

  /** Removes snapshots from the catalog if the operator has deleted them from the repository. */
  dropDeletedSnapshotsFromCatalog(): void {
    if (this.catalog.snapshots.length === 0) return
    if (!existsSync(this.paths.repository)) Object.assign(this.catalog, { runs: {}, bytes: 0 })
    const ids = new Set(this.#readSnapshotIds())
    this.catalog.snapshots = this.catalog.snapshots.filter(({ id }) => ids.has(id))
  }

  /**
   * Pins a snapshot, so that it and its copy in `backup.repository` are kept until the operator deletes
   * them.
   * @param id The snapshot's original ID, as returned by `originalIdOf`.
   */
  async pin(id: string): Promise<void> {
    if (existsSync(`${this.paths.pinned}/${id}`)) return
    mkdirSync(this.paths.pinned, { recursive: true, mode: 0o700 })
    await writeFileAtomic(`${this.paths.pinned}/${id}`, '')
  }

  /** Returns copies of the snapshots with `isPinned` set according to the pins on this host. */
  withPins(snapshots: readonly Snapshot[]): Snapshot[] {
    const pinned = new Set(listDirectory(this.paths.pinned))
    return snapshots.map(each => ({ ...each, isPinned: pinned.has(originalIdOf(each)) || undefined }))
  }

  /**
   * Lists all snapshots on this host: the restic snapshots in the catalog, and the snapshots that are
   * stored as directories.
   * @param ip This host's address.
   */
  listAllSnapshots(volumes: Volumes, ip: string): Snapshot[] {
    const directories = volumes.snapshots.list().map((directory): Snapshot => {
      const { removal: _, ...each } = directory
      const times = { untilMs: each.atMs, storedMs: each.atMs }
      return { ...each, ...times, ip, method: 'files', isPinned: isKeptPermanently(each) || undefined }
    })
    return [...this.withPins(this.catalog.snapshots), ...directories]
  }

  /**
   * Unpins a snapshot and deletes it from this host. The next prune frees its space. The caller must
   * hold the lock.
   * @param id The snapshot's original ID, as returned by `originalIdOf`.
   */
  delete(id: string): void {
    for (const snapshot of this.catalog.snapshots.filter(each => originalIdOf(each) === id))
      rmSync(`${this.paths.repository}/snapshots/${snapshot.id}`, { force: true })
    rmSync(`${this.paths.pinned}/${id}`, { force: true })
  }

  /**
   * Creates a directory for temporary files, and returns its path. `cleanUp` deletes the directory.
   */
  makeWorkDirectory(): string {
    mkdirSync(this.paths.work, { recursive: true, mode: 0o700 })
    return this.paths.work
  }

  /**
   * Returns the snapshots in the catalog. If the catalog file was lost, first rebuilds the list with
   * restic.
   * @throws `ProgramError` if restic fails.
   */
  async list(signal: AbortSignal): Promise<Snapshot[]> {
    if (!this.#isListed && this.#readSnapshotIds().length > 0)
      this.catalog.snapshots = await listSnapshots(this.location, this.application, signal)
    this.#isListed = true
    return this.catalog.snapshots
  }

  /**
   * Deletes the uncataloged snapshots, stale locks and temporary files that a failed or interrupted
   * task left behind. Their data stays until `forget` prunes it. The caller must hold the lock.
   */
  async cleanUp(): Promise<void> {
    const { repository, work } = this.paths
    const ids = this.#readSnapshotIds()
    for (const id of this.#isListed ? ids : [])
      if (this.catalog.snapshots.every(known => known.id !== id))
        rmSync(`${repository}/snapshots/${id}`)
    this.catalog.snapshots = this.catalog.snapshots.filter(({ id }) => ids.includes(id))
    for (const name of listDirectory(`${repository}/locks`)) rmSync(`${repository}/locks/${name}`)
    await rm(work, { recursive: true, force: true })
  }

  /** Creates the repository, unless it exists. @throws ProgramError */
  async create(signal: AbortSignal | undefined): Promise<void> {
    if (existsSync(this.paths.repository)) return
    const unfinished = `${this.makeWorkDirectory()}/new`
    await runRestic({ ...this.location, repository: unfinished }, [...RESTIC, 'init'], { signal })
    await renameDurably(unfinished, this.paths.repository)
  }

  /**
   * Runs a restic command on this repository, creating the repository first if necessary.
   * @throws `ProgramError` if the command fails.
   */
  async run(command: readonly string[], options: RunOptions): Promise<void> {
    await this.create(options.signal)
    const env = { ...options.env, TMPDIR: this.makeWorkDirectory() }
    await runRestic(this.location, command, { ...options, env })
  }

  /**
   * Calls `make`, which must create exactly one snapshot, and adds that snapshot to the catalog. If
   * `make` fails, the next `cleanUp` deletes any snapshot that it created.
   */
  async add(snapshot: Omit<Snapshot, 'id'>, make: () => Promise<void>): Promise<void> {
    const before = this.#readSnapshotIds()
    await make()
    const id = this.#readSnapshotIds().find(each => !before.includes(each))
    if (id === undefined) throw new Error('restic did not save a snapshot')
    this.catalog.snapshots.unshift({ ...snapshot, id })
  }

  /**
   * Deletes the given snapshots, and prunes the data that no remaining snapshot uses. The caller must
   * hold the lock.
   * @param spareBytes The disk space that restic may use for repacking.
   */
  async forget(snapshots: readonly Snapshot[], spareBytes: number, signal: AbortSignal): Promise<void> {
    this.catalog.snapshots = this.catalog.snapshots.filter(each =>
      snapshots.every(({ id }) => id !== each.id),
    )
    await this.cleanUp()
    const limit = `--max-repack-size=${Math.max(1, Math.floor(spareBytes))}`
    if (existsSync(this.paths.repository))
      await this.run([...LOW_PRIORITY, ...RESTIC, 'prune', limit], { signal })
    await this.measureSize()
    await this.saveCatalog()
  }

  async measureSize(): Promise<void> {
    const bytes = await measureDiskUsage(this.paths.directory, 'bytes')
    if (Number.isFinite(bytes)) this.catalog.bytes = bytes
  }

  async saveCatalog(): Promise<void> {
    if (this.#isListed) await writeFileAtomic(this.paths.catalog, JSON.stringify(this.catalog))
  }

  #readSnapshotIds(): string[] {
    return listDirectory(`${this.paths.repository}/snapshots`)
  }
}

/** Returns a file's modification time, or 0 if the file is missing or inaccessible. */
export function readModifiedMs(path: string): number {
  return (existsSync(path) && statSync(path, { throwIfNoEntry: false })?.mtimeMs) || 0
}

export function listDirectory(directory: string): string[] {
  return existsSync(directory) ? readdirSync(directory) : []
}

function readJson<T>(path: string, schema: z.ZodType<T>): T | undefined {
  try {
    return schema.parse(JSON.parse(readFileSync(path, 'utf8')))
  } catch {
    return undefined
  }
}
