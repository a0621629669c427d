/** Looks up the users of this host, and checks which files they can change. */
import { execFileSync } from 'node:child_process'
import { existsSync, lstatSync, readlinkSync, type Stats } from 'node:fs'
import { dirname, isAbsolute, join } from 'node:path'
import { hasCode } from '../errors.ts'

export interface Account {
  readonly name: string
  readonly uid: number
  readonly gid: number
  /** The IDs of all the groups that the user belongs to. */
  readonly groups: readonly number[]
  readonly home: string
}

/**
 * One component of a path: a file, directory or symlink. A user who can modify a component controls
 * what the path resolves to.
 */
export interface PathEntry {
  readonly path: string
  readonly uid: number
  readonly gid: number
  /** Who can modify the entry, apart from its owner. */
  readonly sharedWith: 'nobody' | 'group' | 'all'
  /**
   * True if this entry is a sticky directory, such as /tmp, and the next component of the path doesn't
   * exist in it yet. Other users can then create that component, but they couldn't replace it once it
   * exists.
   */
  readonly canOnlyCreate?: boolean
}

const SYSTEM_DIRECTORIES = ['/usr/bin', '/bin', '/usr/sbin', '/sbin', '/run/current-system/sw/bin']
const LOOKUP_TIMEOUT_MS = 10_000
/** The maximum number of symbolic links in one path, as in the kernel. */
const LINKS_MAX = 40
const STICKY = 0o1000

/**
 * Returns the absolute path of a system program. It doesn't search PATH, because PATH can include
 * directories that an application controls.
 */
export function findSystemProgram(name: string): string {
  const paths = SYSTEM_DIRECTORIES.map(directory => `${directory}/${name}`)
  return paths.find(path => existsSync(path)) ?? `/usr/bin/${name}`
}

/**
 * Looks up a user by name or uid.
 * @returns undefined if there is no such user
 * @throws if the host lacks the resources to start the lookup (EAGAIN or ENOMEM)
 */
export function findAccount(user: string): Account | undefined {
  const runProgram = (program: string, ...args: string[]) =>
    execFileSync(findSystemProgram(program), args, {
      encoding: 'utf8',
      timeout: LOOKUP_TIMEOUT_MS,
      stdio: 'pipe',
    })
  try {
    const [name = '', , uid, gid, , home = '/'] = runProgram('getent', 'passwd', '--', user).split(':')
    const groups = runProgram('id', '-G', '--', name).trim().split(' ').map(Number)
    return { name, uid: Number(uid), gid: Number(gid), groups, home }
  } catch (failure) {
    if (hasCode(failure, 'EAGAIN') || hasCode(failure, 'ENOMEM')) throw failure
    return undefined
  }
}

/**
 * Returns a `setpriv` command prefix that runs a command as the given user. `setpriv` itself runs as
 * root, so it must not receive an application's environment variables.
 */
export function buildRunAsPrefix(
  { uid, gid, groups }: Pick<Account, 'uid' | 'gid' | 'groups'>,
  { noNewPrivileges = true } = {},
): [string, ...string[]] {
  const ids = [`--reuid=${uid}`, `--regid=${gid}`, `--groups=${groups.join(',')}`]
  return [findSystemProgram('setpriv'), ...ids, ...(noNewPrivileges ? ['--no-new-privs'] : []), '--']
}

/**
 * Returns the components of a path that a user other than root can modify, following symlinks. If the
 * path doesn't exist, the result shows who can create it.
 */
export function listNonRootWritableEntries(path: string): PathEntry[] {
  const entries: PathEntry[] = []
  const names = (isAbsolute(path) ? path : `${process.cwd()}/${path}`).split('/')
  let current = '/'
  let links = 0
  for (let name = names.shift(); name !== undefined && links < LINKS_MAX; name = names.shift()) {
    if (name === '..') current = dirname(current)
    if (['', '.', '..'].includes(name)) continue
    const next = join(current, name)
    const stats = tryLstat(next)
    if (stats === undefined)
      return [...entries, ...readParentOfMissingPath(current)].filter(isNonRootWritable)
    entries.push(...readPathEntry(current, { isPassed: true }))
    if (stats.isSymbolicLink()) {
      links++
      entries.push(...readPathEntry(next))
      const target = readlinkSync(next)
      names.unshift(...target.split('/'))
      if (isAbsolute(target)) current = '/'
    } else current = next
  }
  entries.push(...readPathEntry(current))
  return entries.filter(isNonRootWritable)
}

/** Returns true if the user owns the file or directory, or has permission to write to it. */
export function canModifyEntry(account: Account, { uid, gid, sharedWith }: PathEntry): boolean {
  if (uid === account.uid || sharedWith === 'all') return true
  return sharedWith === 'group' && account.groups.includes(gid)
}

function isNonRootWritable({ uid, sharedWith }: PathEntry): boolean {
  return uid !== 0 || sharedWith !== 'nobody'
}

function readParentOfMissingPath(directory: string): PathEntry[] {
  const canOnlyCreate = !readPathEntry(directory, { isPassed: true }).some(isNonRootWritable)
  return readPathEntry(directory).map(entry => ({ ...entry, canOnlyCreate }))
}

/**
 * Reads the owner and the write permissions of a path. Returns a list with one entry, or an empty list
 * if the path doesn't exist.
 * @param options.isPassed true if the path is a directory that is only traversed on the way to an
 *   existing entry
 */
function readPathEntry(path: string, { isPassed = false } = {}): PathEntry[] {
  const stats = tryLstat(path)
  if (stats === undefined) return []
  const { uid, gid } = stats
  // In a sticky directory such as /tmp, only the owner of an entry can replace it.
  const isSticky = isPassed && (stats.mode & STICKY) !== 0
  const mode = isSticky || stats.isSymbolicLink() || stats.isCharacterDevice() ? 0 : stats.mode
  return [{ path, uid, gid, sharedWith: mode & 0o002 ? 'all' : mode & 0o020 ? 'group' : 'nobody' }]
}

function tryLstat(path: string): Stats | undefined {
  try {
    return lstatSync(path)
  } catch {
    return undefined
  }
}
