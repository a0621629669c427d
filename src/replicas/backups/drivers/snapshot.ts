/** Makes a consistent snapshot of one volume, while its services write. */
import { createHash } from 'node:crypto'
import { Readable } from 'node:stream'
import { assert, BASH } from '../../../base/tools/index.ts'
import {
  type AppDirectory,
  type Container,
  copySpecialFiles,
  inDatabase,
  isDumped,
  listFiles,
  type Volumes,
  whilePaused,
} from '../../../host/volumes/index.ts'
import type { Snapshot } from '../schema.ts'
import type { Repository } from './repository.ts'
import { IN_BACKGROUND, optionsFor, RESTIC, runConfinedOn, UNSHARED } from './restic.ts'

interface Source {
  readonly volumes: Volumes
  readonly directory: AppDirectory
  /** The database server. Only the method `files` needs none. */
  readonly container: Container | undefined
  /** True ends a dump as soon as it blocks a query. */
  readonly yields: boolean
}

/** restic would save the beginning of a failed dump, so it is killed before its input ends. */
const DUMP = '{ "${@:1:$0}" || kill -KILL 0; } | "${@:$0+1}"'
/** restic's status is 3 if it couldn't read a file, which is no fault if the file has only vanished in the meantime. */
const BACK_UP_FILES = `cat >/tmp/exclude; status=0
  "$@" --exclude-file=/tmp/exclude files copies 2>/tmp/errors || status=$?
  if [ $status = 3 ] && ! grep -qvE ': no such file or directory$|^Warning|^$' /tmp/errors; then exit 0; fi
  tail -n 5 /tmp/errors >&2; exit $status`
/** These files change although the data doesn't. */
const RESTLESS = /-shm$|(^|\/)pg_stat_tmp(\/|$)/

/** Returns the disk space of a volume's files in bytes, and a digest that changes with any write. */
export async function scanVolume(directory: AppDirectory, nowMs: number, signal: AbortSignal) {
  const hash = createHash('sha256')
  let total = 0
  for await (const { rawPath, type, bytes, allocatedBytes, changedMs } of listFiles(
    { '': directory },
    signal,
  )) {
    if (RESTLESS.test(rawPath) || (bytes === 0 && rawPath.endsWith('-wal'))) continue
    hash.update(type === 'd' ? `${rawPath}\0` : `${bytes} ${changedMs} ${rawPath}\0`)
    if (type === 'd') continue
    total += allocatedBytes
    // A second write in the same tick of the kernel's clock would not change the time.
    if (changedMs > nowMs - 1_000) hash.update(String(nowMs))
  }
  return { digest: hash.digest('hex'), bytes: total }
}

/** @throws ProgramError, or the reason of the signal. The catalog then has no new snapshot */
export async function takeSnapshot(
  repository: Repository,
  snapshot: Omit<Snapshot, 'id'>,
  source: Source,
  signal: AbortSignal,
): Promise<void> {
  const { method } = snapshot
  const { container, yields } = source
  const backUp = [...RESTIC, 'backup', ...optionsFor(repository.application, snapshot)]
  const copyFiles = (...priority: string[]) =>
    backUpFiles(repository, source, [...priority, ...backUp], signal)
  if (method === 'files') return await repository.add(snapshot, () => copyFiles(...IN_BACKGROUND))
  assert(container !== undefined, 'a database is copied through its container')
  if (isDumped(method)) {
    const dump = [...IN_BACKGROUND, ...inDatabase(container, method, 'dump', yields ? 'yield' : '')]
    const store = [...IN_BACKGROUND, ...backUp, '--stdin', '--stdin-filename=dump.sql']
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
  await copyFiles(...IN_BACKGROUND) // so that the pause covers only the files that change from now on
  await repository.add(snapshot, () => whilePaused(container, copyFiles))
}

/**
 * Returns a line for restic's `--exclude-file` that matches one path and nothing else. restic has no option for literal
 * paths: it reads lines, trims them, expands `$`, and matches them as patterns.
 * @param path as Latin-1, and so is the result
 */
export function literalPattern(path: string): string {
  const allButNewline = Buffer.from('\x01-\x09\x0b-\u{10ffff}').toString('latin1')
  const escaped = path
    .replace(/[[\]*?\\]/g, '\\$&')
    .replaceAll('$', () => '[$]')
    .replaceAll('\n', `[^${allButNewline}]`)
  return `${escaped}/` // the slash protects white space at the end, and restic then drops it
}

/** A snapshot has the directories `files` and `copies`. See `copy-special-files.sh`. */
async function backUpFiles(
  repository: Repository,
  { volumes, directory }: Source,
  command: readonly string[],
  signal: AbortSignal,
): Promise<void> {
  await repository.create(signal)
  await using copies = await volumes.snapshots.temporary()
  await using temporary = await volumes.snapshots.temporary()
  const replaced = await copySpecialFiles(directory, copies.directory, signal)
  const patterns = replaced.map(path => `${literalPattern(`/files${path.slice(1)}`)}\n`)
  await runConfinedOn(repository.location, ['sh', '-c', BACK_UP_FILES, 'restic', ...command], {
    temporary: temporary.directory,
    read: { '/files': directory, '/copies': copies.directory },
    input: Readable.from([Buffer.from(patterns.join(''), 'latin1')]),
    signal,
  })
}
