/**
 * Replaces a volume's contents in three steps: stage, verify and commit. This is the only way in which
 * they are replaced. The work is done in a staging directory next to the volume, which only root can
 * enter:
 *
 * - `files/` holds the new contents until the commit moves them into place.
 * - `dump.sql` is a dump from which a database server will create `files/`.
 * - `replaced/` holds the old contents after the commit, until they become a snapshot.
 *
 * A commit is provisional until `completeOrUndo` finalizes or undoes it, because it may be one of several
 * commits on different hosts.
 */
import { chmodSync, existsSync, mkdirSync, statSync } from 'node:fs'
import { assert, run } from '../../../base/tools/index.ts'
import { DATA_DIR, isBindMount } from '../mounts.ts'
import type { DirectorySnapshot, PendingCommit, Reason, VolumeImage, VolumeRecord } from '../schema.ts'
import { AppDirectory, revealPath } from './app-directory.ts'
import { hasFiles, sanitizeImportedFiles } from './confined-files.ts'
import { type PrivateServer, type ServerFiles, verifyDatabaseFiles } from './private-server.ts'
import { renameOrDelete } from './rename-or-delete.ts'
import { writeSnapshotMetadata, makeDirectory } from './snapshots.ts'
import {
  isSameDirectory,
  readDirectoryIdentity,
  type Volumes,
  withRecord,
} from './application-volumes.ts'

/** Where a `Source` writes a volume's new contents. The source fills either `files` or `dump`. */
export interface StagingPaths {
  readonly volume: string
  readonly files: AppDirectory
  /** The path at which to create a SQL dump. The file doesn't exist yet. */
  readonly dump: string
  /** A path on the same disk, which can be used to monitor the free space. */
  readonly disk: string
}

/**
 * Writes the new contents for a volume to its staging directory, without touching the volume itself.
 */
export type Source = (staged: StagingPaths, signal: AbortSignal) => Promise<void>

/** The change that a commit makes to one volume. */
export interface VolumeChange {
  readonly volume: string
  /** The pulled images that will run on the new contents. */
  readonly images: readonly VolumeImage[]
  /** The reason and generation to record in the snapshot of the old contents. */
  readonly replaced: { readonly reason: Reason; readonly generation: number }
}

const STAGING_SUFFIX = '.muster-staging'

/**
 * Stages, verifies and commits new contents for an application's volumes. The caller must ensure that
 * only one `Replacement` works on an application at a time.
 */
export class Replacement {
  readonly #volumes: Volumes
  /**
   * Maps each staged volume to the path of the directory that the commit will replace. The path is
   * undefined for a volume that keeps its current contents (see `stageInPlace`).
   */
  readonly #staged = new Map<string, string | undefined>()

  constructor(volumes: Volumes) {
    this.#volumes = volumes
  }

  /**
   * Creates a staging directory for a volume, and lets `source` fill it with the new contents.
   * @throws if the volume can't be replaced, or if `source` throws. In both cases, the volume is not
   *   staged.
   */
  async stage(volume: string, source: Source, signal: AbortSignal): Promise<void> {
    assert(this.#volumes.readRecords().commit === undefined, 'the last commit is settled first')
    this.#staged.delete(volume)
    await this.#volumes.create(volume)
    const path = await this.#resolveReplaceablePath(volume)
    await this.#removeStagingDirectory(volume, path)
    mkdirSync(path + STAGING_SUFFIX, 0o700)
    makeDirectory(`${path}${STAGING_SUFFIX}/files`)
    try {
      const staged = this.#buildStagingPaths(volume, path)
      await source(staged, signal)
      if (volume === DATA_DIR) await this.#volumes.chownToApplicationUser(staged.files)
    } catch (failure) {
      await this.#removeStagingDirectory(volume, path)
      throw failure
    }
    this.#staged.set(volume, path)
  }

  /**
   * Makes `verify` and `commit` use the volume's current contents. This is for a new image that can't
   * be tested on a copy of the data.
   */
  stageInPlace(volume: string): void {
    this.#staged.set(volume, undefined)
  }

  /**
   * Starts a database server on the staged contents, without a network, and loads a staged dump.
   * @param volumes the server's volumes
   * @throws if the server doesn't accept the data
   */
  async verify(server: PrivateServer, volumes: readonly string[], signal: AbortSignal): Promise<void> {
    const files: ServerFiles[] = []
    for (const volume of volumes) {
      const path = this.findDirectoryToReplace(volume)
      if (path === undefined) {
        const { directory } = await this.#volumes.open(volume)
        await this.#volumes.assertNoWriter(volume)
        files.push({ volume, directory, isLive: true })
        continue
      }
      const { files: directory, dump } = this.#buildStagingPaths(volume, path)
      if (existsSync(dump)) await prepareForDatabaseInit(directory, server.user, path)
      files.push({ volume, directory, isLive: false, ...(existsSync(dump) && { dump }) })
    }
    await verifyDatabaseFiles(this.#volumes, server, files, signal)
    // A dump can run programs in the server's container, which can create any file.
    for (const { directory, dump } of files)
      if (directory && dump) await sanitizeImportedFiles(directory)
  }

  /**
   * Moves the staged contents into place. No service can start on these volumes until `completeOrUndo`
   * is called. A volume that was passed to `stageInPlace` keeps its directory, and only has its new
   * images recorded.
   * @throws if a container is still writing to a volume, or if a rename fails. `completeOrUndo` then
   *   undoes the partial commit.
   */
  async commit(
    changes: readonly VolumeChange[],
    deploy: Omit<PendingCommit, 'volumes'>,
  ): Promise<void> {
    const volumes: PendingCommit['volumes'] = []
    for (const change of changes) volumes.push(await this.#prepareCommit(change))
    await this.#volumes.updateRecords(records => ({ ...records, commit: { ...deploy, volumes } }))
    for (const { path } of volumes) if (path !== undefined) await swapIn(path)
  }

  /**
   * Completes or undoes the pending commit, if there is one, and deletes all staging directories. It is
   * safe to call again after a crash.
   * @param isFinal true to complete the commit for all of its volumes, false to undo it for all of them
   * @returns the snapshots that hold the replaced contents
   */
  async completeOrUndo(isFinal: boolean): Promise<DirectorySnapshot[]> {
    const { commit } = this.#volumes.readRecords()
    for (const { path, next } of commit?.volumes ?? [])
      if (path !== undefined) await (isFinal ? swapIn(path) : swapBack(path, next))
    const committed = isFinal ? (commit?.volumes ?? []).map(({ next }) => next) : []
    await this.#volumes.updateRecords(({ volumes, systemPaths }) =>
      committed.reduce(withRecord, { volumes, ...(systemPaths && { systemPaths }) }),
    )
    this.#staged.clear()
    const replaced: DirectorySnapshot[] = []
    for (const [volume, path] of await this.#findVolumesWithStaging())
      replaced.push(...[(await this.#removeStagingDirectory(volume, path)) ?? []].flat())
    for (const { name } of committed) this.#volumes.markServed(name)
    for (const { id, volume, reason } of replaced)
      if (reason === 'image-change') await this.#volumes.markUnserved(volume, id)
    if (replaced.length > 0) await this.#volumes.snapshots.deleteExpired(Date.now())
    return replaced
  }

  /**
   * Returns true if there is a pending commit or a staging directory for `completeOrUndo` to clean up.
   */
  async hasUnfinishedWork(): Promise<boolean> {
    return (
      this.#volumes.readRecords().commit !== undefined ||
      (await this.#findVolumesWithStaging()).size > 0
    )
  }

  /**
   * Returns the path of the directory that the commit will replace, or undefined if the volume keeps
   * its current contents (see `stageInPlace`).
   * @throws if this process didn't stage the volume. A process that takes over from a killed one could
   *   otherwise mistake the old contents for the new ones.
   */
  findDirectoryToReplace(volume: string): string | undefined {
    if (!this.#staged.has(volume))
      throw new Error(
        `the new contents of ${volume} are gone, because the connection was lost before they were committed`,
      )
    return this.#staged.get(volume)
  }

  async #prepareCommit({
    volume,
    images,
    replaced,
  }: VolumeChange): Promise<PendingCommit['volumes'][number]> {
    await this.#volumes.assertNoWriter(volume)
    const sequence = await this.#volumes.allocateSequenceNumber(volume)
    const { record } = await this.#volumes.inspect(volume)
    assert(record !== undefined, 'a volume is recorded before it is committed')
    const path = this.findDirectoryToReplace(volume)
    if (path === undefined) return { next: { ...record, images: [...images] } }
    if ((await this.#resolveReplaceablePath(volume)) !== path)
      throw new Error(
        `the directory of the volume ${volume} changed while its new contents were being prepared`,
      )
    const { files, dump } = this.#buildStagingPaths(volume, path)
    if (existsSync(dump) && !(await hasFiles(files)))
      throw new Error(
        `the data for ${volume} is a SQL dump, but no PostgreSQL, MySQL or MariaDB server uses that volume`,
      )
    mkdirSync(`${path}${STAGING_SUFFIX}/replaced`, 0o700)
    const image = record.images.find(({ isServer }) => isServer)?.name
    await writeSnapshotMetadata(`${path}${STAGING_SUFFIX}/replaced`, {
      ...replaced,
      volume,
      sequence,
      image,
    })
    await run(['sync', '-f', path + STAGING_SUFFIX])
    const identity = readDirectoryIdentity(revealPath(files))
    assert(identity !== undefined, 'staged files exist')
    const hadData = images.some(({ isServer }) => isServer) && (await hasFiles(files))
    return { path, next: { name: volume, identity, hadData, images: [...images], sequence } }
  }

  async #resolveReplaceablePath(volume: string): Promise<string> {
    const state = await this.#volumes.inspect(volume)
    const obstacle = await this.#volumes.findRenameObstacle(state)
    if (obstacle !== undefined || state.directory === undefined)
      throw new Error(`Muster cannot replace the volume ${volume} (${obstacle ?? 'missing'})`)
    return revealPath(state.directory)
  }

  /**
   * Finds the volumes that have a staging directory, and maps each volume's name to the path of its
   * live directory.
   */
  async #findVolumesWithStaging(): Promise<Map<string, string>> {
    const found = new Map<string, string>()
    for (const { name } of this.#volumes.readRecords().volumes) {
      // If Docker is down, skip the volume and leave the cleanup to a later command.
      const state = await this.#volumes.inspect(name).catch(() => undefined)
      const path = state?.directory && revealPath(state.directory)
      if (path === undefined || !existsSync(path + STAGING_SUFFIX)) continue
      // Muster never stages in a parent directory that other users can modify, so a staging directory
      // there was created by someone else and must be ignored.
      if (!isBindMount(name) || !(await this.#volumes.hasUnsafeParent(path))) found.set(name, path)
    }
    return found
  }

  /**
   * Deletes a volume's staging directory. If it holds replaced contents, they are first turned into a
   * snapshot, so that they aren't lost.
   */
  async #removeStagingDirectory(volume: string, path: string): Promise<DirectorySnapshot | undefined> {
    if (!existsSync(path + STAGING_SUFFIX)) return undefined
    // A migration adopts this directory, but it can't find a Docker volume while Docker is down.
    const unadopted = `${path}${STAGING_SUFFIX}/old`
    if (existsSync(unadopted))
      throw new Error(
        `${unadopted} contains the data that the volume ${volume} had before an interrupted restore. Move the directory elsewhere, and try again`,
      )
    // If the old contents are on another disk than Muster's snapshots, they stay on that disk.
    const snapshot = await this.#volumes.snapshots.addByMoving(
      `${path}${STAGING_SUFFIX}/replaced`,
      this.#volumes.listSnapshotPlaces(volume, path),
    )
    await renameOrDelete({ delete: new AppDirectory(path + STAGING_SUFFIX) })
    return snapshot
  }

  #buildStagingPaths(volume: string, path: string): StagingPaths {
    const files = new AppDirectory(`${path}${STAGING_SUFFIX}/files`)
    return { volume, files, dump: `${path}${STAGING_SUFFIX}/dump.sql`, disk: path + STAGING_SUFFIX }
  }
}

/**
 * Moves the live directory to `replaced/`, and the staged files into its place. A rename that was
 * already done is skipped, so this can be repeated after a crash.
 */
async function swapIn(path: string): Promise<void> {
  const { live, staged, replaced } = buildSwapDirectories(path)
  if (!existsSync(revealPath(staged))) return
  if (!existsSync(revealPath(replaced))) await renameOrDelete({ rename: live, to: replaced })
  await renameOrDelete({ rename: staged, to: live })
}

/** Reverses `swapIn`, undoing whichever of its two renames were done. */
async function swapBack(path: string, next: VolumeRecord): Promise<void> {
  const { live, staged, replaced } = buildSwapDirectories(path)
  if (!existsSync(revealPath(replaced))) return
  if (isSameDirectory(next.identity, readDirectoryIdentity(path)))
    await renameOrDelete({ rename: live, to: staged })
  await renameOrDelete({ rename: replaced, to: live })
}

function buildSwapDirectories(path: string) {
  return {
    live: new AppDirectory(path),
    staged: new AppDirectory(`${path}${STAGING_SUFFIX}/files`),
    replaced: new AppDirectory(`${path}${STAGING_SUFFIX}/replaced/files`),
  }
}

/**
 * Makes an empty directory writable for any user, so that a database image can initialize it regardless
 * of the user that it runs as. The images restrict the permissions again themselves.
 */
export async function prepareForDatabaseInit(
  directory: AppDirectory,
  user: string | undefined,
  livePath: string,
) {
  const { uid, gid } = statSync(livePath)
  chmodSync(revealPath(directory), 0o1777)
  const owner = /^\d+(:\d+)?$/.test(user ?? '') ? String(user) : `${uid}:${gid}`
  await run(['chown', owner, revealPath(directory)])
}
