/**
 * The one way in which a volume's contents change: stage, verify, commit. The work happens in a directory next to the
 * volume that only root can enter:
 *
 *     files/       the new contents, until the commit renames them
 *     dump.sql     a dump from which a database server will create `files/`
 *     replaced/    the old contents after the commit, as a future snapshot
 *
 * A commit is provisional until `settle` makes it final or undoes it, because it may be one of several on different hosts.
 */
import { chmodSync, existsSync, mkdirSync, statSync } from 'node:fs'
import { dirname } from 'node:path'
import { assert, run } from '../../../base/tools/index.ts'
import { DATA_DIR, isBindMount } from '../mounts.ts'
import type { DirectorySnapshot, PendingCommit, Reason, VolumeImage, VolumeRecord } from '../schema.ts'
import { AppDirectory, revealPath } from './app-directory.ts'
import { hasFiles } from './files.ts'
import { type PrivateServer, type ServerFiles, verifyServer } from './private-server.ts'
import { renameOrDelete } from './rename-or-delete.ts'
import { describeSnapshot, makeDirectory } from './snapshots.ts'
import { isSameDirectory, readIdentity, type Volumes, withRecord } from './volumes.ts'

/** Where a source puts the new contents. It fills either `files` or `dump`. */
export interface Staged {
  readonly volume: string
  readonly files: AppDirectory
  /** The path of a file that doesn't exist yet. */
  readonly dump: string
  /** A path on the same disk, for watching its free space. */
  readonly disk: string
}

/** Builds new contents for a volume. Whatever it does, the volume stays untouched. */
export type Source = (staged: Staged, signal: AbortSignal) => Promise<void>

/** One volume of a commit. */
export interface Change {
  readonly volume: string
  /** The pulled images that will run on the new contents. */
  readonly images: readonly VolumeImage[]
  /** How the old contents are listed among the snapshots. */
  readonly replaced: { readonly reason: Reason; readonly generation: number }
}

const SUFFIX = '.muster-staging'

/** The caller must make sure that only one `Replacement` works on an application at a time. */
export class Replacement {
  readonly #volumes: Volumes
  /** Maps each staged volume to the path of its present directory, or to undefined if it keeps its contents. */
  readonly #staged = new Map<string, string | undefined>()

  constructor(volumes: Volumes) {
    this.#volumes = volumes
  }

  /** @throws if the volume can't be replaced, or the errors of the source. The volume is then not staged */
  async stage(volume: string, source: Source, signal: AbortSignal): Promise<void> {
    assert(this.#volumes.readRecords().commit === undefined, 'the last commit is settled first')
    this.#staged.delete(volume)
    await this.#volumes.create(volume)
    const path = await this.#findReplaceable(volume)
    await this.#clear(volume, path)
    mkdirSync(path + SUFFIX, 0o700)
    makeDirectory(`${path}${SUFFIX}/files`)
    try {
      const staged = this.#stagedAt(volume, path)
      await source(staged, signal)
      if (volume === DATA_DIR) await this.#volumes.giveToProcesses(staged.files)
    } catch (failure) {
      await this.#clear(volume, path)
      throw failure
    }
    this.#staged.set(volume, path)
  }

  /** Lets `verify` and `commit` use a volume's present contents, for a new image that can't get a copy. */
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
      const path = this.findStaged(volume)
      if (path === undefined) {
        const { directory } = await this.#volumes.open(volume)
        await this.#volumes.assertNoWriter(volume)
        files.push({ volume, directory, isLive: true })
        continue
      }
      const { files: directory, dump } = this.#stagedAt(volume, path)
      if (existsSync(dump)) await prepareForInit(directory, server.user, path)
      files.push({ volume, directory, isLive: false, ...(existsSync(dump) && { dump }) })
    }
    await verifyServer(this.#volumes, server, files, signal)
  }

  /**
   * Swaps the staged contents in. Nothing starts on these volumes until `settle`. A volume that is staged in place
   * keeps its directory, and only gets its new images.
   * @throws if a container still writes to a volume, or if a rename fails. `settle` then undoes what was done
   */
  async commit(changes: readonly Change[], deploy: Omit<PendingCommit, 'volumes'>): Promise<void> {
    const volumes: PendingCommit['volumes'] = []
    for (const change of changes) volumes.push(await this.#prepareCommit(change))
    await this.#volumes.updateRecords(records => ({ ...records, commit: { ...deploy, volumes } }))
    for (const { path } of volumes) if (path !== undefined) await swapIn(path)
  }

  /**
   * Ends the pending commit, if there is one, and deletes everything that is staged. It is safe to repeat after a crash.
   * @param isFinal true completes the commit for all of its volumes, and false undoes it for all of them
   * @returns the snapshots with the replaced contents
   */
  async settle(isFinal: boolean): Promise<DirectorySnapshot[]> {
    const { commit } = this.#volumes.readRecords()
    for (const { path, next } of commit?.volumes ?? [])
      if (path !== undefined) await (isFinal ? swapIn(path) : swapBack(path, next))
    const committed = isFinal ? (commit?.volumes ?? []).map(({ next }) => next) : []
    await this.#volumes.updateRecords(({ volumes }) => committed.reduce(withRecord, { volumes }))
    this.#staged.clear()
    const replaced: DirectorySnapshot[] = []
    for (const [volume, path] of await this.#findStaging())
      replaced.push(...[(await this.#clear(volume, path)) ?? []].flat())
    if (replaced.length > 0) await this.#volumes.snapshots.deleteExpired(Date.now())
    return replaced
  }

  /** True if `settle` has something to do. */
  async isUnsettled(): Promise<boolean> {
    return this.#volumes.readRecords().commit !== undefined || (await this.#findStaging()).size > 0
  }

  /**
   * Returns the path of a staged volume's present directory, or undefined if it is staged in place.
   * @throws if this process didn't stage it, because one that replaces a killed process must not take old contents for new ones
   */
  findStaged(volume: string): string | undefined {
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
  }: Change): Promise<PendingCommit['volumes'][number]> {
    await this.#volumes.assertNoWriter(volume)
    const sequence = await this.#volumes.takeSequenceNumber(volume)
    const { record } = await this.#volumes.inspect(volume)
    assert(record !== undefined, 'a volume is recorded before it is committed')
    const path = this.findStaged(volume)
    if (path === undefined) return { next: { ...record, images: [...images] } }
    if ((await this.#findReplaceable(volume)) !== path)
      throw new Error(
        `the directory of the volume ${volume} changed while its new contents were being prepared`,
      )
    const { files, dump } = this.#stagedAt(volume, path)
    if (existsSync(dump) && !(await hasFiles(files)))
      throw new Error(
        `the data for ${volume} is a SQL dump, but no PostgreSQL, MySQL or MariaDB server uses that volume`,
      )
    mkdirSync(`${path}${SUFFIX}/replaced`, 0o700)
    const image = record.images.find(({ isServer }) => isServer)?.name
    await describeSnapshot(`${path}${SUFFIX}/replaced`, { ...replaced, volume, sequence, image })
    await run(['sync', '-f', path + SUFFIX])
    const identity = readIdentity(revealPath(files))
    assert(identity !== undefined, 'staged files exist')
    const hadData = images.some(({ isServer }) => isServer) && (await hasFiles(files))
    return { path, next: { name: volume, identity, hadData, images: [...images], sequence } }
  }

  async #findReplaceable(volume: string): Promise<string> {
    const state = await this.#volumes.inspect(volume)
    const obstacle = await this.#volumes.findObstacle(state)
    if (obstacle !== undefined || state.directory === undefined)
      throw new Error(`Muster cannot replace the volume ${volume} (${obstacle ?? 'missing'})`)
    return revealPath(state.directory)
  }

  /** Maps each volume that has a staging directory to the path of its own directory. */
  async #findStaging(): Promise<Map<string, string>> {
    const found = new Map<string, string>()
    for (const { name } of this.#volumes.readRecords().volumes) {
      // If Docker is down, a later command cleans up.
      const state = await this.#volumes.inspect(name).catch(() => undefined)
      const path = state?.directory && revealPath(state.directory)
      if (path === undefined || !existsSync(path + SUFFIX)) continue
      // Muster never stages below a parent that others can change, so whoever controls it planted this.
      if (!isBindMount(name) || !(await this.#volumes.hasUnsafeParent(path))) found.set(name, path)
    }
    return found
  }

  /** Deletes a volume's staging directory. Replaced contents in it become a snapshot first, so they are never deleted. */
  async #clear(volume: string, path: string): Promise<DirectorySnapshot | undefined> {
    if (!existsSync(path + SUFFIX)) return undefined
    // `docker volume prune` deletes the parent of a Docker volume's directory, but not Docker's root directory.
    const isInDocker = volume !== DATA_DIR && !isBindMount(volume)
    const dockerRoot = isInDocker ? [`${dirname(dirname(dirname(path)))}/muster-snapshots`] : []
    const elsewhere = [...dockerRoot, `${path}.muster-snapshots`]
    const snapshot = await this.#volumes.snapshots.take(`${path}${SUFFIX}/replaced`, elsewhere)
    await renameOrDelete({ delete: new AppDirectory(path + SUFFIX) })
    return snapshot
  }

  #stagedAt(volume: string, path: string): Staged {
    const files = new AppDirectory(`${path}${SUFFIX}/files`)
    return { volume, files, dump: `${path}${SUFFIX}/dump.sql`, disk: path + SUFFIX }
  }
}

/** Does whichever of the two renames are still missing. */
async function swapIn(path: string): Promise<void> {
  const { live, staged, replaced } = directoriesAt(path)
  if (!existsSync(revealPath(staged))) return
  if (!existsSync(revealPath(replaced))) await renameOrDelete({ rename: live, to: replaced })
  await renameOrDelete({ rename: staged, to: live })
}

/** Undoes whichever of the two renames were done. */
async function swapBack(path: string, next: VolumeRecord): Promise<void> {
  const { live, staged, replaced } = directoriesAt(path)
  if (!existsSync(revealPath(replaced))) return
  if (isSameDirectory(next.identity, readIdentity(path)))
    await renameOrDelete({ rename: live, to: staged })
  await renameOrDelete({ rename: replaced, to: live })
}

function directoriesAt(path: string) {
  return {
    live: new AppDirectory(path),
    staged: new AppDirectory(`${path}${SUFFIX}/files`),
    replaced: new AppDirectory(`${path}${SUFFIX}/replaced/files`),
  }
}

/** Lets an image create a database in an empty directory, whichever user it runs as. The images tighten the mode themselves. */
async function prepareForInit(directory: AppDirectory, user: string | undefined, livePath: string) {
  const { uid, gid } = statSync(livePath)
  chmodSync(revealPath(directory), 0o1777)
  const owner = /^\d+(:\d+)?$/.test(user ?? '') ? String(user) : `${uid}:${gid}`
  await run(['chown', owner, revealPath(directory)])
}
