/**
 * An application's restic repository on this host, together with its settings and its catalog. Only the
 * agent adds snapshots and writes the catalog.
 */
import { existsSync, mkdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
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
import { byNewest, listResticIds, originalIdOf } from '../listing.ts'
import {
  buildBackupPaths,
  BackupSettings,
  Catalog,
  LinkedSnapshot,
  type Location,
  type Snapshot,
} from '../schema.ts'
import { listDirectory } from './pieces.ts'
import { LOW_PRIORITY, listSnapshots, RESTIC, runRestic } from './restic.ts'

const WAITER_EXPIRY_MS = 3_000
const BEFORE_CHANGE_KEPT = 2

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

  /** Returns the repository that has a snapshot of this host's catalog. */
  locate(id: string): Location {
    const linked = this.#readLinked(id)
    return linked
      ? { repository: `${this.paths.linked}/${id}`, password: linked.password }
      : this.location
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
    const ids = new Set([...this.#readSnapshotIds(), ...listDirectory(this.paths.linked)])
    if (ids.size === 0 && !existsSync(this.paths.repository))
      Object.assign(this.catalog, { runs: {}, bytes: 0 })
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

  /** Pins the snapshot from before a changed start of a service, in place of the volume's third last such snapshot. */
  async pinBeforeChange({ id, volume }: Snapshot): Promise<void> {
    const pathOf = (name: string) => `${this.paths.beforeChange}/${name}`
    mkdirSync(this.paths.beforeChange, { recursive: true, mode: 0o700 })
    await writeFileAtomic(pathOf(id), volume)
    const others = listDirectory(this.paths.beforeChange)
      .filter(name => name !== id && readFileSync(pathOf(name), 'utf8') === volume)
      .sort((a, b) => readModifiedMs(pathOf(b)) - readModifiedMs(pathOf(a)))
    for (const name of others.slice(BEFORE_CHANGE_KEPT - 1)) rmSync(pathOf(name))
  }

  /** Returns copies of the snapshots with `isPinned` set according to the pins on this host. */
  withPins(snapshots: readonly Snapshot[]): Snapshot[] {
    const pinned = new Set([this.paths.pinned, this.paths.beforeChange].flatMap(listDirectory))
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
      for (const path of [`${this.paths.repository}/snapshots`, this.paths.linked])
        rmSync(`${path}/${snapshot.id}`, { recursive: true, force: true })
    for (const path of [this.paths.pinned, this.paths.beforeChange])
      rmSync(`${path}/${id}`, { force: true })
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
    if (this.#isListed) return this.catalog.snapshots
    const own =
      this.#readSnapshotIds().length > 0
        ? await listSnapshots(this.location, this.application, signal)
        : []
    const linked = listDirectory(this.paths.linked).flatMap(id => this.#readLinked(id)?.snapshot ?? [])
    this.catalog.snapshots = [...own, ...linked].sort(byNewest)
    this.#isListed = true
    return this.catalog.snapshots
  }

  /**
   * Deletes the uncataloged snapshots, stale locks and temporary files that a failed or interrupted
   * task left behind. Their data stays until `forget` prunes it. The caller must hold the lock.
   */
  async cleanUp(): Promise<void> {
    const { repository, work } = this.paths
    const known = new Set(this.catalog.snapshots.flatMap(listResticIds))
    for (const directory of this.#isListed ? [`${repository}/snapshots`, this.paths.linked] : [])
      for (const id of listDirectory(directory))
        if (!known.has(id)) await rm(`${directory}/${id}`, { recursive: true })
    const ids = [...this.#readSnapshotIds(), ...listDirectory(this.paths.linked)]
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
   * Calls `make`, which must create exactly one snapshot and its changes, if any, and adds that snapshot to
   * the catalog. If `make` fails, the next `cleanUp` deletes whatever it created.
   */
  async add(
    snapshot: Omit<Snapshot, 'id'>,
    make: () => Promise<void>,
    signal: AbortSignal,
  ): Promise<void> {
    const before = this.#readSnapshotIds()
    await make()
    const added = this.#readSnapshotIds().filter(each => !before.includes(each))
    const listed = added.length > 1 ? await listSnapshots(this.location, this.application, signal) : []
    const { id = added.length === 1 ? added[0] : undefined, changes } =
      listed.find(each => added.includes(each.id) && added.includes(each.changes ?? '')) ?? {}
    if (id === undefined || (snapshot.changes && !changes))
      throw new Error('restic did not save a snapshot')
    this.catalog.snapshots.unshift({ ...snapshot, id, changes })
  }

  /** Adds a snapshot that has a repository of its own, which `fill` must create in the given directory. */
  async addLinked(
    snapshot: Snapshot,
    password: string,
    fill: (directory: string) => Promise<void>,
  ): Promise<void> {
    const unfinished = `${this.makeWorkDirectory()}/linked`
    await fill(unfinished)
    await writeFileAtomic(`${unfinished}/snapshot.json`, JSON.stringify({ snapshot, password }))
    mkdirSync(this.paths.linked, { recursive: true, mode: 0o700 })
    await renameDurably(unfinished, `${this.paths.linked}/${snapshot.id}`)
    this.catalog.snapshots.unshift(snapshot)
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

  #readLinked(id: string) {
    return readJson(`${this.paths.linked}/${id}/snapshot.json`, LinkedSnapshot)
  }

  #readSnapshotIds(): string[] {
    return listDirectory(`${this.paths.repository}/snapshots`)
  }
}

/** Returns a file's modification time, or 0 if the file is missing or inaccessible. */
export function readModifiedMs(path: string): number {
  return (existsSync(path) && statSync(path, { throwIfNoEntry: false })?.mtimeMs) || 0
}

function readJson<T>(path: string, schema: z.ZodType<T>): T | undefined {
  try {
    return schema.parse(JSON.parse(readFileSync(path, 'utf8')))
  } catch {
    return undefined
  }
}
