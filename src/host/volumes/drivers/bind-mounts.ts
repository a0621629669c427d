/**
 * Resolves the paths of bind mounts, without following a symlink that an application could have planted
 * (docs/decisions/0073).
 */
import {
  type BigIntStats,
  chmodSync,
  closeSync,
  constants,
  fstatSync,
  mkdirSync,
  openSync,
  readFileSync,
  readlinkSync,
} from 'node:fs'
import { join } from 'node:path'
import { type Account, canModifyEntry, findAccount, hasCode } from '../../../base/tools/index.ts'
import type { Identity } from '../schema.ts'

/** A bind mount to which a container can write, or once could. */
export interface WritableMount {
  readonly name: string
  /** Recognizes the directory even if the operator has renamed it. */
  readonly identity?: Identity | undefined
}

export interface ResolvedPath {
  /** The path without symlinks. If `plantedLink` is set, the path is incomplete. */
  readonly path: string
  /** Undefined if the path doesn't exist, or if `plantedLink` is set. */
  readonly stats: BigIntStats | undefined
  /** The first directory on the way in which an application can replace the next component. */
  readonly writableParent: string | undefined
  /** The symlink in or below `writableParent` at which resolving stopped. */
  readonly plantedLink: string | undefined
  /** The number of symlinks that were followed. */
  readonly links: number
}

/** Opens any kind of file, even a symlink, without reading it. Node has no constant for it. */
const O_PATH = 0o10000000
/** The maximum number of symlinks in one path, as in the kernel. */
const LINKS_MAX = 40
const STICKY = 0o1000
const DOCKER_VOLUME = /\/volumes\/[^/]+\/_data$/
/** Matches the users that run and build applications, in `/etc/passwd`. */
const APPLICATION_USERS = /^(muster|mbuild)-[^:]+/gm

/** Knows which directories the applications on this host can write to. Create a new one for each task. */
export class BindMounts {
  readonly #writablePaths = new Set<string>()
  readonly #identities: readonly Identity[]
  readonly #user: string
  #accounts: Account[] | undefined

  /** @param user the user of the application's own processes */
  constructor(writable: readonly WritableMount[], user: string) {
    this.#user = user
    this.#identities = writable.flatMap(({ identity }) => identity ?? [])
    // Add the paths with the fewest symlinks first. Otherwise, a link that is planted in place of a nested
    // mount would be followed, and its target would count as writable.
    const byLinks = writable
      .map(({ name }) => ({ name, links: this.resolve(name).links }))
      .sort((a, b) => a.links - b.links)
    for (const { name } of byLinks) {
      const { path, plantedLink } = this.resolve(name)
      if (plantedLink === undefined) this.#writablePaths.add(path)
    }
  }

  /** Resolves a path without changing anything. */
  resolve(path: string): ResolvedPath {
    return this.#walk(path)
  }

  /** @throws if the path contains a symlink that an application could have planted */
  assertNoPlantedLink(path: string): void {
    throwIfPlanted(path, this.#walk(path))
  }

  /**
   * Creates the missing directories of a bind mount, and hides them from the host's other users.
   *
   * The mode of a mounted directory also applies inside the container, where any user may have to enter it.
   * The files are therefore hidden by a private parent, which only Docker has to pass. If Muster creates no
   * such parent, it can only keep other users from listing the directory.
   * @param mounted the application's other bind mounts
   * @throws as `assertNoPlantedLink` does
   */
  create(path: string, mounted: readonly string[]): void {
    const mountedPaths = [path, ...mounted].map(each => this.resolve(each).path)
    let isHidden = false
    const chooseMode = (directory: string) => {
      if (isHidden) return 0o755
      isHidden = !mountedPaths.includes(directory)
      return isHidden ? 0o700 : 0o711
    }
    throwIfPlanted(path, this.#walk(path, chooseMode))
  }

  /** @param chooseMode if given, missing directories are created with the mode that it returns */
  #walk(source: string, chooseMode?: (directory: string) => number): ResolvedPath {
    using opened = new DisposableStack()
    const root = openEntry('/', opened)
    const names = source.split('/')
    let current = root
    let path = '/'
    let writableParent: string | undefined
    let links = 0
    for (let name = names.shift(); name !== undefined; name = names.shift()) {
      if (name === '' || name === '.') continue
      const nextPath = join(path, name)
      let next = current && openEntry(nextPath, opened)
      if (name !== '..' && this.#canReplace(path, current?.stats, next?.stats)) writableParent ??= path
      // An application can swap a directory at any moment, so continue from the one that is already open.
      const address = current && (writableParent ? `${current.address}/${name}` : nextPath)
      if (address && writableParent) next = openEntry(address, opened)
      if (address && next === undefined && chooseMode)
        next = createDirectory(address, chooseMode(nextPath), opened)
      if (!next?.stats.isSymbolicLink()) {
        current = next
        path = nextPath
      } else if (writableParent !== undefined)
        return { path, stats: undefined, writableParent, plantedLink: nextPath, links }
      else if (++links > LINKS_MAX) current = undefined
      else {
        const target = readlinkSync(nextPath)
        names.unshift(...target.split('/'))
        if (target.startsWith('/')) {
          current = root
          path = '/'
        }
      }
    }
    return { path, stats: current?.stats, writableParent, plantedLink: undefined, links }
  }

  /** Returns true if an application can create or replace an entry of a directory. Both may be missing. */
  #canReplace(
    path: string,
    directory: BigIntStats | undefined,
    entry: BigIntStats | undefined,
  ): boolean {
    if (this.#writablePaths.has(path) || DOCKER_VOLUME.test(path)) return true
    if (directory === undefined || !directory.isDirectory()) return false
    const born = String(directory.birthtimeNs)
    const inode = String(directory.ino)
    if (born !== '0' && this.#identities.some(each => each.born === born && each.inode === inode))
      return true
    const mode = Number(directory.mode)
    // In a sticky directory such as /tmp, only the owners can replace an entry that exists.
    if (mode & STICKY && entry !== undefined)
      return [directory, entry].some(stats => this.#canUserModify(path, stats, 0))
    return this.#canUserModify(path, directory, mode)
  }

  #canUserModify(path: string, { uid, gid }: BigIntStats, mode: number): boolean {
    if (mode & 0o002) return true
    const sharedWith = mode & 0o020 ? 'group' : 'nobody'
    if (uid === 0n && sharedWith === 'nobody') return false
    const entry = { path, uid: Number(uid), gid: Number(gid), sharedWith } as const
    this.#accounts ??= [
      this.#user,
      ...(readFileSync('/etc/passwd', 'utf8').match(APPLICATION_USERS) ?? []),
    ].flatMap(name => (name && findAccount(name)) || [])
    return this.#accounts.some(account => canModifyEntry(account, entry))
  }
}

function throwIfPlanted(source: string, { plantedLink, writableParent }: ResolvedPath): void {
  if (plantedLink !== undefined)
    throw new Error(
      `the bind mount ${source} leads through the symlink ${plantedLink}, which an application could have planted, because it can write to ${writableParent}. Muster did not follow the link. If you created it, write its target in "volumes" instead. Otherwise, treat that application as compromised`,
    )
}

/** Opens a path without following its last component. Returns undefined if the path doesn't exist. */
function openEntry(path: string, opened: DisposableStack) {
  try {
    const fd = opened.adopt(openSync(path, O_PATH | constants.O_NOFOLLOW), closeSync)
    return { address: `/proc/self/fd/${fd}`, stats: fstatSync(fd, { bigint: true }) }
  } catch (failure) {
    if (['ENOENT', 'ENOTDIR', 'ELOOP'].some(code => hasCode(failure, code))) return undefined
    throw failure
  }
}

function createDirectory(path: string, mode: number, opened: DisposableStack) {
  try {
    mkdirSync(path, mode)
  } catch (failure) {
    if (!hasCode(failure, 'EEXIST')) throw failure
    return openEntry(path, opened)
  }
  const entry = openEntry(path, opened)
  // Root's umask may have removed the permissions that the container's user needs.
  if (entry?.stats.isDirectory()) chmodSync(entry.address, mode)
  return entry
}
