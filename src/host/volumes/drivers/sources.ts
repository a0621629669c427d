/** The sources of a volume's new contents. `deploy/host` adds one for snapshots. */
import { createWriteStream, statSync } from 'node:fs'
import { pipeline } from 'node:stream/promises'
import { Created, InspectedImage } from '../../../base/docker/index.ts'
import { BASH } from '../../../base/tools/index.ts'
import { revealPath, runConfined } from './app-directory.ts'
import { adoptFiles, copyFiles, unpackFiles } from './files.ts'
import type { Source } from './replacement.ts'
import { makeDirectory } from './snapshots.ts'
import type { Volumes } from './volumes.ts'

/** A volume's contents on their way: a tar archive of its files, or the SQL text of a dump. */
export interface Archive {
  readonly format: 'tar' | 'sql'
  readonly chunks: AsyncIterable<Buffer>
}

/** Files that a service wrote outside its volumes, as a tar archive, and the directory in the volume that gets them. */
export interface WrittenArchive {
  readonly into: string
  readonly read: (signal: AbortSignal) => AsyncIterable<Buffer>
}

const PASSWD_BYTES_MAX = 2 ** 20
/** SQLite would apply the log of a database that is overwritten to the one that takes its place. */
const MERGE = String.raw`set -eo pipefail; cd /written
  find . -type f -print0 | while IFS= read -r -d '' file; do
    for log in "/files/$file"-{wal,shm,journal}; do [ ! -f "$log" ] || rm -- "$log"; done
  done
  cp -aT --remove-destination . /files`

/**
 * Stages an archive from another host, a snapshot or the operator's machine.
 * @param owner `UID:GID` for a container's files. Default: the owners in the archive
 */
export function fromArchive({ format, chunks }: Archive, owner?: string): Source {
  return async ({ files, dump }, signal) => {
    if (format === 'sql')
      return await pipeline(chunks, createWriteStream(dump, { mode: 0o600 }), { signal })
    await unpackFiles(chunks, files, { signal })
    await adoptFiles(files, owner ? { ids: owner, mode: '755' } : undefined)
  }
}

/** Stages a copy of the volume itself, on which a new image can be tried. Its writers must have stopped. */
export function fromItself(volumes: Volumes): Source {
  return async ({ volume, files }, signal) => {
    const { directory } = await volumes.open(volume)
    await volumes.assertNoWriter(volume)
    if (directory !== undefined) await copyFiles(directory, files, signal)
  }
}

/**
 * Stages a copy of the volume with written files on top of it. The writers of both must have stopped. Directories get
 * their owners from the archives, so an archive of a container's files must have an entry for `.`.
 */
export function fromWrittenFiles(volumes: Volumes, archives: readonly WrittenArchive[]): Source {
  return async (staged, signal) => {
    const { files, disk } = staged
    await fromItself(volumes)(staged, signal)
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
 * Returns the `UID:GID` that imported files get, because the owners on the operator's machine mean nothing in a
 * container. That is the owner of the volume's present directory, or else the user that the container runs as.
 * @throws Docker's errors
 */
export async function ownerOfImport(
  volumes: Volumes,
  volume: string,
  { image, user }: { readonly image: string; readonly user: string | undefined },
): Promise<string> {
  const { docker } = volumes
  const { directory } = await volumes.inspect(volume)
  const { uid, gid } = directory ? statSync(revealPath(directory)) : { uid: 0, gid: 0 }
  if (uid !== 0) return `${uid}:${gid}`
  const { Config } = await docker.ask(
    'GET',
    `/images/${encodeURIComponent(image)}/json`,
    InspectedImage,
  )
  const [name = '', group = ''] = (user || Config?.User || '0').split(':')
  const { Id } = await docker.ask('POST', '/containers/create', Created, {
    body: { Image: image, Cmd: ['true'] },
  })
  let passwd = ''
  try {
    const query = { path: '/etc/passwd' }
    const archive = await docker.stream('GET', `/containers/${Id}/archive`, { query }).catch(() => [])
    for await (const chunk of archive) if ((passwd += chunk).length > PASSWD_BYTES_MAX) break
  } finally {
    await docker.tell('DELETE', `/containers/${Id}`, { query: { v: 1 } }) // it never ran, so its volumes are empty
  }
  // The file is inside a tar archive, whose header and padding end with NUL.
  const rows = passwd.split(/[\0\n]/).map(line => line.split(':'))
  const [, , ownUid = name, ownGid = '0'] =
    rows.find(row => row.length === 7 && [row[0], row[2]].includes(name)) ?? []
  if (!/^\d+$/.test(ownUid)) throw new Error(`the image ${image} has no user ${name}`)
  return `${ownUid}:${/^\d+$/.test(group) ? group : ownGid}`
}
