/** Backs up into this host's inbox on its backup host (see `inbox.ts`). */
import { mkdirSync, rmSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { NotFoundError } from '../../../cluster/api/index.ts'
import type { Peers } from '../../../cluster/peers/index.ts'
import type { Location } from '../schema.ts'
import { deriveToken, PIECE_TIMEOUT_MS, resolveRepositoryPath } from './pieces.ts'
import type { Repository } from './repository.ts'
import { type RemoteFiles, withRemoteRepository } from './rest-server.ts'
import { RESTIC, runRestic } from './restic.ts'

/** The backup host fetches a whole file, of about 16 MiB, before it responds. */
const FILE_TIMEOUT_MS = 600_000

interface BackupHost {
  readonly peers: Pick<Peers, 'ask'>
  readonly node: string
  /** The key that this host shares with the backup host. */
  readonly key: string
}

export function isInInbox(
  repository: Repository,
  host: BackupHost,
  path: string,
  signal: AbortSignal,
): Promise<boolean> {
  return connect(repository, host, signal)
    .read({ path, offset: 0, length: 1 })
    .then(
      () => true,
      failure => (failure instanceof NotFoundError ? false : Promise.reject(failure)),
    )
}

/** Calls `work` with the location of the inbox, and creates the inbox first if necessary. */
export async function withInbox<T>(
  repository: Repository,
  host: BackupHost,
  signal: AbortSignal,
  work: (inbox: Location, signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const exists = await isInInbox(repository, host, 'config', signal)
  return await withRemoteRepository(
    connect(repository, host, signal),
    signal,
    async (address, limited) => {
      const inbox = { repository: address, password: repository.location.password }
      if (!exists) await runRestic(inbox, [...RESTIC, 'init'], { signal: limited })
      return await work(inbox, limited)
    },
  )
}

function connect(
  repository: Repository,
  { peers, node, key }: BackupHost,
  signal: AbortSignal,
): RemoteFiles {
  const request = {
    application: repository.application,
    token: deriveToken('push', key),
  }
  return {
    read: piece =>
      peers.ask(
        node,
        'GET /internal/backup-file',
        { ...request, ...piece },
        { signal, timeoutMs: PIECE_TIMEOUT_MS },
      ),
    unlock: path =>
      peers.ask(node, 'POST /internal/backup-file', { ...request, path, isUnlock: true }, { signal }),
    async add(path, contents) {
      const outgoing = resolveRepositoryPath(repository.paths.outgoing, path)
      mkdirSync(dirname(outgoing), { recursive: true, mode: 0o700 })
      try {
        await writeFile(outgoing, contents)
        const options = { signal, timeoutMs: FILE_TIMEOUT_MS }
        await peers.ask(
          node,
          'POST /internal/backup-file',
          { ...request, path, isUnlock: false },
          options,
        )
      } finally {
        rmSync(outgoing, { force: true })
      }
    },
  }
}
