/**
 * Manages the volumes of one application on this host, and the metadata about them in `records.json`.
 * Used by both the agent and `muster receive`.
 */
import { hash } from 'node:crypto'
import {
  type BigIntStats,
  chmodSync,
  chownSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  realpathSync,
  statSync,
  unlinkSync,
} from 'node:fs'
import { dirname } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import {
  DockerClient,
  ignoreDockerNotFound,
  InspectedVolume,
  listContainers,
} from '../../../base/docker/index.ts'
import {
  findAccount,
  listNonRootWritableEntries,
  hasCode,
  MusterError,
  shell,
  systemClock,
  waitForLock,
  writeFileAtomic,
} from '../../../base/tools/index.ts'
import { toFullName } from '../../../cluster/tags/tags.ts'
import {
  DATA_DIR,
  detectDataMounts,
  filterWritableMounts,
  isBindMount,
  isWithin,
  normalizePath,
  parseBindMounts,
} from '../mounts.ts'
import { DELETED, type Identity, Records, type VolumeRecord } from '../schema.ts'
import { AppDirectory, readMountPoints, revealPath } from './app-directory.ts'
import { BindMounts, type WritableMount } from './bind-mounts.ts'
import { sanitizeImportedFiles, hasFiles, measureMissingSpace } from './confined-files.ts'
import { renameOrDelete } from './rename-or-delete.ts'
import { DirectorySnapshots } from './snapshots.ts'

export interface VolumesOptions {
  readonly application: string
  /** The application's directory inside Muster's state directory. */
  readonly directory: string
  /** The user that the application's processes run as. */
  readonly user: string
  readonly dockerSocket: string
}

export interface VolumeState {
  readonly name: string
  readonly exists: boolean
  /**
   * Undefined if the volume is missing, or isn't a plain local directory (for example, because another
   * Docker volume driver manages it).
   */
  readonly directory: AppDirectory | undefined
  /**
   * True if the volume has a record, but its directory is missing, has been replaced by a different
   * directory, or is empty although it held a database.
   */
  readonly isLost: boolean
  readonly record: VolumeRecord | undefined
}

/** Why a volume's contents can't be replaced by renaming its directory. */
export type ReplaceBlocker = 'bind-mount-has-files' | 'mount-point' | 'other-driver' | 'unsafe-parent'

/** A bind mount whose path an application can change, because it can write to the directory `parent`. */
export interface UnsafeMount {
  readonly path: string
  readonly parent: string
}

export class VolumeLostError extends MusterError {
  readonly code = 'VOLUME_LOST'

  constructor(volume: string) {
    super(
      `the volume ${volume} is lost: its directory is missing, was replaced, or no longer contains its database. ` +
        `If it is on a separate disk, mount that disk. Otherwise run this in the application's directory: ${shell`muster restore --volume ${volume}`}`,
    )
  }
}

const DockerVolumes = z.object({ Volumes: z.array(InspectedVolume).nullish() })
/**
 * The setgid bit makes new files belong to the group of the application's user. Without it, they would
 * belong to the group of the process that wrote them, which is different for each writable layer.
 */
const DATA_DIR_MODE = 0o2700
const LOCK_WAIT_MS = 30_000

export class Volumes {
  readonly application: string
  readonly docker: DockerClient
  readonly dockerSocket: string
  readonly snapshots: DirectorySnapshots
  readonly #options: VolumesOptions
  readonly #root: string

  constructor(options: VolumesOptions) {
    this.application = options.application
    this.dockerSocket = options.dockerSocket
    this.docker = new DockerClient(options.dockerSocket)
    this.#options = options
    this.#root = `${options.directory}/volumes`
    this.snapshots = new DirectorySnapshots(this.#root)
  }

  /**
   * Returns the mount source for a volume, which is either the name of a Docker volume or a path on the
   * host.
   */
  resolveMountSource(name: string): string {
    if (name === DATA_DIR) return buildDataDirPath(this.#options.directory)
    return isBindMount(name) ? name : toFullName(this.application, name)
  }

  /**
   * Changes the owner of the files to the user that the application's processes run as. That user's ID
   * differs from host to host.
   */
  async chownToApplicationUser(directory: AppDirectory): Promise<void> {
    const { uid, gid } = this.#findAccount()
    await sanitizeImportedFiles(directory, { ids: `${uid}:${gid}`, mode: DATA_DIR_MODE.toString(8) })
  }

  /**
   * Returns the current state of a volume, without changing anything.
   * @throws an error from Docker, or an error if the records file is damaged
   */
  async inspect(name: string): Promise<VolumeState> {
    const record = this.readRecords().volumes.find(each => each.name === name)
    const { directory, identity } = await this.#locate(name)
    const isReplaced = record !== undefined && !isSameDirectory(record.identity ?? identity, identity)
    const isEmptied = record?.hadData && directory !== undefined && !(await hasFiles(directory))
    return {
      name,
      exists: identity !== undefined,
      directory,
      isLost: isReplaced || !!isEmptied,
      record,
    }
  }

  /**
   * Lists the names of the application's volumes in Docker, including those that Muster didn't create.
   */
  async listInDocker(signal: AbortSignal): Promise<string[]> {
    const prefix = this.resolveMountSource('')
    const { Volumes: all } = await this.docker.requestJson('GET', '/volumes', DockerVolumes, { signal })
    return (all ?? []).flatMap(({ Name }) => (Name.startsWith(prefix) ? Name.slice(prefix.length) : []))
  }

  /**
   * Creates a volume's directory if it is missing, and adds a record for the volume if it has none. A
   * volume is lost if its recorded directory has disappeared, or was replaced or emptied. Such a volume
   * still counts as lost after this call.
   * @param mounted the paths of the application's other bind mounts
   */
  async create(name: string, mounted: readonly string[] = []): Promise<void> {
    await this.#identify(name)
    const source = this.resolveMountSource(name)
    if (name === DATA_DIR) this.createDataDir()
    else if (isBindMount(source)) this.#readBindMounts().create(source, mounted)
    else await this.docker.execute('POST', '/volumes/create', { body: { Name: source } })
    const { identity } = await this.#locate(name)
    if (identity === undefined || this.readRecords().volumes.some(each => each.name === name)) return
    await this.updateRecords(records =>
      withRecord(records, { name, identity, hadData: false, images: [], sequence: 0 }),
    )
  }

  /**
   * Like `create`, but if the volume is lost, records its current directory as the valid one. Only call
   * this with the operator's consent.
   * @param lastDeploy the number of the last completed deploy
   */
  async acceptLoss(name: string, lastDeploy: number): Promise<void> {
    await this.create(name)
    const { isLost } = await this.inspect(name)
    const { directory, identity } = await this.#locate(name)
    if (!isLost || identity === undefined) return
    // Existing files are probably a copy of the volume, so keep the record of the images that wrote
    // them. Otherwise a new image would run on those files without being tested on a copy first.
    const isEmpty = directory === undefined || !(await hasFiles(directory))
    await this.updateRecord(name, () => ({
      identity,
      hadData: false,
      lostAfterDeploy: lastDeploy,
      credentials: undefined,
      ...(isEmpty && { images: [] }),
    }))
  }

  /**
   * Adds the identity of its directory to each record that lacks one. Never throws, because a volume
   * that can't be inspected now is identified when it is next opened.
   */
  async identifyDirectories(): Promise<void> {
    const records = await Promise.try(() => this.readRecords().volumes).catch(() => [])
    await Promise.allSettled(records.map(({ name }) => this.#identify(name)))
  }

  /** Creates the directory of `DATA_DIR` if it is missing, without recording it as a volume. */
  createDataDir(): void {
    const path = this.resolveMountSource(DATA_DIR)
    if (existsSync(path)) return
    const { uid, gid } = this.#findAccount()
    mkdirSync(path)
    chownSync(path, uid, gid)
    chmodSync(path, DATA_DIR_MODE)
  }

  /**
   * Verifies that a volume is safe to use and returns its state, creating the volume if it is new. Call
   * this before starting anything on the volume, or reading the application's data from it.
   * @throws VolumeLostError, or an error if a commit was interrupted or a symlink was planted
   */
  async open(name: string): Promise<VolumeState> {
    if (this.readRecords().commit?.volumes.some(({ next }) => next.name === name))
      throw new Error(
        `Muster was interrupted while replacing the data in the volume ${name}. Run muster deploy`,
      )
    if (isBindMount(name)) this.#readBindMounts().assertNoPlantedLink(name)
    await this.#identify(name)
    const state = await this.inspect(name)
    if (state.isLost) throw new VolumeLostError(name)
    if (state.record !== undefined) return state
    await this.create(name)
    return await this.inspect(name)
  }

  /**
   * Call this before Docker starts a container, because Docker follows every symlink in a bind mount's path.
   * @param lines the container's `volumes` setting
   * @throws if a bind mount contains a symlink that an application could have planted
   */
  async admitBindMounts(lines: readonly string[]): Promise<void> {
    const mounts = parseBindMounts(lines)
    if (mounts.length === 0) return
    const bindMounts = this.#readBindMounts(lines)
    for (const { volume } of mounts) bindMounts.assertNoPlantedLink(volume)
    const withRecords = detectDataMounts({ volumes: lines }).map(({ volume }) => volume)
    const paths = filterWritableMounts(mounts)
      .map(({ volume }) => volume)
      .filter(path => !withRecords.includes(path))
    if (paths.length === 0) return
    // A full disk must not keep a service from starting. The next start tries again.
    await this.updateRecords(records => ({
      ...records,
      systemPaths: [...new Set([...(records.systemPaths ?? []), ...paths])],
    })).catch(() => undefined)
  }

  /**
   * Lists the bind mounts of a release whose paths an application could change. Also lists the mounts of
   * other applications that would only become unsafe through this release.
   * @param lines the `volumes` settings of the release's containers on this host
   * @param others the same for the running releases of the other applications
   */
  findUnsafeMounts(lines: readonly string[], others: readonly string[]): UnsafeMount[] {
    const listPaths = (all: readonly string[]) => parseBindMounts(all).map(({ volume }) => volume)
    const before = this.#readBindMounts(others)
    const after = this.#readBindMounts([...others, ...lines])
    const safeSoFar = listPaths(others).filter(path => !before.resolve(path).writableParent)
    return [...new Set([...listPaths(lines), ...safeSoFar])].flatMap(path => {
      const parent = after.resolve(path).writableParent
      return parent === undefined ? [] : { path, parent }
    })
  }

  /** Lists the running containers that can write to the volume. */
  async listWriters(name: string) {
    return name === DATA_DIR
      ? []
      : await listWritingContainers(this.docker, this.resolveMountSource(name))
  }

  /**
   * Returns the name of a running container that can write to the volume, or undefined if there is
   * none. Processes aren't checked, because a deploy kills them.
   */
  async findWriter(name: string): Promise<string | undefined> {
    return (await this.listWriters(name))[0]?.Name.slice(1)
  }

  /** Throws if a running container can write to the volume. */
  async assertNoWriter(name: string): Promise<void> {
    const writer = await this.findWriter(name)
    if (writer !== undefined)
      throw new Error(
        `the container ${writer} still uses the volume ${name}. Stop the container, and try again`,
      )
  }

  /**
   * Notes that a volume's contents are a copy of a snapshot, until `markServed` is called. As long as no
   * service has become ready on the copy, the snapshot lacks no write that was confirmed to a client.
   */
  async markUnserved(name: string, snapshotId: string): Promise<void> {
    await writeFileAtomic(this.#unservedPath(name), snapshotId)
  }

  /** Doesn't wait and needs no disk space, so that it can be called before a service gets requests. */
  markServed(name: string): void {
    if (existsSync(this.#unservedPath(name))) unlinkSync(this.#unservedPath(name))
  }

  /** Returns the snapshot's ID from `markUnserved`, unless a service has become ready on the volume since. */
  readUnserved(name: string): string | undefined {
    const path = this.#unservedPath(name)
    return existsSync(path) ? readFileSync(path, 'utf8') : undefined
  }

  /** Changes a volume's record, if it has one. */
  async updateRecord(
    name: string,
    change: (record: VolumeRecord) => Partial<VolumeRecord>,
  ): Promise<void> {
    await this.updateRecords(records => {
      const record = records.volumes.find(each => each.name === name)
      return record ? withRecord(records, { ...record, ...change(record) }) : records
    })
  }

  /**
   * Allocates the sequence number for a volume's next snapshot.
   * @param known the highest sequence number that the caller has seen
   */
  async allocateSequenceNumber(name: string, known = 0): Promise<number> {
    let sequence = known + 1
    await this.updateRecord(name, record => {
      sequence = Math.max(known, record.sequence) + 1
      return { sequence }
    })
    return sequence
  }

  /** Returns why a volume's directory can't be replaced by a rename, or undefined if it can. */
  async findRenameObstacle({
    name,
    exists,
    directory,
  }: VolumeState): Promise<ReplaceBlocker | undefined> {
    if (exists && directory === undefined) return 'other-driver'
    const path = directory ? revealPath(directory) : this.resolveMountSource(name)
    if (isBindMount(name) && directory && (await hasFiles(directory))) return 'bind-mount-has-files'
    if (readMountPoints().includes(path)) return 'mount-point'
    return isBindMount(name) && (await this.hasUnsafeParent(path)) ? 'unsafe-parent' : undefined
  }

  /**
   * Returns true if a container or a user other than root can modify the parent directory of `path`.
   * Staging new contents in such a directory would be unsafe.
   */
  async hasUnsafeParent(path: string): Promise<boolean> {
    if (this.#readBindMounts().resolve(path).writableParent !== undefined) return true
    const parent = dirname(path)
    const mounts = (await listContainers(this.docker, {})).flatMap(({ Mounts }) => Mounts)
    const isMounted = mounts.some(
      ({ RW, Source }) => RW && Source && isWithin(realPath(Source), parent),
    )
    return isMounted || listNonRootWritableEntries(`${parent}/any`).length > 0
  }

  /**
   * Returns how many more bytes must be free to hold a copy of the volume, either in its staging
   * directory or among the snapshots. Returns 0 if the copy fits.
   */
  async measureMissingSpaceForCopy(
    { directory }: VolumeState,
    where: 'staging' | 'snapshots',
  ): Promise<number> {
    if (directory === undefined) return 0
    const path = where === 'staging' ? revealPath(directory) : this.#options.directory
    return await measureMissingSpace(directory, path)
  }

  /**
   * Returns the path that a volume's directory has or would have, to find what is stored next to it.
   * Returns undefined if Docker doesn't have the volume, or if another volume driver manages it.
   */
  async findPath(name: string): Promise<string | undefined> {
    const { path } = await this.#locate(name)
    return path && (isBindMount(name) ? path : realPath(path))
  }

  /**
   * Lists the directories on a volume's disk in which its snapshots can be kept, best first. For a
   * Docker volume, that is Docker's root directory, because `docker volume prune` would delete a
   * directory next to the volume's data.
   * @param path the path of the volume's directory
   */
  listSnapshotPlaces(name: string, path: string): string[] {
    const isInDocker = name !== DATA_DIR && !isBindMount(name)
    const dockerRoot = isInDocker ? [`${dirname(dirname(dirname(path)))}/muster-snapshots`] : []
    return [...dockerRoot, `${path}.muster-snapshots`]
  }

  /** Returns the path of a volume's directory, for display only. */
  describeLocation({ directory }: VolumeState): string | undefined {
    return directory && revealPath(directory)
  }

  /**
   * Returns true if two volumes are both bind mounts, and the path of one equals or contains the path
   * of the other.
   * @param other a volume of another application
   */
  overlaps(name: string, other: string): boolean {
    const own = realPath(name)
    const theirs = realPath(other)
    return [name, other].every(isBindMount) && (isWithin(own, theirs) || isWithin(theirs, own))
  }

  /**
   * Permanently deletes a volume. The volume's record is first marked as deleted, so that a
   * half-deleted volume counts as lost if the deletion is interrupted. The record itself is kept.
   */
  async delete(name: string): Promise<void> {
    if (isBindMount(name)) throw new Error('Muster never deletes a bind mount')
    const { directory } = await this.inspect(name)
    await this.updateRecord(name, () => ({ identity: DELETED }))
    // For `DATA_DIR`, delete the contents but keep the directory, because the application's processes
    // need it even if they store nothing in it.
    if (name === DATA_DIR) await (directory && renameOrDelete({ deleteContents: directory }))
    else
      await renameOrDelete({ deleteDockerVolume: this.resolveMountSource(name), docker: this.docker })
  }

  /**
   * Reads the records of all volumes from `records.json`. A missing file means that there are no
   * records.
   * @throws if the file is damaged
   */
  readRecords(): Records {
    const path = `${this.#root}/records.json`
    try {
      return Records.parse(JSON.parse(readFileSync(path, 'utf8')))
    } catch (cause) {
      if (hasCode(cause, 'ENOENT')) return { volumes: [] }
      const advice =
        'If this file is damaged, check that every volume still has its data, and then delete the file'
      throw new Error(`cannot read ${path}. ${advice}`, { cause })
    }
  }

  /**
   * Applies `change` to the records and saves the result. The file isn't written if nothing changed, so
   * that a database can start even when the disk is full.
   */
  async updateRecords(change: (records: Records) => Records): Promise<void> {
    const before = this.readRecords()
    if (isDeepStrictEqual(change(before), before)) return
    mkdirSync(this.#root, { recursive: true, mode: 0o700 })
    using lock = await waitForLock(`${this.#root}/records.lock`, LOCK_WAIT_MS, systemClock)
    if (lock === undefined)
      throw new Error(`another process is holding the lock ${this.#root}/records.lock`)
    await writeFileAtomic(`${this.#root}/records.json`, JSON.stringify(change(this.readRecords())))
  }

  /**
   * Collects the bind mounts that any application on this host has ever been able to write to. Records
   * outlast a removal, and so do the symlinks that the application may have left behind.
   * @param lines further mounts, which may not have a record yet
   */
  #readBindMounts(lines: readonly string[] = []): BindMounts {
    const applications = dirname(this.#options.directory)
    const names = existsSync(applications) ? readdirSync(applications) : []
    const recorded = names.flatMap((name): WritableMount[] => {
      const other = new Volumes({ ...this.#options, directory: `${applications}/${name}` })
      try {
        const { volumes, systemPaths = [] } = other.readRecords()
        return [
          ...volumes.filter(each => isBindMount(each.name)),
          ...systemPaths.map(name => ({ name })),
        ]
      } catch {
        return [] // One application's damaged file must not stop the others.
      }
    })
    const added = filterWritableMounts(parseBindMounts(lines)).map(({ volume }) => ({ name: volume }))
    return new BindMounts([...recorded, ...added], this.#options.user)
  }

  #unservedPath(name: string): string {
    return `${this.#root}/unserved-${hash('sha256', name)}`
  }

  #findAccount() {
    const account = findAccount(this.#options.user)
    if (account === undefined) throw new Error(`there is no user ${this.#options.user}`)
    return account
  }

  async #identify(name: string): Promise<void> {
    if (!this.readRecords().volumes.some(each => each.name === name && !each.identity)) return
    const { identity } = await this.#locate(name)
    const { isLost } = await this.inspect(name)
    // The disk of a bind mount may not be mounted yet, so wait until its files are there.
    if (isLost && isBindMount(name)) return
    await this.updateRecord(name, record => ({ identity: record.identity ?? identity ?? DELETED }))
  }

  async #locate(
    name: string,
  ): Promise<{ path?: string; directory?: AppDirectory; identity?: Identity }> {
    if (isBindMount(name)) return this.#locateBindMount(name)
    let path = this.resolveMountSource(name)
    if (!isBindMount(path)) {
      const volume = await this.docker
        .requestJson('GET', `/volumes/${path}`, InspectedVolume)
        .catch(ignoreDockerNotFound)
      if (volume === undefined) return {}
      if (volume.Driver !== 'local' || Object.keys(volume.Options ?? {}).length > 0)
        return { identity: { born: volume.CreatedAt, inode: '' } }
      path = volume.Mountpoint
    }
    const stats = statSync(path, { bigint: true, throwIfNoEntry: false })
    if (!stats?.isDirectory()) return { path }
    return { path, directory: new AppDirectory(realpathSync(path)), identity: toIdentity(stats) }
  }

  /** A bind mount with a planted symlink counts as missing. */
  #locateBindMount(name: string) {
    const { path, stats, plantedLink } = this.#readBindMounts().resolve(name)
    if (plantedLink !== undefined) return {}
    if (stats === undefined) return { path }
    // If the mount is a single file, give it a constant identity. An editor may save the file by
    // replacing it, which must not make the volume count as lost.
    if (!stats.isDirectory()) return { identity: { born: 'file', inode: '' } }
    // Remember the inode of a bind mount, because an application may control its parent directory and
    // could replace the path with a symlink.
    const directory = new AppDirectory(path, `${stats.dev}:${stats.ino}`)
    return { path, directory, identity: toIdentity(stats) }
  }
}

/**
 * Returns the path of `DATA_DIR`, for use in the settings of an application's processes. Never open
 * this path directly; use the `AppDirectory` from `Volumes.inspect` instead.
 */
export function buildDataDirPath(applicationDirectory: string): string {
  return `${applicationDirectory}/data`
}

/**
 * Lists the running containers that can write to a volume, including those that Muster didn't start.
 */
export async function listWritingContainers(docker: DockerClient, source: string) {
  const filter = {
    status: ['running', 'paused', 'restarting'],
    ...(!isBindMount(source) && { volume: [source] }),
  }
  const matchesSource = ({ Name, Source }: { Name: string; Source: string }) =>
    isBindMount(source) ? realPath(Source) === realPath(source) : Name === source
  return (await listContainers(docker, filter)).flatMap(container =>
    container.Mounts.filter(mount => mount.RW && matchesSource(mount)).map(mount => ({
      ...container,
      target: mount.Destination,
    })),
  )
}

export function readDirectoryIdentity(path: string): Identity | undefined {
  const stats = statSync(path, { bigint: true, throwIfNoEntry: false })
  return stats && toIdentity(stats)
}

/**
 * Returns true if two identities refer to the same directory. Creation times are compared if both are
 * known, because inode numbers are unreliable: ext4 reuses the inode of a directory that was just
 * deleted, and overlayfs changes inodes with every mount.
 */
export function isSameDirectory(recorded: Identity | undefined, found: Identity | undefined): boolean {
  if (recorded === undefined || found === undefined) return false
  const hasTimes = recorded.born !== '0' && found.born !== '0'
  return hasTimes ? recorded.born === found.born : recorded.inode === found.inode
}

/**
 * Returns a copy of `records` in which `record` replaces the record with the same name, or is appended
 * if there is none.
 */
export function withRecord(records: Records, record: VolumeRecord): Records {
  const isKnown = records.volumes.some(({ name }) => name === record.name)
  const volumes = records.volumes.map(each => (each.name === record.name ? record : each))
  return { ...records, volumes: isKnown ? volumes : [...volumes, record] }
}

function toIdentity({ birthtimeNs, ino }: BigIntStats): Identity {
  return { born: String(birthtimeNs), inode: String(ino) }
}

function realPath(path: string): string {
  return existsSync(path) ? realpathSync(path) : normalizePath(path)
}
