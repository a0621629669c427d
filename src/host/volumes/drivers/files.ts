/** Searches, measures, reads and writes an application's files. Each function runs a confined program. */
import { existsSync, statfsSync } from 'node:fs'
import { BASH, printable, ProgramError, streamInput, streamOutput } from '../../../base/tools/index.ts'
import { type AppDirectory, revealPath, runConfined } from './app-directory.ts'

export interface FileEntry {
  /** The key of its directory. */
  readonly prefix: string
  /** The prefix, followed by its path in that directory. Bytes that are not UTF-8 become U+FFFD. */
  readonly path: string
  /** The path in its directory, byte for byte, as Latin-1. */
  readonly rawPath: string
  /** A letter of `find -type`, such as `f` for a regular file. */
  readonly type: string
  readonly bytes: number
  readonly allocatedBytes: number
  readonly modifiedMs: number
  /** The time at which its contents or its inode last changed. */
  readonly changedMs: number
}

const SURVEY = { ignoresMounts: true }
/** The kernel takes paths of up to 4,095 bytes, so neither `tar` nor restic could read a file with a much longer one. */
const PATH_BYTES_MAX = 4_000
const SURVEY_MS_MAX = 60_000
/** A copy leaves at least this much of its disk free, or its own size if that is less. */
const RESERVE_BYTES = 256 * 2 ** 20
const TAR = 'tar --numeric-owner --xattrs'

/** The shell command that packs the NUL-separated paths in the file after `-T`, and nothing below them. */
export const PACK = `${TAR} --create --sparse --format=posix --null --no-recursion`

/**
 * Lists everything in some directories. Missing directories, and files that vanish in the meantime, are skipped.
 * @param directories maps a prefix for the paths, such as `~/`, to each directory
 * @throws if a path is too long, ProgramError, or the reason of `signal`
 */
export async function* listFiles(
  directories: Readonly<Record<string, AppDirectory>>,
  signal: AbortSignal = AbortSignal.timeout(SURVEY_MS_MAX),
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
  // The status is 1 if a directory vanishes during the search. A failure to confine the program must not pass for that.
  const command = ['nice', 'sh', '-c', '"$@" 2>/dev/null || [ $? = 1 ]', 'find', ...find]
  let rest = ''
  for await (const chunk of streamOutput(
    io => runConfined(command, { ...io, ...SURVEY, read }),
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

/** True if a directory contains anything but empty directories. Also true if that can't be determined. */
export async function hasFiles(directory: AppDirectory): Promise<boolean> {
  if (!existsSync(revealPath(directory))) return false
  const find = ['find', '/files', '!', '-type', 'd', '-printf', 'x', '-quit']
  const signal = AbortSignal.timeout(SURVEY_MS_MAX)
  const options = { ...SURVEY, read: { '/files': directory }, signal }
  return (await runConfined(find, options).catch(() => 'x')) !== ''
}

/** Returns the disk usage of a directory: 0 if it is missing, and Infinity if it can't be counted in time. */
export async function measure(
  directory: AppDirectory,
  unit: 'bytes' | 'inodes' = 'bytes',
  signal?: AbortSignal,
): Promise<number> {
  if (!existsSync(revealPath(directory))) return 0
  // `du` prints a sum even if files vanish while it counts.
  const du = `du -s ${unit === 'bytes' ? '--block-size=1' : '--inodes'} /files 2>/dev/null || :`
  const output = await runConfined(['nice', 'sh', '-c', du], {
    ...SURVEY,
    read: { '/files': directory },
    signal: AbortSignal.any([AbortSignal.timeout(SURVEY_MS_MAX / 2), ...(signal ? [signal] : [])]),
  }).catch(() => '')
  return output === '' ? Infinity : Number.parseInt(output, 10)
}

/** Returns how many bytes the disk at `path` lacks for a copy of `directory`. 0 if the copy fits, or if nobody can tell. */
export async function measureMissingRoom(directory: AppDirectory, path: string): Promise<number> {
  const bytes = await measure(directory)
  const { bavail, bsize } = statfsSync(path)
  if (!Number.isFinite(bytes)) return 0
  return Math.max(0, bytes + Math.min(bytes, RESERVE_BYTES) - bavail * bsize)
}

/** Returns those of some regular files that begin with SQLite's header. @param paths relative to `directory` */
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
    ...SURVEY,
    read: { '/files': directory },
    input: joinPaths(paths),
    signal: AbortSignal.timeout(SURVEY_MS_MAX),
  })
  return output.split('\0').slice(0, -1)
}

/** Returns the major version of the PostgreSQL files in a directory. Undefined unless it has exactly one server's files. */
export async function readPostgresMajor(directory: AppDirectory): Promise<number | undefined> {
  const script =
    'find /files -maxdepth 3 -name base -prune -o -type f -name PG_VERSION -exec head -c 9 {} +'
  const text = await runConfined(['sh', '-c', script], {
    ...SURVEY,
    read: { '/files': directory },
    signal: AbortSignal.timeout(SURVEY_MS_MAX),
  }).catch(() => '')
  return /^\d\d?(\.\d)?\n$/.test(text) ? Number.parseInt(text, 10) : undefined
}

/**
 * Streams files that nobody writes to as a tar archive. Device nodes and sockets are left out.
 * @param options.paths relative to `directory`. Missing ones are skipped. Default: all of it
 * @param options.exceptLinksTo leaves out the symlinks whose target is below this path
 * @throws ProgramError, for example if a file changes while it is read
 */
export function packFiles(
  directory: AppDirectory,
  options: { paths?: readonly string[]; exceptLinksTo?: string; signal?: AbortSignal } = {},
): AsyncGenerator<Buffer> {
  const { paths = ['.'], exceptLinksTo, signal } = options
  // `find` fails for a missing path as it does for an unreadable one, so only its messages tell them apart.
  const script = String.raw`set -o pipefail; cd /files
    list() {
      { errors=$(xargs -0r sh -c 'find "$@" ! -type b,c,s ! -lname "$0" -print0' "$0" 2>&1 >&3); } 3>&1 ||
        ! printf '%s\n' "$errors" | grep -vE ': (No such file or directory|Not a directory)$' >&2
    }
    list | ${PACK} -T -`
  const command = [...BASH, '-c', script, exceptLinksTo === undefined ? '' : `${exceptLinksTo}/*`]
  const input = joinPaths(paths.map(path => (path === '.' ? path : `./${path}`)))
  const failure = 'cannot read the files:'
  return streamOutput(
    io => runConfined(command, { ...io, input, failure, read: { '/files': directory } }),
    signal,
  )
}

/**
 * Extracts a tar archive, which may be hostile.
 * @param options.into a path below `directory`, which is created
 * @throws ProgramError if an entry is a device node or leads outside, or if the archive is damaged or incomplete
 */
export async function unpackFiles(
  archive: AsyncIterable<Buffer>,
  directory: AppDirectory,
  { into = '.', signal }: { into?: string; signal?: AbortSignal | undefined } = {},
): Promise<void> {
  const quiet = '--warning=no-timestamp --warning=no-unknown-keyword'
  // A directory gets its mode last, because a read-only directory's files may be anywhere in the archive.
  // `tar` accepts an archive that is cut between two entries, but with `--block-number` it prints how the archive ended.
  // `cat` reads what follows that end, so that a failure of the sender can't go unnoticed.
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

/** Copies everything from one directory into another, with owners, times, hard links and holes. @throws ProgramError */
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
 * Makes files from another host or from an archive safe to use, by removing device nodes and setuid bits.
 * @param owner their new owner as `UID:GID`, and the mode of their directory. Default: both stay as they are
 */
export async function adoptFiles(
  directory: AppDirectory,
  owner?: { ids: string; mode: string },
): Promise<void> {
  const script = `find /files -type b,c -delete -o -type f -perm /6000 -exec chmod ug-s {} +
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

function joinPaths(paths: readonly string[]): string {
  return paths.map(path => `${path}\0`).join('')
}
