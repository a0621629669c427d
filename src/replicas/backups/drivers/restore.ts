/** Reads restic's snapshots. A snapshot may come from a compromised host, and restic checks the hash of everything that it reads. */
import { mkdtemp, rm } from 'node:fs/promises'
import { streamOutput } from '../../../base/tools/index.ts'
import {
  adoptFiles,
  type AppDirectory,
  runConfined,
  type Volumes,
} from '../../../host/volumes/index.ts'
import type { Location } from '../schema.ts'
import type { Repository } from './repository.ts'
import { RESTIC, runConfinedOn, runOn } from './restic.ts'

/** A container can create device nodes and file capabilities, and restic would fail on them. `adoptFiles` deletes the devices. */
const RESTORE_CAPABILITIES = ['mknod', 'setfcap']
/** See `copy-special-files.sh`. The databases are copied over, because they are on another mount. */
const ADD_COPIES = `cd /copies && tar -xf sparse.tar -C /files --numeric-owner --xattrs --same-owner --same-permissions &&
  cd sqlite && find . -type f -exec cp -a --parents --no-preserve=links --remove-destination -t /files {} +`

/** Streams the SQL text of a snapshot that is a dump. @throws ProgramError */
export function readDump(location: Location, id: string, signal: AbortSignal): AsyncGenerator<Buffer> {
  const command = [...RESTIC, 'dump', '--no-lock', id, '/dump.sql']
  return streamOutput(io => runOn(location, command, io), signal)
}

/**
 * Fills an empty directory with the files of a snapshot. Needs the repository's lock.
 * @param offsite the location of `backup.repository`, if the snapshot is there
 * @throws ProgramError
 */
export async function restoreFiles(
  { repository, volumes }: { readonly repository: Repository; readonly volumes: Volumes },
  { id, offsite }: { readonly id: string; readonly offsite?: Location | undefined },
  files: AppDirectory,
  signal: AbortSignal,
): Promise<void> {
  await using fetched = offsite && (await fetchSnapshot(repository, offsite, id, signal))
  await using target = await volumes.snapshots.temporary()
  await using copies = await volumes.snapshots.temporary()
  const restore = [...RESTIC, 'restore', '--no-lock', '--target=/tmp', fetched ? 'latest' : id]
  await runConfinedOn(fetched?.location ?? repository.location, restore, {
    temporary: target.directory,
    write: { '/tmp/files': files, '/tmp/copies': copies.directory },
    capabilities: RESTORE_CAPABILITIES,
    signal,
  })
  await runConfined(['sh', '-c', ADD_COPIES], {
    read: { '/copies': copies.directory },
    write: { '/files': files },
    failure: 'cannot restore the databases and sparse files:',
    signal,
  })
  await adoptFiles(files)
}

/** Copies a snapshot into a temporary repository, because restic gets no network while it writes an application's files. */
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
    await runOn(location, [...RESTIC, 'init'], { signal })
    await runOn(location, [...RESTIC, 'copy', '--no-lock', id], {
      env: { ...env, TMPDIR: directory },
      signal,
    })
  } catch (failure) {
    await remove()
    throw failure
  }
  return { location, [Symbol.asyncDispose]: remove }
}
