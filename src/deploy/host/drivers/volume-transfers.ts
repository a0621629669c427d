/**
 * Carries out the operations that replace the contents of volumes, for one `muster receive` process.
 * Most of the work is delegated to `host/volumes`.
 */
import { mkdirSync } from 'node:fs'
import { posix } from 'node:path'
import { PassThrough } from 'node:stream'
import { pullImage } from '../../../base/docker/index.ts'
import type { FileLock } from '../../../base/tools/index.ts'
import { toShortName } from '../../../cluster/tags/tags.ts'
import {
  createArchiveSource,
  DATA_DIR,
  listRedisDataFiles,
  createVolumeCopySource,
  createWrittenFilesSource,
  isDatabaseServerMount,
  resolveImportOwner,
  readImageId,
  removePrivateServers,
  Replacement,
  type Source,
  filterWritableMounts,
} from '../../../host/volumes/index.ts'
import type { MovedFiles, PendingCommit, VolumeImage } from '../../../host/volumes/schema.ts'
import {
  type ApplicationStorage,
  readRelease,
  readSavedApplication,
  readVolumes,
  findDatabaseServer,
} from '../../../replicas/applications/index.ts'
import type { Release } from '../../../replicas/applications/schema.ts'
import { Repository } from '../../../replicas/backups/index.ts'
import type { RequestFor, ResponseFor } from '../../protocol/operations.ts'
import { decompressPiece, LAST_PIECE, type ArchiveChunk, toPieces } from '../../protocol/pieces.ts'
import { createSnapshotSource, openArchive, type StorageWithRepository } from './archives.ts'
import { Disk } from './disk.ts'
import { readWrittenFiles } from './set-aside.ts'
import { toPrivateServer } from '../../../replicas/backups/index.ts'

interface Work {
  readonly signal: AbortSignal
  readonly onLine: (line: string) => void
}

/**
 * Called after files that the application wrote outside its volumes have been moved into a volume, once
 * that move is final. The callback takes snapshots of the files that remain outside the volumes.
 */
type OnMoved = (commit: PendingCommit, onLine: Work['onLine']) => Promise<void>

/**
 * How long `recoverPendingCommit` waits for the lock. A backup task releases the lock within seconds, so a longer
 * wait means that another command holds it.
 */
const RECOVERY_WAIT_MS = 10_000

export class Transfers {
  readonly #stores: StorageWithRepository
  readonly #replacement: Replacement
  readonly #onMoved: OnMoved
  /** For each staged volume, the files written outside the volumes that are being moved into it. */
  readonly #moved = new Map<string, MovedFiles>()
  /** Maps each staged volume to a path on its disk. */
  readonly #disks = new Map<string, string>()
  /** The IDs of the successful `verify` requests whose volume contents are still staged. */
  readonly verified: string[] = []
  #lock: FileLock | undefined
  #reading: { pieces: AsyncGenerator<ArchiveChunk>; stop: AbortController } | undefined
  #writing: { stream: PassThrough; stop: AbortController; staged: Promise<void> } | undefined

  constructor(storage: ApplicationStorage, onMoved: OnMoved) {
    this.#stores = { ...storage, repository: new Repository(storage.stateDir, storage.application) }
    this.#replacement = new Replacement(storage.volumes)
    this.#onMoved = onMoved
  }

  /**
   * The unfinished replacement of volume contents, if there is one. Such a "commit" is pending from
   * when it starts until it is either made final or undone.
   */
  get pending(): PendingCommit | undefined {
    return this.#stores.volumes.readRecords().commit
  }

  /** The volumes that already have a staging directory, and therefore need no additional disk space. */
  get copied(): string[] {
    return [...this.#disks.keys()]
  }

  /**
   * Finalizes or undoes a replacement of volume contents (a "commit") that an interrupted command left
   * unfinished.
   * @param withdraw called before the commit is undone, to make sure that no deploy can later record
   *   the new contents as current
   */
  async recoverPendingCommit(
    withdraw: (stop: number) => Promise<void>,
    onLine: Work['onLine'],
  ): Promise<void> {
    if (this.pending === undefined) return
    this.#lock ??= await this.#stores.repository.waitForLock(AbortSignal.timeout(RECOVERY_WAIT_MS))
    if (this.#lock === undefined)
      throw new Error('another command is replacing the contents of a volume')
    const { pending } = this
    if (pending && !this.#isCommitInVolumeTable(pending)) await withdraw(pending.stop)
    await this.finalizeOrUndoCommit(onLine)
  }

  /** Deletes the contents that an interrupted command staged, unless another command holds the lock. */
  async removeAbandonedStaging(onLine: Work['onLine']): Promise<void> {
    if (this.pending !== undefined || !(await this.#replacement.hasUnfinishedWork())) return
    this.#lock ??= await this.#stores.repository.tryLock()
    await this.finalizeOrUndoCommit(onLine)
  }

  async pullImages({ release }: RequestFor<'pullImages'>, { signal }: Work): Promise<void> {
    for (const { image } of Object.values(this.#readRelease(release).settings.services))
      if (image !== undefined) await pullImage(this.#stores.volumes.docker, image, false, signal)
  }

  async stage({ volume, source }: RequestFor<'stage'>, work: Work): Promise<void> {
    await this.#takeLock(work)
    if (source.kind === 'in-place') return this.#replacement.stageInPlace(volume)
    await this.#stage(volume, await this.#createSource(volume, source), work.signal)
    if (source.kind === 'written') this.#moved.set(volume, source)
  }

  async beginRead(request: RequestFor<'beginRead'>, work: Work): Promise<ResponseFor<'beginRead'>> {
    await this.#endStreams()
    // Exporting the live files can take a long time, so it runs without the lock, which would block
    // backups.
    if (request.snapshot || request.asDump || request.isStopped) await this.#takeLock(work)
    const stop = new AbortController()
    const { format, bytes, chunks } = await openArchive(this.#stores, request, stop.signal)
    this.#reading = { pieces: toPieces(chunks), stop }
    return { format, bytes }
  }

  async read(): Promise<ArchiveChunk> {
    if (this.#reading === undefined) throw new Error('the connection was lost during the transfer')
    return (await this.#reading.pieces.next()).value ?? LAST_PIECE
  }

  async beginWrite({ volume, format, importFor }: RequestFor<'beginWrite'>, work: Work): Promise<void> {
    await this.#endStreams()
    await this.#takeLock(work)
    const release = importFor === undefined ? undefined : this.#readRelease(importFor)
    const owner = release && (await this.#resolveImportUser(volume, release))
    const { directory: current } = await this.#stores.volumes.inspect(volume)
    const layout = release && {
      expected: listExpectedPaths(volume, release),
      names: listDirectoryNames(volume, release),
      current,
    }
    const stream = new PassThrough().on('error', () => undefined)
    const stop = new AbortController()
    const staged = this.#stage(
      volume,
      createArchiveSource({ format, chunks: stream }, owner, layout),
      stop.signal,
    )
    staged.catch(() => undefined) // the next call to `write` reports the error
    this.#writing = { stream, stop, staged }
  }

  /**
   * Writes one piece of the archive, and resolves once the piece has been consumed. For the last piece,
   * it resolves once the whole archive is staged.
   */
  async write({ payload }: ArchiveChunk): Promise<void> {
    if (this.#writing === undefined) throw new Error('the connection was lost during the transfer')
    const { stream, staged } = this.#writing
    const data = payload && (await decompressPiece(payload))
    const consumed = new Promise<void>(resolve =>
      data ? stream.write(data, error => error || resolve()) : stream.end(),
    )
    await Promise.race([staged, consumed])
  }

  async verifyStagedVolumes(
    { id, volumes, restored, release: releaseId }: RequestFor<'verify'>,
    work: Work,
  ): Promise<void> {
    if (volumes.length > 0) await this.#takeLock(work)
    for (const volume of volumes) this.#replacement.findDirectoryToReplace(volume)
    const release = this.#readRelease(releaseId)
    for (const serverVolumes of Map.groupBy(
      volumes,
      volume => findDatabaseServer(volume, release)?.name,
    ).values()) {
      const [first = ''] = serverVolumes
      const found = findDatabaseServer(first, release)
      if (found === undefined) continue
      const server = toPrivateServer(this.#stores.application, found.service, found.engine)
      const verify = (signal: AbortSignal) =>
        this.#replacement.verify(
          { ...server, setsPasswords: restored.includes(first) },
          serverVolumes,
          signal,
        )
      const disk = this.#disks.get(first)
      await (disk
        ? new Disk(disk, 'the data').runWithSpaceCheck(work.signal, verify)
        : verify(work.signal))
    }
    this.verified.push(id)
  }

  async commit({ volumes, release: id, stop }: RequestFor<'commit'>, work: Work): Promise<void> {
    const { complete, offers } = readSavedApplication(this.#stores.stateDir, this.#stores.application)
    if (complete[0]?.number !== stop || offers.length > 0)
      throw new Error('another deploy started in the meantime')
    const release = this.#readRelease(id)
    const changes = []
    for (const { volume, ...replaced } of volumes)
      changes.push({ volume, replaced, images: await this.#findDatabaseImages(volume, release) })
    work.signal.throwIfAborted()
    await this.#replacement.commit(changes, {
      stop,
      release: id,
      movedFiles: [...this.#moved.values()],
    })
  }

  /**
   * Finishes the pending replacement of volume contents (the "commit"). It becomes final if a deploy
   * has recorded the new contents, and is undone otherwise.
   * @returns the snapshots that hold the replaced contents
   */
  async finalizeOrUndoCommit(onLine: Work['onLine']) {
    await this.#endStreams()
    this.verified.length = 0
    if (this.#lock === undefined) return []
    try {
      const { pending } = this
      const isFinal = pending !== undefined && this.#isCommitInVolumeTable(pending)
      if (isFinal && pending.movedFiles.length > 0) await this.#onMoved(pending, onLine)
      await removePrivateServers(this.#stores.volumes).catch(() => undefined) // this host may have no Docker
      return await this.#replacement.completeOrUndo(isFinal)
    } finally {
      this.#moved.clear()
      this.#disks.clear()
      this.#lock.release()
      this.#lock = undefined
    }
  }

  /**
   * Cleans up when the connection closes. If a volume's contents were replaced but no deploy has
   * recorded the replacement yet, it is left pending, because the agents may be about to record it.
   * The next command then finalizes or undoes it.
   */
  async close(): Promise<void> {
    await this.#endStreams()
    const { pending } = this.#lock ? this : {}
    if (pending === undefined || this.#isCommitInVolumeTable(pending))
      await this.finalizeOrUndoCommit(() => {})
  }

  async #createSource(
    volume: string,
    source: Exclude<RequestFor<'stage'>['source'], { kind: 'in-place' }>,
  ): Promise<Source> {
    const stores = this.#stores
    switch (source.kind) {
      case 'snapshot':
        return createSnapshotSource(stores, source)
      case 'copy':
        return createVolumeCopySource(stores.volumes)
      case 'written':
        return createWrittenFilesSource(stores.volumes, await readWrittenFiles(stores, source))
      case 'dump':
        return async (staged, signal) =>
          createArchiveSource(
            await openArchive(stores, { volume, asDump: true, isStopped: true }, signal),
          )(staged, signal)
    }
  }

  #stage(volume: string, source: Source, signal: AbortSignal): Promise<void> {
    const watched: Source = staged => {
      this.#disks.set(volume, staged.disk)
      return new Disk(staged.disk, 'the data').runWithSpaceCheck(signal, limited =>
        source(staged, limited),
      )
    }
    return this.#replacement.stage(volume, watched, signal)
  }

  /**
   * Waits for the backup repository's lock, which also prevents two commands from replacing volumes at
   * the same time.
   */
  async #takeLock({ signal, onLine }: Work): Promise<void> {
    const { repository } = this.#stores
    mkdirSync(repository.paths.directory, { recursive: true, mode: 0o700 })
    this.#lock ??= await repository.tryLock()
    if (this.#lock === undefined) onLine('waiting for a backup or a restore on this host to finish')
    this.#lock ??= await repository.waitForLock(signal)
    signal.throwIfAborted()
  }

  async #endStreams(): Promise<void> {
    const reading = this.#reading
    const writing = this.#writing
    this.#reading = this.#writing = undefined
    for (const each of [reading, writing]) each?.stop.abort(new Error('interrupted'))
    writing?.stream.destroy()
    await Promise.allSettled([reading?.pieces.return(undefined), writing?.staged])
  }

  async #findDatabaseImages(volume: string, { databases, settings }: Release): Promise<VolumeImage[]> {
    const images: VolumeImage[] = []
    for (const service of databases) {
      const { image: name = '', mounts } = settings.services[service] ?? {}
      const volumeMounts = filterWritableMounts(mounts).filter(mount => mount.volume === volume)
      const id =
        volumeMounts.length > 0 ? await readImageId(this.#stores.volumes.docker, name) : undefined
      if (id !== undefined)
        images.push({
          service: toShortName(service),
          name,
          id,
          isServer: volumeMounts.some(isDatabaseServerMount),
        })
    }
    return images
  }

  async #resolveImportUser(volume: string, release: Release): Promise<string | undefined> {
    const { image, user } =
      Object.values(release.settings.services).find(({ mounts }) =>
        filterWritableMounts(mounts).some(mount => mount.volume === volume),
      ) ?? {}
    return (
      image &&
      (await resolveImportOwner(this.#stores.volumes, volume, { image, user: user?.toString() }))
    )
  }

  #isCommitInVolumeTable({ stop }: PendingCommit): boolean {
    return readVolumes(this.#stores.stateDir, this.#stores.application).deploy > stop
  }

  #readRelease(id: string): Release {
    return readRelease(this.#stores.stateDir, this.#stores.application, id)
  }
}

/** Returns the paths in a volume at which the release's services look for their data, if they are known. */
function listExpectedPaths(volume: string, release: Release): string[] {
  const server = findDatabaseServer(volume, release)?.service
  if (volume !== DATA_DIR) return server ? listRedisDataFiles(server) : []
  const users = (release.volumes ?? []).flatMap(({ name, users: all }) => (name === volume ? all : []))
  // A service with `data: true` chooses its paths by itself.
  return users.some(({ paths }) => paths.length === 0)
    ? []
    : [...new Set(users.flatMap(({ paths }) => paths))]
}

/** Returns the names by which an operator knows a volume's directory: its own name and those of its mount points. */
function listDirectoryNames(volume: string, { settings }: Release): string[] {
  const mounts = Object.values(settings.services).flatMap(service => service.mounts ?? [])
  const targets = mounts.flatMap(mount => (mount.volume === volume ? mount.target : []))
  return [volume, ...targets].map(path => posix.basename(path))
}
