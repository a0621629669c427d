/** Takes a consistent snapshot of a volume while its services keep writing to it. */
import { createHash } from 'node:crypto'
import { Readable } from 'node:stream'
import { assert, BASH, streamInput } from '../../../base/tools/index.ts'
import {
  type AppDirectory,
  type Container,
  copySqliteAndSparseFiles,
  buildDatabaseCommand,
  FileChanges,
  supportsSqlDump,
  listFiles,
  listParentDirectories,
  listSandboxPaths,
  type LiveFiles,
  toSandboxMounts,
  type Volumes,
} from '../../../host/volumes/index.ts'
import type { Location, Snapshot } from '../schema.ts'
import type { Repository } from './repository.ts'
import {
  LOW_PRIORITY,
  buildSnapshotOptions,
  RESTIC,
  runRestic,
  runResticConfined,
  UNSHARED,
} from './restic.ts'

export interface Source {
  readonly volumes: Volumes
  readonly files: LiveFiles
  /**
   * The volume's directory. Undefined for files in a writable layer, where SQLite's locks wouldn't work,
   * because the application locks the overlay's files. Their databases are copied like other files.
   */
  readonly volume: AppDirectory | undefined
  /** The database server's container, which a dump requires. */
  readonly container: Container | undefined
  /** If true, the database dump is aborted as soon as it blocks one of the application's queries. */
  readonly yields: boolean
  /** If false, files that change while they are copied stay inconsistent. */
  readonly copiesChanges: boolean
}

/**
 * A script that pipes a database dump into restic. If the dump fails, the script kills restic before
 * closing the pipe, because restic would otherwise save the incomplete dump.
 */
const DUMP = '{ "${@:1:$0}" || kill -KILL 0; } | "${@:$0+1}"'
/**
 * A script that runs `restic backup`. Its input has the paths to back up, an empty entry, and the lines of
 * an exclude file. restic exits with status 3 if it couldn't read some files. The script treats that as
 * success if those files were merely deleted or replaced during the backup.
 */
const BACK_UP_FILES = String.raw`while IFS= read -r -d '' path && [ -n "$path" ]; do
    [[ ! -e $path && ! -L $path ]] || printf '%s\0' "$path"
  done >/tmp/paths; printf 'copies\0' >>/tmp/paths; cat >/tmp/exclude; status=0
  "$@" --exclude-file=/tmp/exclude --files-from-raw=/tmp/paths 2>/tmp/errors || status=$?
  if [ $status = 3 ] && ! grep -qvE ': (no such file or directory|not a directory)$|changed type|does not exist, skipping$|^Warning|^$' /tmp/errors; then exit 0; fi
  tail -n 5 /tmp/errors >&2; exit $status`
/** Matches database files that change even when the data doesn't. */
const VOLATILE_FILES = /-shm$|(^|\/)pg_stat_tmp(\/|$)/

/** Returns the disk space that the files use, in bytes, and a digest that changes whenever one is written. */
export async function scanFiles({ directories, paths }: LiveFiles, nowMs: number, signal: AbortSignal) {
  const hash = createHash('sha256')
  const included = new Set(paths)
  const byPrefix = Object.entries(directories).map(([place, directory]) => [`${place}/`, directory])
  let total = 0
  for await (const entry of listFiles(Object.fromEntries(byPrefix), signal)) {
    const { prefix, path, type, bytes, allocatedBytes, changedMs } = entry
    const rawPath = prefix + entry.rawPath
    if (paths && ![path, ...listParentDirectories(path)].some(each => included.has(each))) continue
    if (VOLATILE_FILES.test(rawPath) || (bytes === 0 && rawPath.endsWith('-wal'))) continue
    hash.update(type === 'd' ? `${rawPath}\0` : `${bytes} ${changedMs} ${rawPath}\0`)
    if (type === 'd') continue
    total += allocatedBytes
    // A second write within the same kernel clock tick wouldn't change the timestamp. If the file
    // changed in the last second, hash the current time too, so that the next scan sees a change.
    if (changedMs > nowMs - 1_000) hash.update(String(nowMs))
  }
  return { digest: hash.digest('hex'), bytes: total }
}

/**
 * Takes a snapshot in the repository at `location`, with the backup method in `snapshot.method`. If files
 * change in the meantime, a second restic snapshot gets the changes.
 * @param repository This host's repository, for temporary files.
 * @throws `ProgramError`, `TooBusyError`, or the signal's abort reason.
 */
export async function takeSnapshot(
  repository: Repository,
  location: Location,
  snapshot: Omit<Snapshot, 'id'>,
  source: Source,
  signal: AbortSignal,
): Promise<void> {
  const { method } = snapshot
  const { container, yields } = source
  const env = { TMPDIR: repository.makeWorkDirectory() }
  const backUp = (part?: 'changes') => [
    ...LOW_PRIORITY,
    ...RESTIC,
    'backup',
    '--option=rest.connections=2', // Each connection needs a temporary file of 16 MiB.
    ...buildSnapshotOptions(repository.application, snapshot, part),
  ]
  if (supportsSqlDump(method)) {
    assert(container !== undefined, 'a database is dumped through its container')
    const dump = [
      ...LOW_PRIORITY,
      ...buildDatabaseCommand(container, method, 'dump', yields ? 'yield' : ''),
    ]
    const store = [...backUp(), '--stdin', '--stdin-filename=dump.sql']
    const command = [
      ...UNSHARED,
      ...BASH,
      '-o',
      'pipefail',
      '-c',
      DUMP,
      String(dump.length),
      ...dump,
      ...store,
    ]
    await runRestic(location, command, { env, signal })
    return
  }
  await using changes = await FileChanges.begin(source.volumes, source.files, signal)
  const databases = await backUpFiles(location, source, backUp(), signal)
  if (!source.copiesChanges || !(await changes.copy(databases))) return
  const store = [...backUp('changes'), '--stdin', '--stdin-filename=changes.tar']
  await streamInput(changes.pack(), io => runRestic(location, store, { ...io, env }), signal)
}

/**
 * Returns a line for restic's `--exclude-file` that matches only the given path. Escaping is needed
 * because restic has no option for literal paths: it trims each line, expands `$` and treats the result
 * as a pattern.
 * @param path The path's bytes as a Latin-1 string. The result uses the same encoding.
 */
export function toExactExcludePattern(path: string): string {
  const allButNewline = Buffer.from('\x01-\x09\x0b-\u{10ffff}').toString('latin1')
  const escaped = path
    .replace(/[[\]*?\\]/g, '\\$&')
    .replaceAll('$', () => '[$]')
    .replaceAll('\n', `[^${allButNewline}]`)
  return `${escaped}/` // The slash keeps trailing whitespace from being trimmed, and restic drops it later.
}

/**
 * Backs up files with restic. The snapshot contains two directories: `files`, and `copies` for a volume's
 * SQLite databases and sparse files (see `copy-special-files.sh`).
 * @returns the files of the SQLite databases
 */
async function backUpFiles(
  location: Location,
  { volumes, files, volume }: Source,
  command: readonly string[],
  signal: AbortSignal,
): Promise<readonly string[]> {
  await using copies = await volumes.snapshots.createTemporaryDirectory()
  await using temporary = await volumes.snapshots.createTemporaryDirectory()
  const { replaced = [], databases = [] } = volume
    ? await copySqliteAndSparseFiles(volume, copies.directory, signal)
    : {}
  const patterns = replaced.map(path => `${toExactExcludePattern(`/files${path.slice(1)}`)}\n`)
  await runResticConfined(location, [...BASH, '-c', BACK_UP_FILES, 'restic', ...command], {
    temporary: temporary.directory,
    read: { ...toSandboxMounts(files), '/copies': copies.directory },
    input: Readable.from([
      Buffer.from(`${listSandboxPaths(files)}\0`),
      Buffer.from(patterns.join(''), 'latin1'),
    ]),
    signal,
  })
  return databases
}
