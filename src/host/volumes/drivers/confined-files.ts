/**
 * Searches, measures, reads and writes an application's files. Each function runs a confined program.
 */
import { existsSync, statfsSync } from 'node:fs'
import { BASH, printable, ProgramError, streamInput, streamOutput } from '../../../base/tools/index.ts'
import { type AppDirectory, revealPath, runConfined } from './app-directory.ts'

export interface FileEntry {
  /** The prefix under which the entry's directory was passed to `listFiles`. */
  readonly prefix: string
  /**
   * `prefix` followed by the entry's path relative to its directory. Bytes that aren't valid UTF-8
   * become U+FFFD.
   */
  readonly path: string
  /** The entry's path relative to its directory, decoded as Latin-1 so that every byte is preserved. */
  readonly rawPath: string
  /** The file type, as a letter used by `find -type`, such as `f` for a regular file. */
  readonly type: string
  readonly bytes: number
  readonly allocatedBytes: number
  readonly modifiedMs: number
  /** When the file's contents or inode last changed (its ctime). */
  readonly changedMs: number
}

const SCAN_OPTIONS = { ignoresMounts: true }
/**
 * The longest path that `listFiles` accepts. The kernel limits paths to 4,095 bytes, so neither `tar`
 * nor restic could read a file with a much longer path.
 */
const PATH_BYTES_MAX = 4_000
const SCAN_TIMEOUT_MS = 60_000
/**
 * How much disk space must remain free after a volume is copied. A smaller copy only requires its own
 * size: after copying 10 MiB, for example, 10 MiB must remain free.
 */
const RESERVE_BYTES = 256 * 2 ** 20
const TAR = 'tar --numeric-owner --xattrs'

/**
 * A `tar` command that archives the paths listed in a file, without descending into directories. Append
 * `-T FILE`, where the file contains NUL-separated paths.
 */
export const PACK = `${TAR} --create --sparse --format=posix --null --no-recursion`

/**
 * Recursively lists the contents of the given directories. Missing directories, and files that are
 * deleted during the search, are skipped.
 * @param directories the directories to list, keyed by the prefix to put before their paths, such as
 *   `~/`
 * @throws Error if a path is too long, ProgramError, or the abort reason of `signal`
 */
export async function* listFiles(
  directories: Readonly<Record<string, AppDirectory>>,
  signal: AbortSignal = AbortSignal.timeout(SCAN_TIMEOUT_MS),
): AsyncGenerator<FileEntry> {
  const existing = Object.entries(directories).filter(([, each]) => existsSync(revealPath(each)))
  if (existing.length === 0) return
  const prefixes = existing.map(([prefix]) => prefix)
  const read = Object.fromEntries(existing.map(([, each], index) => [`/${index}`, each]))
  const format = String.raw`%H %y %s %b %T@ %C@ %P\0`
  const find = [
    'find',
    ...Object.keys(read),
    '-mindepth',
    '1',
    '-ignore_readdir_race',
    '-printf',
    format,
  ]
  // Ignore exit status 1, which `find` returns if a directory is deleted during the search. The shell
  // inside the sandbox does this, so that a failure to set up the sandbox itself is still reported.
  const command = ['nice', 'sh', '-c', '"$@" 2>/dev/null || [ $? = 1 ]', 'find', ...find]
  let rest = ''
  for await (const chunk of streamOutput(
    io => runConfined(command, { ...io, ...SCAN_OPTIONS, read }),
    signal,
  )) {
    const lines = (rest + chunk.toString('latin1')).split('\0')
    rest = lines.pop() ?? ''
    const long = [...lines, rest].find(line => line.length > PATH_BYTES_MAX)
    if (long !== undefined) {
      const start = printable(parseEntry(long, prefixes).path.slice(0, 60))
      throw new Error(
        `the path that begins with ${start} is too long to be copied. Delete or move those files`,
      )
    }
    for (const line of lines) yield parseEntry(line, prefixes)
  }
}

/**
 * Returns true if a directory contains anything other than empty directories, or if that can't be
 * determined.
 */
export async function hasFiles(directory: AppDirectory): Promise<boolean> {
  if (!existsSync(revealPath(directory))) return false
  const find = ['find', '/files', '!', '-type', 'd', '-printf', 'x', '-quit']
  const signal = AbortSignal.timeout(SCAN_TIMEOUT_MS)
  const options = { ...SCAN_OPTIONS, read: { '/files': directory }, signal }
  return (await runConfined(find, options).catch(() => 'x')) !== ''
}

/**
 * Returns the disk usage of a directory: 0 if it is missing, and Infinity if it can't be counted in
 * time.
 */
export async function measureDirectoryUsage(
  directory: AppDirectory,
  unit: 'bytes' | 'inodes' = 'bytes',
  signal?: AbortSignal,
): Promise<number> {
  if (!existsSync(revealPath(directory))) return 0
  // Ignore errors from `du`, because it still prints a total if files are deleted while it counts.
  const du = `du -s ${unit === 'bytes' ? '--block-size=1' : '--inodes'} /files 2>/dev/null || :`
  const output = await runConfined(['nice', 'sh', '-c', du], {
    ...SCAN_OPTIONS,
    read: { '/files': directory },
    signal: AbortSignal.any([AbortSignal.timeout(SCAN_TIMEOUT_MS / 2), ...(signal ? [signal] : [])]),
  }).catch(() => '')
  return output === '' ? Infinity : Number.parseInt(output, 10)
}

/**
 * Returns how many more bytes must be free on the disk at `path` to hold a copy of `directory`. Returns
 * 0 if the copy fits, or if the directory's size can't be measured.
 */
export async function measureMissingSpace(directory: AppDirectory, path: string): Promise<number> {
  const bytes = await measureDirectoryUsage(directory)
  const { bavail, bsize } = statfsSync(path)
  if (!Number.isFinite(bytes)) return 0
  return Math.max(0, bytes + Math.min(bytes, RESERVE_BYTES) - bavail * bsize)
}

/**
 * Returns the paths in `paths` that are regular files and begin with the SQLite header.
 * @param paths relative to `directory`
 */
export async function findSqliteFiles(
  directory: AppDirectory,
  paths: readonly string[],
): Promise<string[]> {
  if (paths.length === 0) return []
  const script = `mapfile -d '' paths
    for path in "\${paths[@]}"; do
      [ -f "/files/$path" ] && read -r -d '' -n 15 header <"/files/$path" 2>/dev/null &&
        [ "$header" = 'SQLite format 3' ] && printf '%s\\0' "$path"
    done; true`
  const output = await runConfined([...BASH, '-c', script], {
    ...SCAN_OPTIONS,
    read: { '/files': directory },
    input: toNulTerminatedList(paths),
    signal: AbortSignal.timeout(SCAN_TIMEOUT_MS),
  })
  return output.split('\0').slice(0, -1)
}

/**
 * Returns the SHA-256 digests of those `paths` that are regular files, by path.
 * @param paths relative to `directory`
 */
export async function digestFiles(
  directory: AppDirectory,
  paths: readonly string[],
): Promise<Map<string, string>> {
  if (paths.length === 0) return new Map()
  const script = `cd /files; xargs -0 sh -c 'find "$@" -maxdepth 0 -type f -exec sha256sum -z {} +' find 2>/dev/null || :`
  const output = await runConfined(['nice', 'sh', '-c', script], {
    ...SCAN_OPTIONS,
    read: { '/files': directory },
    input: toNulTerminatedList(paths.map(path => `./${path}`)),
    signal: AbortSignal.timeout(SCAN_TIMEOUT_MS),
  })
  return new Map(
    output.matchAll(/(\w{64}) {2}\.\/([^\0]*)\0/g).map(([, digest = '', path = '']) => [path, digest]),
  )
}

/**
 * Returns the major version of the PostgreSQL data in a directory, or undefined unless the directory
 * contains the data of exactly one server.
 */
export async function readPostgresMajorVersion(directory: AppDirectory): Promise<number | undefined> {
  const script =
    'find /files -maxdepth 3 -name base -prune -o -type f -name PG_VERSION -exec head -c 9 {} +'
  const text = await runConfined(['sh', '-c', script], {
    ...SCAN_OPTIONS,
    read: { '/files': directory },
    signal: AbortSignal.timeout(SCAN_TIMEOUT_MS),
  }).catch(() => '')
  return /^\d\d?(\.\d)?\n$/.test(text) ? Number.parseInt(text, 10) : undefined
}

/**
 * Streams files as a tar archive, leaving out device nodes and sockets. Nothing may write to the files
 * in the meantime.
 * @param options.paths the paths to include, relative to `directory`. Missing paths are skipped.
 *   Default: the whole directory
 * @param options.exceptLinksTo leaves out the symlinks whose target is below this path
 * @throws ProgramError, for example if a file changes while it is being read
 */
export function packFiles(
  directory: AppDirectory,
  options: { paths?: readonly string[]; exceptLinksTo?: string; signal?: AbortSignal } = {},
): AsyncGenerator<Buffer> {
  const { paths = ['.'], exceptLinksTo, signal } = options
  // `find` exits with the same status for a missing path as for an unreadable one, so the script checks
  // the error messages to tell them apart.
  const script = String.raw`set -o pipefail; cd /files
    list() {
      { errors=$(xargs -0r sh -c 'find "$@" ! -type b,c,s ! -lname "$0" -print0' "$0" 2>&1 >&3); } 3>&1 ||
        ! printf '%s\n' "$errors" | grep -vE ': (No such file or directory|Not a directory)$' >&2
    }
    list | ${PACK} -T -`
  const command = [...BASH, '-c', script, exceptLinksTo === undefined ? '' : `${exceptLinksTo}/*`]
  const input = toNulTerminatedList(paths.map(path => (path === '.' ? path : `./${path}`)))
  const failure = 'cannot read the files:'
  return streamOutput(
    io => runConfined(command, { ...io, input, failure, read: { '/files': directory } }),
    signal,
  )
}

/**
 * Extracts an untrusted tar archive into a directory.
 * @param options.into the subdirectory of `directory` to extract into, which is created if necessary
 * @throws ProgramError if an entry is a device node or points outside the directory, or if the archive
 *   is damaged or incomplete
 */
export async function unpackFiles(
  archive: AsyncIterable<Buffer>,
  directory: AppDirectory,
  { into = '.', signal }: { into?: string; signal?: AbortSignal | undefined } = {},
): Promise<void> {
  const quiet = '--warning=no-timestamp --warning=no-unknown-keyword'
  // Directory permissions are restored last, because the files of a read-only directory can appear
  // anywhere in the archive.
  //
  // `tar` silently accepts an archive that is truncated between two entries, so `--block-number` is
  // used to make it print how the archive ended. `cat` then reads the rest of the input, so that a
  // failure of the sender is always noticed.
  const extract = `${TAR} ${quiet} --extract --same-owner --same-permissions --delay-directory-restore --block-number`
  const script = `set -e; mkdir -p "/files/$0"; cd "/files/$0"
    end=$(${extract})
    case $end in *'Block of NULs'*) cat >/dev/null ;; *) echo 'this is not a complete tar archive' >&2; exit 1 ;; esac`
  const failure =
    'cannot unpack the archive. It may contain only files, directories and links, with paths that stay inside it:'
  const absolute: string[] = []
  const onLine = (line: string) =>
    /Removing leading/.test(line) && absolute.length < 3 && absolute.push(line)
  const write = { '/files': directory }
  await streamInput(
    archive,
    io => runConfined(['sh', '-c', script, into], { ...io, write, failure, onLine }),
    signal,
  )
  if (absolute.length > 0) throw new ProgramError(failure, null, absolute)
}

/**
 * Copies everything from one directory into another, preserving owners, timestamps, hard links and
 * sparse files.
 * @throws ProgramError
 */
export async function copyFiles(from: AppDirectory, to: AppDirectory, signal?: AbortSignal) {
  const script = `cd /from && find . ! -type b,c,s -print0 | ${PACK} -T - |
    ${TAR} -C /to --extract --same-owner --same-permissions --warning=no-timestamp`
  await runConfined([...BASH, '-o', 'pipefail', '-c', script], {
    read: { '/from': from },
    write: { '/to': to },
    failure: 'cannot copy the files:',
    signal,
  })
}

/**
 * Makes files from another host or from an archive safe to use, by removing device nodes, setuid
 * bits and file capabilities.
 * @param owner the files' new owner as `UID:GID`, and the new mode of `directory`. By default, neither
 *   is changed.
 */
export async function sanitizeImportedFiles(
  directory: AppDirectory,
  owner?: { ids: string; mode: string },
): Promise<void> {
  // The kernel drops a file's capabilities on every `chown`, even if the owner stays the same.
  const script = `find /files -type b,c -delete -o -type f -perm /6000 -exec chmod ug-s {} +
    find /files -type f -exec chown -h : {} +
    [ $# = 0 ] || { chown -hR "$1" /files; chmod "$2" /files; }`
  const args = owner ? [owner.ids, owner.mode] : []
  await runConfined(['sh', '-ec', script, 'adopt', ...args], { write: { '/files': directory } })
}

function parseEntry(line: string, prefixes: readonly string[]): FileEntry {
  const fields = line.split(' ', 6)
  const [top = '', type = '', bytes, blocks, modified, changed] = fields
  const rawPath = line.slice(fields.join(' ').length + 1)
  const prefix = prefixes[Number(top.slice(1))] ?? ''
  return {
    prefix,
    path: prefix + Buffer.from(rawPath, 'latin1').toString(),
    rawPath,
    type,
    bytes: Number(bytes),
    allocatedBytes: Number(blocks) * 512,
    modifiedMs: Number(modified) * 1_000,
    changedMs: Number(changed) * 1_000,
  }
}

function toNulTerminatedList(paths: readonly string[]): string {
  return paths.map(path => `${path}\0`).join('')
}
