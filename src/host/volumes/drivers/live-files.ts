/** Reads a volume's files consistently while its services write to them. */
import { PassThrough, Readable } from 'node:stream'
import { BASH, run, buildScriptCommand, streamInput, streamOutput } from '../../../base/tools/index.ts'
import { type AppDirectory, runConfined } from './app-directory.ts'
import { listFiles, PACK } from './confined-files.ts'
import type { Container } from './private-server.ts'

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
 * A shell script that pauses a container until the script's standard input is closed. The container
 * therefore also resumes if this process is killed.
 */
const PAUSE = `trap '' PIPE; docker --host "$0" pause "$1"; paused=$?; [ $paused != 0 ] || timeout 30 cat; status=$?
  docker --host "$0" unpause "$1" >/dev/null && exit $((paused + status))`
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
 * @returns the paths that the copies replace, such as `./db/shop.db-wal`, decoded as Latin-1 so that
 *   every byte is preserved
 * @throws ProgramError
 */
export async function copySqliteAndSparseFiles(
  volume: AppDirectory,
  copies: AppDirectory,
  signal: AbortSignal,
): Promise<string[]> {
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
  return text.split('\0').slice(0, -1)
}

/**
 * Streams a volume that is in use as a tar archive, with consistent copies of its SQLite databases.
 * @param copies an empty directory in which to store those copies temporarily
 */
export async function* packLiveFiles(
  volume: AppDirectory,
  copies: AppDirectory,
  signal: AbortSignal,
): AsyncGenerator<Buffer> {
  const replaced = await copySqliteAndSparseFiles(volume, copies, signal)
  const input = () => Readable.from([Buffer.from(replaced.map(path => `${path}\0`).join(''), 'latin1')])
  const options = {
    read: { '/files': volume },
    write: { '/copies': copies },
    failure: 'cannot read the files:',
  }
  const command = [...BASH, '-c', PACK_WITH_COPIES]
  yield* streamOutput(io => runConfined(command, { ...options, ...io, input: input() }), signal)
}

/**
 * Pauses a container while `work` runs, for at most 30 seconds.
 * @throws if `work` takes longer, because the container has then resumed and a copy of its files may be
 *   inconsistent
 */
export async function withContainerPaused(
  { socket, id }: Container,
  work: () => Promise<void>,
): Promise<void> {
  const input = new PassThrough()
  const paused = Promise.withResolvers<void>()
  const resumed = run(['sh', '-c', PAUSE, `unix://${socket}`, id], {
    input,
    onLine: () => paused.resolve(),
    failure: 'the database could not be paused, or copying it took more than 30 seconds',
  })
  try {
    await Promise.race([paused.promise, resumed])
    await work()
  } finally {
    input.end()
    await resumed
  }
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
