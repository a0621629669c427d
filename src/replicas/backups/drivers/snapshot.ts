/** Takes a consistent snapshot of a volume while its services keep writing to it. */
import { createHash } from 'node:crypto'
import { Readable } from 'node:stream'
import { assert, BASH } from '../../../base/tools/index.ts'
import {
  type AppDirectory,
  type Container,
  copySqliteAndSparseFiles,
  buildDatabaseCommand,
  supportsSqlDump,
  listFiles,
  type Volumes,
  withContainerPaused,
} from '../../../host/volumes/index.ts'
import type { Snapshot } from '../schema.ts'
import type { Repository } from './repository.ts'
import { LOW_PRIORITY, buildSnapshotOptions, RESTIC, runResticConfined, UNSHARED } from './restic.ts'

interface Source {
  readonly volumes: Volumes
  readonly directory: AppDirectory
  /** The database server's container. Every backup method except `files` requires it. */
  readonly container: Container | undefined
  /** If true, the database dump is aborted as soon as it blocks one of the application's queries. */
  readonly yields: boolean
}

/**
 * A script that pipes a database dump into restic. If the dump fails, the script kills restic before
 * closing the pipe, because restic would otherwise save the incomplete dump.
 */
const DUMP = '{ "${@:1:$0}" || kill -KILL 0; } | "${@:$0+1}"'
/**
 * A script that runs `restic backup`. restic exits with status 3 if it couldn't read some files. The
 * script treats that as success if those files were merely deleted during the backup.
 */
const BACK_UP_FILES = `cat >/tmp/exclude; status=0
  "$@" --exclude-file=/tmp/exclude files copies 2>/tmp/errors || status=$?
  if [ $status = 3 ] && ! grep -qvE ': no such file or directory$|^Warning|^$' /tmp/errors; then exit 0; fi
  tail -n 5 /tmp/errors >&2; exit $status`
/** Matches database files that change even when the data doesn't. */
const VOLATILE_FILES = /-shm$|(^|\/)pg_stat_tmp(\/|$)/

/**
 * Returns the disk space that a volume's files use, in bytes, and a digest that changes whenever a file
 * is written.
 */
export async function scanVolume(directory: AppDirectory, nowMs: number, signal: AbortSignal) {
  const hash = createHash('sha256')
  let total = 0
  for await (const { rawPath, type, bytes, allocatedBytes, changedMs } of listFiles(
    { '': directory },
    signal,
  )) {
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
 * Takes a snapshot with the backup method in `snapshot.method`, and adds it to the catalog.
 * @throws `ProgramError` or the signal's abort reason. In both cases, nothing is added to the catalog.
 */
export async function takeSnapshot(
  repository: Repository,
  snapshot: Omit<Snapshot, 'id'>,
  source: Source,
  signal: AbortSignal,
): Promise<void> {
  const { method } = snapshot
  const { container, yields } = source
  const backUp = [...RESTIC, 'backup', ...buildSnapshotOptions(repository.application, snapshot)]
  const copyFiles = (...priority: string[]) =>
    backUpFiles(repository, source, [...priority, ...backUp], signal)
  if (method === 'files') return await repository.add(snapshot, () => copyFiles(...LOW_PRIORITY))
  assert(container !== undefined, 'a database is copied through its container')
  if (supportsSqlDump(method)) {
    const dump = [
      ...LOW_PRIORITY,
      ...buildDatabaseCommand(container, method, 'dump', yields ? 'yield' : ''),
    ]
    const store = [...LOW_PRIORITY, ...backUp, '--stdin', '--stdin-filename=dump.sql']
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
    return await repository.add(snapshot, () => repository.run(command, { signal }))
  }
  // Copy once before pausing the database, so that only later changes are copied during the pause.
  await copyFiles(...LOW_PRIORITY)
  await repository.add(snapshot, () => withContainerPaused(container, copyFiles))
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
 * Backs up a volume's files with restic. The snapshot contains two directories: `files`, and `copies`
 * for the SQLite databases and sparse files (see `copy-special-files.sh`).
 */
async function backUpFiles(
  repository: Repository,
  { volumes, directory }: Source,
  command: readonly string[],
  signal: AbortSignal,
): Promise<void> {
  await repository.create(signal)
  await using copies = await volumes.snapshots.createTemporaryDirectory()
  await using temporary = await volumes.snapshots.createTemporaryDirectory()
  const replaced = await copySqliteAndSparseFiles(directory, copies.directory, signal)
  const patterns = replaced.map(path => `${toExactExcludePattern(`/files${path.slice(1)}`)}\n`)
  await runResticConfined(repository.location, ['sh', '-c', BACK_UP_FILES, 'restic', ...command], {
    temporary: temporary.directory,
    read: { '/files': directory, '/copies': copies.directory },
    input: Readable.from([Buffer.from(patterns.join(''), 'latin1')]),
    signal,
  })
}
