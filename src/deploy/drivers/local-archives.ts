/**
 * Reads volume imports from the user's machine, and writes exports to it. Both are streamed through the
 * system's `tar`, which may be GNU tar or BSD tar.
 */
import {
  closeSync,
  createReadStream,
  existsSync,
  lstatSync,
  openSync,
  readdirSync,
  readSync,
  statSync,
} from 'node:fs'
import { type FileHandle, lstat, mkdir, mkdtemp, open, opendir, rm } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import { pipeline } from 'node:stream'
import { createGunzip } from 'node:zlib'
import {
  printable,
  run,
  streamInput,
  streamOutput,
  UsageError,
  renameDurably,
} from '../../base/tools/index.ts'
import type { Archive } from '../../host/volumes/index.ts'
import { splitDump } from '../plan/split-dump.ts'

const DUMP = /\.sql(\.gz)?$/i
const MACOS_FILE = /^(\.DS_Store$|\._|__MACOSX$)/
const TAR = /\.(tar|tar\.gz|tgz)$/i
/**
 * The environment for `tar`. Without `COPYFILE_DISABLE`, tar on macOS adds a `._NAME` file for each
 * file that has extended attributes.
 */
const TAR_ENV = { ...process.env, COPYFILE_DISABLE: '1' }

/**
 * Checks that `path` can be imported into a volume.
 * @throws UsageError unless `path` is a non-empty directory, tar archive or SQL dump.
 */
export function checkImportPath(path: string): void {
  const stats = statSync(path, { throwIfNoEntry: false })
  if (stats === undefined) throw new UsageError(`${printable(path)} does not exist`)
  if (stats.isDirectory() ? readdirSync(path).length === 0 : stats.size === 0)
    throw new UsageError(`${printable(path)} is empty, so importing it would only erase the volume`)
  if (!stats.isDirectory() && !DUMP.test(path) && !TAR.test(path) && !isCustomDump(path))
    throw new UsageError(
      `${printable(path)} is neither a directory nor a dump in PostgreSQL's custom format, and its name does not end in .tar, .tar.gz, .tgz, .sql or .sql.gz. To import a single file, put it into a directory`,
    )
}

/**
 * Opens a directory, tar archive or SQL dump on the user's machine as a stream.
 * @param acceptsDumps True if the volume's database can load SQL. In that case, a directory that contains
 *   only `.sql` files is treated as a single dump, with the files in name order.
 * @returns The archive. `bytes` is its estimated size, or undefined if it is compressed.
 */
export async function openLocalArchive(
  path: string,
  acceptsDumps: boolean,
  signal: AbortSignal,
): Promise<Archive & { readonly bytes: number | undefined }> {
  const isDirectory = statSync(path).isDirectory()
  const names = isDirectory
    ? readdirSync(path)
        .filter(name => !MACOS_FILE.test(name))
        .sort()
    : []
  // Only accept regular files, because an export from a compromised host could contain symlinks to the
  // user's own files.
  const isDump = (name: string) => DUMP.test(name) && lstatSync(join(path, name)).isFile()
  if (isDirectory && !(acceptsDumps && names.length > 0 && names.every(isDump))) {
    const tar = ['tar', '-c', '-f', '-', '-C', path, '.']
    const chunks = streamOutput(
      io => run(tar, { ...io, env: TAR_ENV, failure: `cannot read ${path}:` }),
      signal,
    )
    return { format: 'tar', chunks, bytes: (await scanDirectory(path)).bytes }
  }
  const format = isDirectory || DUMP.test(path) || isCustomDump(path) ? 'sql' : 'tar'
  if (format === 'sql' && !acceptsDumps)
    throw new Error(
      `${path} is a SQL dump, but no PostgreSQL, MySQL or MariaDB database uses that volume`,
    )
  const files = isDirectory ? names.map(name => join(path, name)) : [path]
  const isCompressed = (file: string) => /gz$/i.test(file)
  async function* read(): AsyncGenerator<Buffer> {
    for (const file of files) {
      let lastByte: number | undefined
      const chunks = isCompressed(file)
        ? pipeline(createReadStream(file), createGunzip(), () => {})
        : createReadStream(file)
      for await (const chunk of chunks as AsyncIterable<Buffer>) {
        lastByte = chunk.at(-1)
        yield chunk
      }
      // Otherwise a comment in the file's last line would swallow the first line of the next file.
      if (isDirectory && lastByte !== undefined && lastByte !== 0x0a) yield Buffer.from('\n')
    }
  }
  const bytes = files.some(isCompressed)
    ? undefined
    : files.reduce((sum, file) => sum + statSync(file).size, 0)
  return { format, chunks: read(), bytes }
}

/**
 * Checks that an export can be written to `directory`.
 * @throws UsageError if the path exists and isn't an empty directory.
 */
export function checkExportPath(directory: string): void {
  if (
    existsSync(directory) &&
    (!statSync(directory).isDirectory() || readdirSync(directory).length > 0)
  )
    throw new UsageError(`${printable(directory)} already exists. Choose a new or empty directory`)
}

/**
 * Extracts an archive, which may come from a compromised host, into a directory that only the current
 * user can access. The files are written to a temporary directory, which is renamed once the export is
 * complete.
 */
export async function saveArchive(
  { format, chunks }: Archive,
  directory: string,
  signal: AbortSignal,
): Promise<void> {
  const target = resolve(directory)
  await mkdir(dirname(target), { recursive: true, mode: 0o700 })
  const partial = await mkdtemp(`${target}.partial-`)
  try {
    const files = join(partial, 'files')
    await mkdir(files)
    await (format === 'sql' ? saveDumps(chunks, files) : saveFiles(chunks, files, signal))
    await run(['chmod', '700', files])
    await renameDurably(files, target)
  } finally {
    await run(['chmod', '-R', 'u+rwX', partial]).catch(() => undefined)
    await rm(partial, { recursive: true, force: true })
  }
}

/** Returns true for a file from `pg_dump --format=custom`, which has no conventional name. */
function isCustomDump(path: string): boolean {
  const header = Buffer.alloc(5)
  const descriptor = openSync(path, 'r')
  using _ = { [Symbol.dispose]: () => closeSync(descriptor) }
  readSync(descriptor, header)
  return header.toString() === 'PGDMP'
}

async function saveFiles(
  chunks: Archive['chunks'],
  directory: string,
  signal: AbortSignal,
): Promise<void> {
  // `cat` reads the stream to its end, even after `tar` has finished. Otherwise an error that the host
  // reports after the end of the archive would go unnoticed.
  const extract = [
    'sh',
    '-c',
    'tar -x -f - -C "$0" --no-same-owner --no-same-permissions && cat >/dev/null',
    directory,
  ]
  await streamInput(
    chunks,
    io => run(extract, { ...io, env: TAR_ENV, failure: 'cannot write the files:' }),
    signal,
  )
  if ((await scanDirectory(directory)).hasDevice)
    throw new Error('the archive from the host contains a device node, so the host may be compromised')
}

async function saveDumps(chunks: Archive['chunks'], directory: string): Promise<void> {
  let file: { name: string; handle: FileHandle } | undefined
  try {
    for await (const { name, text } of splitDump(chunks)) {
      if (file?.name !== name) {
        await file?.handle.close()
        file = { name, handle: await open(join(directory, name), 'wx', 0o600) }
      }
      await file.handle.writeFile(text)
    }
  } finally {
    await file?.handle.close()
  }
}

/**
 * Returns the total size of a directory's files, and whether it contains a device node. Symlinks aren't
 * followed, and unreadable directories are skipped.
 */
async function scanDirectory(directory: string): Promise<{ bytes: number; hasDevice: boolean }> {
  const total = { bytes: 0, hasDevice: false }
  for await (const entry of await opendir(directory).catch(() => [])) {
    const path = join(directory, entry.name)
    const entryTotal = entry.isDirectory()
      ? await scanDirectory(path)
      : {
          bytes: (await lstat(path)).size,
          hasDevice: entry.isBlockDevice() || entry.isCharacterDevice(),
        }
    total.bytes += entryTotal.bytes
    total.hasDevice ||= entryTotal.hasDevice
  }
  return total
}
