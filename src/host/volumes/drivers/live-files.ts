/** Reads a volume's files consistently while its services write to them. */
import { Readable } from 'node:stream'
import { BASH, buildScriptCommand, streamInput, streamOutput } from '../../../base/tools/index.ts'
import { type AppDirectory, runConfined } from './app-directory.ts'
import type { Volumes } from './application-volumes.ts'
import { listFiles, PACK, packFiles, unpackFiles } from './confined-files.ts'
import { applyFileChanges, FileChanges, type LiveFiles } from './file-changes.ts'

/**
 * The paths that `copySqliteAndSparseFiles` has copied, such as `./db/shop.db-wal`. They are decoded as
 * Latin-1, so that every byte is preserved.
 */
export interface SpecialCopies {
  /** The paths that the copies replace. */
  readonly replaced: readonly string[]
  /** The files of the SQLite databases. Their copies are consistent, so later changes don't matter. */
  readonly databases: readonly string[]
}

const SQLITE_PAGE_BYTES_MIN = 512
/**
 * The minimum total size of a file's holes for it to be treated as sparse. Smaller holes waste too
 * little space to matter.
 */
const HOLE_BYTES_MIN = 2 ** 20
/**
 * The limit for the total length of the paths of copied files. It is needed because the paths are held
 * in memory, and an application can create any number of databases.
 */
const PATHS_BYTES_MAX = 64 * 2 ** 20
/**
 * A shell script that archives a volume, taking its SQLite databases and sparse files from the copies
 * in `/copies`. It tolerates files that change or disappear while they are read, but fails on any other
 * error. `tar` archives the volume's other files first, and `-C` then switches it to the directory of
 * the copies.
 */
const PACK_WITH_COPIES = String.raw`set -eo pipefail; export TMPDIR=/copies
  sort -z >/copies/replaced
  tar -C /copies/sqlite -xf /copies/sparse.tar --numeric-owner --same-owner --same-permissions
  cd /files
  { find . -ignore_readdir_race ! -type b,c,s -print0 2>/copies/errors || [ $? = 1 ]; } | sort -z | comm -z -23 - /copies/replaced >/copies/others
  (cd /copies/sqlite && find . -type f -print0) >/copies/special
  ${PACK} --ignore-failed-read -T /copies/others -C /copies/sqlite -T /copies/special 2>>/copies/errors || [ $? = 1 ] ||
    echo 'tar failed' >>/copies/errors
  ! grep -vE ': (No such file or directory|File removed before we read it|file changed as we read it|File shrank by .*)$' /copies/errors >&2`

/**
 * Copies the SQLite databases and sparse files of a volume. See `copy-special-files.sh` for the layout
 * of `copies`.
 * @throws ProgramError
 */
export async function copySqliteAndSparseFiles(
  volume: AppDirectory,
  copies: AppDirectory,
  signal: AbortSignal,
): Promise<SpecialCopies> {
  // Mount the volume as writable, because SQLite needs that for its locks. The sandbox matters here,
  // because a malicious application could forge a journal that makes SQLite delete any file within its
  // reach.
  const options = { write: { '/files': volume, '/copies': copies } }
  const command = ['nice', ...buildScriptCommand('copy-special-files.sh')]
  const output = streamOutput(
    ({ output, signal: stopped }) =>
      streamInput(
        listSqliteAndSparseCandidates(volume, stopped),
        io => runConfined(command, { ...options, ...io, output }),
        stopped,
      ),
    signal,
  )
  let text = ''
  for await (const chunk of output)
    if ((text += chunk.toString('latin1')).length > PATHS_BYTES_MAX)
      throw new Error('the volume has too many SQLite databases and sparse files')
  const entries = text.split('\0').slice(0, -1)
  const pathsOf = (kinds: string) =>
    entries.flatMap(entry => (kinds.includes(entry.charAt(0)) ? entry.slice(1) : []))
  return { replaced: pathsOf('ds'), databases: pathsOf('dm') }
}

/**
 * Streams a consistent copy of a volume that is in use, as a tar archive.
 * @param hasRoom whether the disk has room for a temporary copy. Without one, changes that are made in
 *   the meantime can't be applied, and cause an error.
 */
export async function* packLiveVolume(
  volumes: Volumes,
  { directory, files, hasRoom }: { directory: AppDirectory; files: LiveFiles; hasRoom: boolean },
  signal: AbortSignal,
): AsyncGenerator<Buffer> {
  await using changes = await FileChanges.begin(volumes, files, signal)
  await using copies = await volumes.snapshots.createTemporaryDirectory()
  const { replaced, databases } = await copySqliteAndSparseFiles(directory, copies.directory, signal)
  const archive = packWithCopies(directory, copies.directory, replaced, signal)
  if (!hasRoom) {
    yield* archive
    if (!(await changes.hasChanged(databases))) return
    throw new Error(
      'its files changed during the export, and the disk has no room for a consistent copy. Run muster backup, and export that snapshot with --snapshot',
    )
  }
  await using copy = await volumes.snapshots.createTemporaryDirectory()
  await unpackFiles(archive, copy.directory, { signal })
  if (await changes.copy(databases))
    await applyFileChanges(volumes, changes.pack(), copy.directory, signal)
  yield* packFiles(copy.directory, { signal })
}

function packWithCopies(
  volume: AppDirectory,
  copies: AppDirectory,
  replaced: readonly string[],
  signal: AbortSignal,
): AsyncGenerator<Buffer> {
  const input = () => Readable.from([Buffer.from(replaced.map(path => `${path}\0`).join(''), 'latin1')])
  const options = {
    read: { '/files': volume },
    write: { '/copies': copies },
    failure: 'cannot read the files:',
  }
  const command = [...BASH, '-c', PACK_WITH_COPIES]
  return streamOutput(io => runConfined(command, { ...options, ...io, input: input() }), signal)
}

async function* listSqliteAndSparseCandidates(
  volume: AppDirectory,
  signal: AbortSignal,
): AsyncGenerator<Buffer> {
  for await (const { type, rawPath, bytes, allocatedBytes } of listFiles({ '': volume }, signal)) {
    if (type !== 'f' || bytes === 0) continue
    const mayBeDatabase = bytes % SQLITE_PAGE_BYTES_MIN === 0
    const isSparse = bytes > 2 * allocatedBytes + HOLE_BYTES_MIN
    const kind = mayBeDatabase && isSparse ? 'b' : isSparse ? 's' : 'd'
    if (mayBeDatabase || isSparse) yield Buffer.from(`${kind}${rawPath}\0`, 'latin1')
  }
}
