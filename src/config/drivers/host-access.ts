import { execFileSync } from 'node:child_process'
import {
  accessSync,
  closeSync,
  constants,
  existsSync,
  openSync,
  readdirSync,
  readSync,
  statSync,
} from 'node:fs'
import { isIPv4 } from 'node:net'
import { hostname, networkInterfaces } from 'node:os'
import {
  canModifyEntry,
  findAccount,
  listNonRootWritableEntries,
  hasCode,
  isRoot,
  messageOf,
  formatLocalAddresses,
  type PathEntry,
  makeHostNameUnique,
  readTextFile,
} from '../../base/tools/index.ts'
import { readEnvFile } from '../../host/supervisor/index.ts'

/** The access to this host's files, names and addresses that is needed to load the configuration. */
export interface HostAccess {
  /**
   * Reads a file or a pipe.
   * @throws The system's error, or an error if the content is too large or isn't text.
   */
  readText(path: string, bytesMax?: number): string
  /**
   * Reads a service's `env_file`, which must be a regular file. If anyone other than root could replace
   * the file, it is read with the permissions of `user`.
   */
  readEnvFile(path: string, user: string | undefined): string
  /**
   * Finds one of `users` who can modify or replace `path`.
   * @returns The user and the file or directory that they can write to. Undefined if there is no such
   *   user, or if the agent isn't running as root.
   */
  writerOf(path: string, users: readonly string[]): (PathEntry & { readonly user: string }) | undefined
  /**
   * Returns the names of the regular files in a directory.
   * @throws The system's error if the directory can't be read.
   */
  listFiles(path: string): string[]
  /**
   * Lists the subdirectories of `path`, and reads the first line of each of `files` that exists in
   * them.
   * @throws The system's error if `path` itself can't be read.
   */
  scanSubdirectories(path: string, files: readonly string[]): ScannedDirectory[]
  exists(path: string): boolean
  /** True for a regular file, or a link to one. */
  isFile(path: string): boolean
  hostName(): string
  /** Returns the IP addresses of a network interface, or undefined if there is no such interface. */
  listInterfaceAddresses(networkInterface: string): readonly string[] | undefined
  /** Returns this host's addresses as a single string, for use in an error message. */
  ownAddressesText(): string
  /**
   * Resolves a host name in the same way as other programs on this host. Returns undefined if the name
   * has no address.
   */
  ipOf(hostName: string): string | undefined
  workingDirectory(): string
}

export interface ScannedDirectory {
  readonly name: string
  /** The requested files that exist in this directory, keyed by file name. */
  readonly files: Readonly<Record<string, FileStart>>
  /** The system errors that occurred while reading the directory and its files. */
  readonly errors: readonly string[]
}

/** The properties of a file that determine how it is executed. */
export interface FileStart {
  readonly firstLine: string
  readonly isExecutable: boolean
}

const LOOKUP_MS = 10_000

function scanSubdirectories(path: string, files: readonly string[]): ScannedDirectory[] {
  return readdirSync(path).flatMap(name => {
    const errors: string[] = []
    const attempt = <T>(read: () => T): T | undefined => {
      try {
        return read()
      } catch (error) {
        if (!hasCode(error, 'ENOENT')) errors.push(messageOf(error))
        return undefined
      }
    }
    const directory = `${path}/${name}`
    if (attempt(() => statSync(directory).isDirectory()) !== true && errors.length === 0) return []
    const found = files.flatMap(file => {
      const start = errors.length > 0 ? undefined : attempt(() => readFileStart(`${directory}/${file}`))
      return start === undefined ? [] : [[file, start] as const]
    })
    return [{ name, files: Object.fromEntries(found), errors }]
  })
}

/**
 * The maximum number of bytes to read from a file's first line. This is the kernel's limit for a `#!`
 * line.
 */
const LINE_BYTES_MAX = 256

function readFileStart(path: string): FileStart {
  // Don't block if the file is a named pipe.
  const file = openSync(path, constants.O_RDONLY | constants.O_NONBLOCK)
  try {
    const chunk = Buffer.alloc(LINE_BYTES_MAX)
    const [firstLine = ''] = chunk.toString('utf8', 0, readSync(file, chunk)).split('\n')
    return { firstLine, isExecutable: isExecutable(path) }
  } finally {
    closeSync(file)
  }
}

function isExecutable(path: string): boolean {
  try {
    accessSync(path, constants.X_OK)
    return true
  } catch {
    return false
  }
}

function findUserWhoCanModify(
  path: string,
  users: readonly string[],
): ReturnType<HostAccess['writerOf']> {
  const entries = isRoot() ? listNonRootWritableEntries(path) : []
  if (entries.length === 0) return undefined
  for (const user of users) {
    const account = findAccount(user)
    if (account === undefined || account.uid === 0) continue
    const entry = entries.find(foreign => canModifyEntry(account, foreign))
    if (entry !== undefined) return { ...entry, user }
  }
  return undefined
}

/** Resolves a host name with `getent`, because Node has no synchronous lookup. Prefers IPv4. */
function resolveHostName(hostName: string): string | undefined {
  try {
    const text = execFileSync('getent', ['ahosts', hostName], { encoding: 'utf8', timeout: LOOKUP_MS })
    const ips = text.match(/^\S+/gm) ?? []
    return ips.find(ip => isIPv4(ip)) ?? ips[0]
  } catch {
    return undefined
  }
}

export const systemHostAccess: HostAccess = {
  readText: readTextFile,
  readEnvFile,
  writerOf: findUserWhoCanModify,
  listFiles: path => readdirSync(path).filter(name => statSync(`${path}/${name}`).isFile()),
  scanSubdirectories,
  exists: path => existsSync(path),
  isFile: path => existsSync(path) && statSync(path).isFile(),
  hostName: () => makeHostNameUnique(hostname()),
  listInterfaceAddresses: name => networkInterfaces()[name]?.map(({ address }) => address),
  ownAddressesText: formatLocalAddresses,
  ipOf: resolveHostName,
  workingDirectory: () => process.cwd(),
}
