/** The repository of one application on this host, with its settings and its catalog. Only the agent adds snapshots, and writes the catalog. */
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { rm } from 'node:fs/promises'
import type * as z from 'zod'
import {
  diskUsageOf,
  type FileLock,
  lockFile,
  poll,
  type RunOptions,
  writeFileAtomic,
} from '../../../base/tools/index.ts'
import { isKeptForGood, type Volumes } from '../../../host/volumes/index.ts'
import { idOf } from '../listing.ts'
import { backupPathsOf, BackupSettings, Catalog, type Location, type Snapshot } from '../schema.ts'
import { IN_BACKGROUND, listSnapshots, RESTIC, runOn } from './restic.ts'

const WAITING_MS = 3_000

export class Repository {
  readonly application: string
  readonly paths: ReturnType<typeof backupPathsOf>
  readonly catalog: Catalog
  /** False if the catalog's file was lost, until restic has listed the snapshots. */
  #isListed: boolean

  constructor(stateDir: string, application: string) {
    this.application = application
    this.paths = backupPathsOf(stateDir, application)
    const saved = readJson(this.paths.catalog, Catalog)
    this.#isListed = saved !== undefined
    this.catalog = saved ?? { snapshots: [], runs: {}, bytes: 0 }
    this.noticeDeletion()
  }

  /** Undefined until a deploy has written it. */
  get password(): string | undefined {
    return existsSync(this.paths.password) ? readFileSync(this.paths.password, 'utf8') : undefined
  }

  get location(): Location {
    return { repository: this.paths.repository, password: this.password ?? '', env: {} }
  }

  /** Undefined if the file is missing or damaged. The next deploy writes it. */
  readSettings(): BackupSettings | undefined {
    return readJson(this.paths.settings, BackupSettings)
  }

  async writeSettings(settings: BackupSettings): Promise<void> {
    mkdirSync(this.paths.folder, { recursive: true, mode: 0o700 })
    if (this.password === undefined) await writeFileAtomic(this.paths.password, settings.password)
    await writeFileAtomic(this.paths.settings, JSON.stringify(settings))
  }

  /** The agent holds this lock for each task, and a restore from its start to its end. Undefined if it is taken. */
  lock(): Promise<FileLock | undefined> {
    return lockFile(this.paths.lock)
  }

  /** Makes the agent end its task, which a hacked application can draw out. Undefined if the signal aborts. */
  takeLock(signal: AbortSignal): Promise<FileLock | undefined> {
    const attempt = () => {
      writeFileSync(this.paths.waiting, '')
      return this.lock()
    }
    return poll(attempt, { pauseMs: 300, signal })
  }

  get isWaitedFor(): boolean {
    return Math.abs(Date.now() - changedMsOf(this.paths.waiting)) < WAITING_MS
  }

  /** Drops the snapshots that the operator has deleted from the catalog. */
  noticeDeletion(): void {
    if (this.catalog.snapshots.length === 0) return
    if (!existsSync(this.paths.repository)) Object.assign(this.catalog, { runs: {}, bytes: 0 })
    const ids = new Set(this.#ids())
    this.catalog.snapshots = this.catalog.snapshots.filter(({ id }) => ids.has(id))
  }

  /** Keeps a snapshot, and its copy in `backup.repository`, until the operator deletes it. @param id see `idOf` */
  async pin(id: string): Promise<void> {
    if (existsSync(`${this.paths.pinned}/${id}`)) return
    mkdirSync(this.paths.pinned, { recursive: true, mode: 0o700 })
    await writeFileAtomic(`${this.paths.pinned}/${id}`, '')
  }

  /** Sets `isPinned` of some snapshots. */
  withPins(snapshots: readonly Snapshot[]): Snapshot[] {
    const pinned = new Set(namesIn(this.paths.pinned))
    return snapshots.map(each => ({ ...each, isPinned: pinned.has(idOf(each)) || undefined }))
  }

  /** Lists all snapshots on this host: those in the catalog, and those that are directories. @param ip this host's address */
  listAll(volumes: Volumes, ip: string): Snapshot[] {
    const directories = volumes.snapshots.list().map((directory): Snapshot => {
      const { removal: _, ...each } = directory
      const times = { untilMs: each.atMs, storedMs: each.atMs }
      return { ...each, ...times, ip, method: 'files', isPinned: isKeptForGood(each) || undefined }
    })
    return [...this.withPins(this.catalog.snapshots), ...directories]
  }

  /** Unpins a snapshot, and deletes it from this host. The next prune frees its space. Needs the lock. @param id see `idOf` */
  delete(id: string): void {
    for (const snapshot of this.catalog.snapshots.filter(each => idOf(each) === id))
      rmSync(`${this.paths.repository}/snapshots/${snapshot.id}`, { force: true })
    rmSync(`${this.paths.pinned}/${id}`, { force: true })
  }

  /** Returns a directory whose contents the next task deletes. */
  makeWorkDirectory(): string {
    mkdirSync(this.paths.work, { recursive: true, mode: 0o700 })
    return this.paths.work
  }

  /** Returns the snapshots, also if the catalog is lost. @throws ProgramError */
  async list(signal: AbortSignal): Promise<Snapshot[]> {
    if (!this.#isListed && this.#ids().length > 0)
      this.catalog.snapshots = await listSnapshots(this.location, this.application, signal)
    this.#isListed = true
    return this.catalog.snapshots
  }

  /** Deletes all that a failed or interrupted task has left, except for its data, which `forget` deletes. Needs the lock. */
  async cleanUp(): Promise<void> {
    const { repository, work } = this.paths
    const ids = this.#ids()
    for (const id of this.#isListed ? ids : [])
      if (this.catalog.snapshots.every(known => known.id !== id))
        rmSync(`${repository}/snapshots/${id}`)
    this.catalog.snapshots = this.catalog.snapshots.filter(({ id }) => ids.includes(id))
    for (const name of namesIn(`${repository}/locks`)) rmSync(`${repository}/locks/${name}`)
    await rm(work, { recursive: true, force: true })
  }

  /** Creates the repository, unless it exists. @throws ProgramError */
  async create(signal: AbortSignal | undefined): Promise<void> {
    if (existsSync(this.paths.repository)) return
    const unfinished = `${this.makeWorkDirectory()}/new`
    await runOn({ ...this.location, repository: unfinished }, [...RESTIC, 'init'], { signal })
    renameSync(unfinished, this.paths.repository)
  }

  /** Runs a command that starts restic on this repository. @throws ProgramError */
  async run(command: readonly string[], options: RunOptions): Promise<void> {
    await this.create(options.signal)
    const env = { ...options.env, TMPDIR: this.makeWorkDirectory() }
    await runOn(this.location, command, { ...options, env })
  }

  /** Notes the one snapshot that `make` adds. If that fails, `cleanUp` deletes it. */
  async add(snapshot: Omit<Snapshot, 'id'>, make: () => Promise<void>): Promise<void> {
    const before = this.#ids()
    await make()
    const id = this.#ids().find(each => !before.includes(each))
    if (id === undefined) throw new Error('restic did not save a snapshot')
    this.catalog.snapshots.unshift({ ...snapshot, id })
  }

  /** Deletes snapshots, and all data that none needs. Needs the lock. @param spareBytes the room for a repack */
  async forget(snapshots: readonly Snapshot[], spareBytes: number, signal: AbortSignal): Promise<void> {
    this.catalog.snapshots = this.catalog.snapshots.filter(each =>
      snapshots.every(({ id }) => id !== each.id),
    )
    await this.cleanUp()
    const limit = `--max-repack-size=${Math.max(1, Math.floor(spareBytes))}`
    if (existsSync(this.paths.repository))
      await this.run([...IN_BACKGROUND, ...RESTIC, 'prune', limit], { signal })
    await this.measure()
    await this.save()
  }

  async measure(): Promise<void> {
    const bytes = await diskUsageOf(this.paths.folder, 'bytes')
    if (Number.isFinite(bytes)) this.catalog.bytes = bytes
  }

  async save(): Promise<void> {
    if (this.#isListed) await writeFileAtomic(this.paths.catalog, JSON.stringify(this.catalog))
  }

  #ids(): string[] {
    return namesIn(`${this.paths.repository}/snapshots`)
  }
}

/** Returns 0 if the file is missing, or cannot be reached. */
export function changedMsOf(path: string): number {
  return (existsSync(path) && statSync(path, { throwIfNoEntry: false })?.mtimeMs) || 0
}

export function namesIn(folder: string): string[] {
  return existsSync(folder) ? readdirSync(folder) : []
}

function readJson<T>(path: string, schema: z.ZodType<T>): T | undefined {
  try {
    return schema.parse(JSON.parse(readFileSync(path, 'utf8')))
  } catch {
    return undefined
  }
}
