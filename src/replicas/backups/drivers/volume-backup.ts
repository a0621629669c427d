/**
 * Backs up one volume, or the files that were written outside the volumes. The snapshot goes into this
 * host's repository or, if the disk has no room for it, directly to the backup host and the bucket.
 */
import { FORMAT, ProgramError, sleep } from '../../../base/tools/index.ts'
import { supportsSqlDump, TooBusyError } from '../../../host/volumes/index.ts'
import {
  findDatabaseServer,
  findRunningDatabaseContainer,
  saveWritesInMemory,
  toLiveVolume,
} from '../../applications/index.ts'
import type { Release, Volume } from '../../applications/schema.ts'
import { byNewest } from '../listing.ts'
import { DEFAULT_RETENTION, findExpiredSnapshots } from '../retention.ts'
import {
  DAY_MS,
  FAILURES_MIN,
  findLatestBackup,
  INTERVAL_MS,
  isBackupLate,
  WRITTEN_FILES,
} from '../rules.ts'
import type { BackupSettings, DirectSnapshot, Location, Snapshot } from '../schema.ts'
import { Offsite } from './offsite.ts'
import { copyKeyOf } from './pieces.ts'
import { isInInbox, withInbox } from './push.ts'
import type { Repository } from './repository.ts'
import { listSnapshots } from './restic.ts'
import { scanFiles, type Source, takeSnapshot } from './snapshot.ts'
import { NoRoomError, type RunContext, type TaskDeps } from './task.ts'
import { locateWrittenFiles } from './written-files.ts'

type NewSnapshot = Omit<Snapshot, 'id'>
/** Writes a snapshot of the source to one place. */
type Store = (snapshot: NewSnapshot, source: Source, digest: string) => Promise<void>

export class VolumeBackup {
  readonly #repository: Repository
  readonly #volume: Volume
  readonly #release: Release
  readonly #settings: BackupSettings
  readonly #deps: TaskDeps

  constructor(
    repository: Repository,
    volume: Volume,
    release: Release,
    settings: BackupSettings,
    deps: TaskDeps,
  ) {
    this.#repository = repository
    this.#volume = volume
    this.#release = release
    this.#settings = settings
    this.#deps = deps
  }

  /** True if the last attempt found no room for a local snapshot. */
  get isDirect(): boolean {
    return this.#repository.catalog.lacksRoom?.includes(this.#volume.name) === true
  }

  /** The latest snapshot that this host has taken, wherever it is stored. */
  findLatest(): Snapshot | undefined {
    const { snapshots, direct = [] } = this.#repository.catalog
    return [snapshots, direct]
      .flatMap(all => findLatestBackup(all, this.#volume) ?? [])
      .sort(byNewest)[0]
  }

  findLatestDirect(place: DirectSnapshot['place']): DirectSnapshot | undefined {
    return findLatestBackup(
      (this.#repository.catalog.direct ?? []).filter(each => each.place === place),
      this.#volume,
    )
  }

  /**
   * Takes a snapshot, unless nothing has changed.
   * @returns a digest of the files, which the next run gets in `last`
   */
  async run(context: RunContext): Promise<string | undefined> {
    const { copyHost, offsite, written } = this.#settings
    const { catalog } = this.#repository
    const { name } = this.#volume
    const isUploaded = offsite !== undefined && (name !== WRITTEN_FILES || written?.isUploaded)
    const { latest, digest: lastDigest } = await this.#findReusable(context)
    return await this.#backUp(context, latest, lastDigest, async (snapshot, source, digest) => {
      const others = (catalog.lacksRoom ?? []).filter(each => each !== name)
      try {
        // A volume that didn't fit is only tried again once all of it fits, because each attempt fills the disk.
        await context.withDiskLimit(
          signal => this.#storeLocally(snapshot, source, signal),
          this.isDirect ? snapshot.bytes : 0,
        )
        catalog.lacksRoom = others
      } catch (failure) {
        const hasOtherPlace = copyHost !== undefined || isUploaded
        catalog.lacksRoom = failure instanceof NoRoomError && hasOtherPlace ? [...others, name] : others
        if (!this.isDirect) throw failure
        if (copyHost !== undefined)
          await context.withDiskLimit(signal =>
            this.#storeInInbox(copyHost, snapshot, source, digest, signal),
          )
      }
    })
  }

  /** Takes a snapshot directly in the bucket, unless the bucket has one of the current files. */
  async runInBucket(location: Location, context: RunContext): Promise<void> {
    const offsite = new Offsite(this.#repository, location, this.#deps)
    const latest = this.findLatestDirect('bucket')
    const isThere = latest !== undefined && (await offsite.has(latest, context.signal))
    await this.#backUp(
      context,
      isThere ? latest : undefined,
      latest?.digest,
      (snapshot, source, digest) =>
        context.withDiskLimit(async signal => {
          const stored = await offsite.add(
            snapshot,
            () => takeSnapshot(this.#repository, location, snapshot, source, signal),
            signal,
          )
          this.#recordDirect({ ...stored, storedMs: snapshot.storedMs, place: 'bucket', digest })
        }),
    )
  }

  /** Returns the snapshot that makes a new one unnecessary if the files still have `digest`. */
  async #findReusable({
    last,
    signal,
  }: RunContext): Promise<{ latest?: Snapshot | undefined; digest?: string | undefined }> {
    if (!this.isDirect) {
      const latest = findLatestBackup(this.#repository.catalog.snapshots, this.#volume)
      return latest === this.findLatest() ? { latest, digest: last?.digest } : {}
    }
    const latest = this.findLatestDirect('inbox')
    const node = this.#findBackupNode()
    const key = copyKeyOf(this.#settings)
    const isThere =
      latest &&
      node &&
      (await isInInbox(
        this.#repository,
        { ...this.#deps, node, key },
        `snapshots/${latest.id}`,
        signal,
      ))
    return isThere ? { latest, digest: latest.digest } : {}
  }

  #findBackupNode(): string | undefined {
    return this.#deps.nodeAt(this.#release.hosts?.[this.#settings.copyHost ?? ''])
  }

  /** @param latest the snapshot that is still current if the files have `lastDigest` */
  async #backUp(
    { last, signal, extendTimeout, isBeforeChange }: RunContext,
    latest: Snapshot | undefined,
    lastDigest: string | undefined,
    store: Store,
  ): Promise<string | undefined> {
    const { clock, storage, ip } = this.#deps
    const { name, generation } = this.#volume
    const newest = this.findLatest()
    // Wait if necessary, so that two snapshots never have the same timestamp in seconds.
    if (Math.abs(clock.wallMs() - (newest?.untilMs ?? 0)) < 1_000) await sleep(clock, 1_000, signal)
    const nowMs = Math.floor(clock.wallMs())
    const atMs = nowMs - (nowMs % 1_000) // restic only accepts whole seconds.
    const found = await this.#locateFiles()
    if (found === undefined) return undefined
    // The files that a server has already saved are still worth a snapshot, so the failure comes last.
    const saved = found.volume && saveWritesInMemory(storage, name, signal)
    const [isSaved] = await Promise.allSettled([saved])
    const { digest, bytes } = await scanFiles(found.files, Math.floor(clock.wallMs()), signal)
    // An unchanged volume still gets a snapshot every day, so that its older snapshots expire.
    if (latest && digest === lastDigest && latest.atMs <= nowMs && nowMs < latest.atMs + DAY_MS) {
      if (isSaved.status === 'fulfilled') latest.untilMs = atMs
      await saved
      return digest
    }
    extendTimeout(bytes)
    const method = findDatabaseServer(name, this.#release)?.engine ?? 'files'
    const container = supportsSqlDump(method)
      ? await findRunningDatabaseContainer(storage, name)
      : undefined
    // The files of a database that has crashed may be damaged, so they only become its latest snapshot if a
    // changed start is about to touch them.
    const isStopped = supportsSqlDump(method) && container === undefined
    if (isStopped && !isBeforeChange) throw new Error('its database is not running')
    // A dump normally aborts as soon as it blocks one of the application's queries. Once dumps keep
    // failing and the backup is late, let the dump run anyway, so that an application that locks a
    // table every minute still gets backed up.
    const keepsFailing = (last?.failures ?? 0) >= FAILURES_MIN
    const intervalMs = this.#settings.interval ?? INTERVAL_MS
    const yields =
      !keepsFailing || (newest !== undefined && !isBackupLate(newest.untilMs, intervalMs, last, nowMs))
    const take = async (how: Snapshot['method'], copiesChanges: boolean) => {
      const sequence = await storage.volumes.allocateSequenceNumber(name, newest?.sequence)
      const times = { atMs, untilMs: atMs, storedMs: nowMs }
      const snapshot = {
        format: FORMAT.number,
        volume: name,
        ip,
        generation,
        sequence,
        method: how,
        bytes,
        ...times,
      }
      await store(
        snapshot,
        { ...found, volumes: storage.volumes, container, yields, copiesChanges },
        digest,
      )
    }
    try {
      await take(isStopped ? 'paused' : method, true)
    } catch (failure) {
      // If the right method keeps failing, use the next best one once a day. The failure is rethrown, so
      // that it still raises an alert.
      const needsFallback = keepsFailing && nowMs > (newest?.untilMs ?? 0) + DAY_MS
      if (needsFallback && container && failure instanceof ProgramError) await take('paused', true)
      if (needsFallback && failure instanceof TooBusyError) await take('files', false)
      throw failure
    }
    await saved
    return digest
  }

  /** Returns undefined if there is nothing to back up. */
  async #locateFiles(): Promise<Pick<Source, 'files' | 'volume'> | undefined> {
    const { storage, ip } = this.#deps
    const { name } = this.#volume
    if (name === WRITTEN_FILES) {
      const files = await locateWrittenFiles(
        storage,
        this.#release,
        ip,
        this.#settings.written?.excluded ?? [],
      )
      // Once the files are gone, empty snapshots follow until the earlier ones have expired.
      const { snapshots, direct = [] } = this.#repository.catalog
      const hadFiles = [...snapshots, ...direct].some(
        each => each.volume === name && each.ip === ip && each.bytes > 0,
      )
      return files.paths.length > 0 || hadFiles ? { files, volume: undefined } : undefined
    }
    // `open` verifies the volume, because an empty or unrelated directory must never become the latest
    // snapshot.
    const { directory } = await storage.volumes.open(name)
    if (directory === undefined)
      throw new Error(
        'Muster cannot read a volume that is managed by another volume driver. Add the volume to backup.exclude',
      )
    return { files: toLiveVolume(storage, name, directory), volume: directory }
  }

  async #storeLocally(snapshot: NewSnapshot, source: Source, signal: AbortSignal): Promise<void> {
    const repository = this.#repository
    await repository.create(signal)
    await repository.add(
      snapshot,
      () => takeSnapshot(repository, repository.location, snapshot, source, signal),
      signal,
    )
  }

  async #storeInInbox(
    host: string,
    snapshot: NewSnapshot,
    source: Source,
    digest: string,
    signal: AbortSignal,
  ) {
    const { peers } = this.#deps
    const repository = this.#repository
    const node = this.#findBackupNode()
    if (node === undefined)
      throw new Error(`the disk has no room for it, and the backup host ${host} is not responding`)
    const key = copyKeyOf(this.#settings)
    const all = await withInbox(repository, { peers, node, key }, signal, async (inbox, limited) => {
      await takeSnapshot(repository, inbox, snapshot, source, limited)
      return await listSnapshots(inbox, repository.application, limited)
    })
    const stored = all.find(({ volume, atMs }) => volume === snapshot.volume && atMs === snapshot.atMs)
    if (stored === undefined) throw new Error('restic did not save a snapshot')
    this.#recordDirect({ ...stored, storedMs: snapshot.storedMs, place: 'inbox', digest })
  }

  #recordDirect(snapshot: DirectSnapshot): void {
    const { catalog } = this.#repository
    const all = [snapshot, ...(catalog.direct ?? [])]
    const expired = findExpiredSnapshots(
      DEFAULT_RETENTION,
      all.filter(({ place }) => place === snapshot.place),
    )
    catalog.direct = all.filter(each => !expired.includes(each))
  }
}
