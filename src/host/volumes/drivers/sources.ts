/** The sources of a volume's new contents. `deploy/host` adds one for snapshots. */
import { createWriteStream, statSync } from 'node:fs'
import { pipeline } from 'node:stream/promises'
import { Created, InspectedImage } from '../../../base/docker/index.ts'
import { BASH } from '../../../base/tools/index.ts'
import { revealPath, runConfined } from './app-directory.ts'
import { sanitizeImportedFiles, copyFiles, unpackFiles } from './confined-files.ts'
import type { Source } from './replacement.ts'
import { makeDirectory } from './snapshots.ts'
import type { Volumes } from './application-volumes.ts'
import { type ImportLayout, unpackImport } from './import-layout.ts'

/** A volume's contents as a stream: either a tar archive of its files, or a SQL dump. */
export interface Archive {
  readonly format: 'tar' | 'sql'
  readonly chunks: AsyncIterable<Buffer>
}

/**
 * A tar archive of files that a service wrote outside its volumes. `into` is the directory inside the
 * volume to which they are extracted.
 */
export interface WrittenArchive {
  readonly into: string
  readonly read: (signal: AbortSignal) => AsyncIterable<Buffer>
}

const PASSWD_BYTES_MAX = 2 ** 20
/**
 * A shell script that copies `/written` over `/files`. It first deletes the `-wal`, `-shm` and
 * `-journal` files of each file that it overwrites, because SQLite would otherwise apply the old
 * database's journal to the new database.
 */
const MERGE = String.raw`set -eo pipefail; cd /written
  find . -type f -print0 | while IFS= read -r -d '' file; do
    for log in "/files/$file"-{wal,shm,journal}; do [ ! -f "$log" ] || rm -- "$log"; done
  done
  cp -aT --remove-destination . /files`

/**
 * Returns a `Source` that stages an archive from another host, a snapshot or the user's machine.
 * @param owner the owner for a container's files, as `UID:GID`. Default: the owners recorded in the
 *   archive
 * @param layout for an archive from the user's machine
 */
export function createArchiveSource(
  { format, chunks }: Archive,
  owner?: string,
  layout?: ImportLayout,
): Source {
  return async ({ files, dump }, signal) => {
    if (format === 'sql')
      return await pipeline(chunks, createWriteStream(dump, { mode: 0o600 }), { signal })
    await (layout
      ? unpackImport(chunks, files, layout, signal)
      : unpackFiles(chunks, files, { signal }))
    await sanitizeImportedFiles(files, owner ? { ids: owner, mode: '755' } : undefined)
  }
}

/**
 * Returns a `Source` that stages a copy of the volume's current contents, so that a new image can be
 * tested on the copy. Everything that writes to the volume must have stopped.
 */
export function createVolumeCopySource(volumes: Volumes): Source {
  return async ({ volume, files }, signal) => {
    const { directory } = await volumes.open(volume)
    await volumes.assertNoWriter(volume)
    if (directory !== undefined) await copyFiles(directory, files, signal)
  }
}

/**
 * Returns a `Source` that stages a copy of the volume, and adds the files that services wrote outside
 * their volumes. Everything that writes to the volume or to those files must have stopped.
 *
 * Directories get their owners from the archives, so an archive of a container's files must have an
 * entry for `.`.
 */
export function createWrittenFilesSource(
  volumes: Volumes,
  archives: readonly WrittenArchive[],
): Source {
  return async (staged, signal) => {
    const { files, disk } = staged
    await createVolumeCopySource(volumes)(staged, signal)
    if (archives.length === 0) return
    const written = makeDirectory(`${disk}/written`)
    for (const { into, read } of archives) await unpackFiles(read(signal), written, { into, signal })
    await runConfined([...BASH, '-c', MERGE], {
      read: { '/written': written },
      write: { '/files': files },
      failure: 'cannot add the written files to the volume:',
      signal,
    })
  }
}

/**
 * Returns the owner for imported files as `UID:GID`, because the owners on the user's machine are
 * meaningless in a container. The result is the owner of the volume's current directory or, if that is
 * root, the user that the container runs as.
 * @throws if the image has no such user, or an error from Docker
 */
export async function resolveImportOwner(
  volumes: Volumes,
  volume: string,
  { image, user }: { readonly image: string; readonly user: string | undefined },
): Promise<string> {
  const { docker } = volumes
  const { directory } = await volumes.inspect(volume)
  const { uid, gid } = directory ? statSync(revealPath(directory)) : { uid: 0, gid: 0 }
  if (uid !== 0) return `${uid}:${gid}`
  const { Config } = await docker.requestJson(
    'GET',
    `/images/${encodeURIComponent(image)}/json`,
    InspectedImage,
  )
  const [name = '', group = ''] = (user || Config?.User || '0').split(':')
  const { Id } = await docker.requestJson('POST', '/containers/create', Created, {
    body: { Image: image, Cmd: ['true'] },
  })
  let passwd = ''
  try {
    const query = { path: '/etc/passwd' }
    const archive = await docker.stream('GET', `/containers/${Id}/archive`, { query }).catch(() => [])
    for await (const chunk of archive) if ((passwd += chunk).length > PASSWD_BYTES_MAX) break
  } finally {
    // The container never ran, so its volumes hold no data and can be deleted.
    await docker.execute('DELETE', `/containers/${Id}`, { query: { v: 1 } })
  }
  // Also split at NUL, because `/etc/passwd` is still wrapped in a tar archive, whose header and
  // padding end with NUL bytes.
  const rows = passwd.split(/[\0\n]/).map(line => line.split(':'))
  const [, , ownUid = name, ownGid = '0'] =
    rows.find(row => row.length === 7 && [row[0], row[2]].includes(name)) ?? []
  if (!/^\d+$/.test(ownUid)) throw new Error(`the image ${image} has no user ${name}`)
  return `${ownUid}:${/^\d+$/.test(group) ? group : ownGid}`
}
