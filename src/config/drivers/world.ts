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
  canChange,
  findAccount,
  foreignEntriesOf,
  hasCode,
  isRoot,
  messageOf,
  ownAddressesText,
  type PathEntry,
  uniqueHostName,
} from '../../base/tools/index.ts'
import { readEnvFile } from '../../host/supervisor/index.ts'

/** The access to the host that the configuration needs: files, names and addresses. */
export interface ConfigWorld {
  /** Reads a file or a pipe. @throws the system's error, or an error for a text above 4 MiB */
  readText(path: string): string
  /**
   * Reads a service's `env_file`, which must be a regular file. If somebody besides root could replace
   * the file, it is read with the rights of `user`.
   */
  readEnvFile(path: string, user: string | undefined): string
  /**
   * Finds a user among `users` who can modify or replace `path`.
   * @returns that user, with the file or directory that the user can write. Undefined if there is no
   * such user, or if the agent is not root
   */
  writerOf(path: string, users: readonly string[]): (PathEntry & { readonly user: string }) | undefined
  /** @throws the system's error */
  listFiles(path: string): string[]
  /**
   * Lists the folders in `path`. In each folder, reads the first line of the named `files`, if they
   * exist.
   * @throws the system's error if `path` itself cannot be read
   */
  readFolders(path: string, files: readonly string[]): Folder[]
  exists(path: string): boolean
  /** True for a regular file, or a link to one. */
  isFile(path: string): boolean
  hostName(): string
  /** Returns the IP addresses of a network interface, or undefined if there is no such interface. */
  addressesOf(networkInterface: string): readonly string[] | undefined
  /** Returns the addresses of this host as one text, for an error message. */
  ownAddressesText(): string
  /** Looks up a host name, as other programs of this host do. Undefined: it has no address. */
  ipOf(hostName: string): string | undefined
  workingDirectory(): string
}

export interface Folder {
  readonly name: string
  /** The requested files that exist in this folder, by name. */
  readonly files: Readonly<Record<string, FileStart>>
  /** The system's errors, for the folder and its files. */
  readonly errors: readonly string[]
}

/** The facts about a file that tell how it is run. */
export interface FileStart {
  readonly firstLine: string
  readonly isExecutable: boolean
}

/**
 * The largest file that is read. `parseText` accepts at most 2^20 characters, with up to 4 bytes each.
 */
const TEXT_BYTES_MAX = 4 * 2 ** 20

const LOOKUP_MS = 10_000

/**
 * Reads a file up to `TEXT_BYTES_MAX`. Counts the bytes while it reads, because pipes and devices have
 * no size.
 */
function readText(path: string): string {
  const file = openSync(path, 'r')
  try {
    const chunks: Buffer[] = []
    let bytes = 0
    while (bytes <= TEXT_BYTES_MAX) {
      const chunk = Buffer.alloc(64 * 1024)
      const read = readSync(file, chunk)
      if (read === 0) return Buffer.concat(chunks).toString()
      chunks.push(chunk.subarray(0, read))
      bytes += read
    }
    throw new Error(
      `${path} is larger than ${TEXT_BYTES_MAX / 2 ** 20} MiB, too large for a configuration`,
    )
  } finally {
    closeSync(file)
  }
}

function readFolders(path: string, files: readonly string[]): Folder[] {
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
    const folder = `${path}/${name}`
    if (attempt(() => statSync(folder).isDirectory()) !== true && errors.length === 0) return []
    const found = files.flatMap(file => {
      const start = errors.length > 0 ? undefined : attempt(() => readStart(`${folder}/${file}`))
      return start === undefined ? [] : [[file, start] as const]
    })
    return [{ name, files: Object.fromEntries(found), errors }]
  })
}

/** The most bytes that are read of a file's first line. It is the kernel's limit for a `#!` line. */
const LINE_BYTES_MAX = 256

function readStart(path: string): FileStart {
  const file = openSync(path, constants.O_RDONLY | constants.O_NONBLOCK) // does not wait at a pipe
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

function writerOf(path: string, users: readonly string[]): ReturnType<ConfigWorld['writerOf']> {
  const entries = isRoot() ? foreignEntriesOf(path) : []
  if (entries.length === 0) return undefined
  for (const user of users) {
    const account = findAccount(user)
    if (account === undefined || account.uid === 0) continue
    const entry = entries.find(foreign => canChange(account, foreign))
    if (entry !== undefined) return { ...entry, user }
  }
  return undefined
}

/** Resolves a host name with `getent`, because Node has no synchronous lookup. Prefers IPv4. */
function ipOf(hostName: string): string | undefined {
  try {
    const text = execFileSync('getent', ['ahosts', hostName], { encoding: 'utf8', timeout: LOOKUP_MS })
    const ips = text.match(/^\S+/gm) ?? []
    return ips.find(ip => isIPv4(ip)) ?? ips[0]
  } catch {
    return undefined
  }
}

export const systemWorld: ConfigWorld = {
  readText,
  readEnvFile,
  writerOf,
  listFiles: path => readdirSync(path).filter(name => statSync(`${path}/${name}`).isFile()),
  readFolders,
  exists: path => existsSync(path),
  isFile: path => existsSync(path) && statSync(path).isFile(),
  hostName: () => uniqueHostName(hostname()),
  addressesOf: name => networkInterfaces()[name]?.map(({ address }) => address),
  ownAddressesText,
  ipOf,
  workingDirectory: () => process.cwd(),
}
