/**
 * Reads and restores restic snapshots. Their contents are untrusted, because a snapshot may come from a
 * compromised host. Corrupted data is detected by restic, which verifies the hash of everything that it
 * reads.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { BASH, streamOutput } from '../../../base/tools/index.ts'
import {
  applyFileChanges,
  sanitizeImportedFiles,
  type AppDirectory,
  runConfined,
  type Volumes,
} from '../../../host/volumes/index.ts'
import { CONVERT_SNAPSHOT_LAYOUT } from '../../migrations/index.ts'
import type { Location, Snapshot } from '../schema.ts'
import type { Repository } from './repository.ts'
import { RESTIC, runResticConfined, runRestic } from './restic.ts'

/**
 * The Linux capabilities that restic needs to restore device nodes (`mknod`) and files with file
 * capabilities (`setfcap`), both of which a container can create. `sanitizeImportedFiles` removes both
 * afterwards.
 */
const RESTORE_CAPABILITIES = ['mknod', 'setfcap']
/**
 * A script that adds the sparse files and SQLite databases that `copy-special-files.sh` stored
 * separately, which it only does for a volume. The databases are copied instead of moved, because they are on a different mount. Their
 * directories are already in `/files`, and must keep their owners and modes.
 */
const ADD_COPIES = `cd copies && { [ -e sparse.tar ] || exit 0; } && tar -xf sparse.tar -C /files --numeric-owner --xattrs --same-owner --same-permissions &&
  cd sqlite && find . -type f -print0 | tar --create --null --no-recursion -T - --hard-dereference --numeric-owner --xattrs |
  tar --extract -C /files --numeric-owner --xattrs --same-owner --same-permissions`

/**
 * Streams the SQL from a snapshot that contains a database dump.
 * @throws `ProgramError` if restic fails.
 */
export function readDump(location: Location, id: string, signal: AbortSignal): AsyncGenerator<Buffer> {
  return readFile(location, id, '/dump.sql', signal)
}

/**
 * Restores a snapshot into the empty directory `files`. The caller must hold the repository's lock.
 * @param offsite The location of `backup.repository`, if the snapshot should be fetched from there.
 * @param priority A command prefix for restic, such as `LOW_PRIORITY`.
 * @throws `ProgramError` if the restore fails.
 */
export async function restoreFiles(
  { repository, volumes }: { readonly repository: Repository; readonly volumes: Volumes },
  {
    id,
    changes,
    offsite,
    priority = [],
  }: Pick<Snapshot, 'id' | 'changes'> & {
    offsite?: Location | undefined
    priority?: readonly string[]
  },
  files: AppDirectory,
  signal: AbortSignal,
): Promise<void> {
  await using fetched = offsite && (await fetchSnapshot(repository, offsite, id, signal))
  await using target = await volumes.snapshots.createTemporaryDirectory()
  const restore = [
    ...priority,
    ...RESTIC,
    'restore',
    '--no-lock',
    '--target=/tmp',
    fetched ? 'latest' : id,
  ]
  await runResticConfined(fetched?.location ?? repository.locate(id), restore, {
    temporary: target.directory,
    write: { '/tmp/files': files },
    capabilities: RESTORE_CAPABILITIES,
    signal,
  })
  const script = ['cd /snapshot', CONVERT_SNAPSHOT_LAYOUT, ADD_COPIES].join(' && ')
  await runConfined([...BASH, '-o', 'pipefail', '-c', script], {
    write: { '/snapshot': target.directory, '/files': files },
    failure: 'cannot restore the databases and sparse files:',
    signal,
  })
  if (changes !== undefined) {
    const archive = readFile(offsite ?? repository.locate(id), changes, '/changes.tar', signal)
    await applyFileChanges(volumes, archive, files, signal)
  }
  await sanitizeImportedFiles(files)
}

function readFile(
  location: Location,
  id: string,
  path: string,
  signal: AbortSignal,
): AsyncGenerator<Buffer> {
  const command = [...RESTIC, 'dump', '--no-lock', id, path]
  return streamOutput(io => runRestic(location, command, io), signal)
}

/**
 * Copies an off-site snapshot into a temporary local repository, because restic has no network access
 * while it writes an application's files.
 */
async function fetchSnapshot(
  repository: Repository,
  offsite: Location,
  id: string,
  signal: AbortSignal,
) {
  const directory = await mkdtemp(`${repository.makeWorkDirectory()}/fetched.`)
  const remove = () => rm(directory, { recursive: true, force: true })
  const location = { ...offsite, repository: directory }
  const env = { RESTIC_FROM_REPOSITORY: offsite.repository, RESTIC_FROM_PASSWORD: offsite.password }
  try {
    await runRestic(location, [...RESTIC, 'init'], { signal })
    await runRestic(location, [...RESTIC, 'copy', '--no-lock', id], {
      env: { ...env, TMPDIR: directory },
      signal,
    })
  } catch (failure) {
    await remove()
    throw failure
  }
  return { location, [Symbol.asyncDispose]: remove }
}
