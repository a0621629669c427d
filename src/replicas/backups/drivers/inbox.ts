/**
 * The backup host's side of a direct backup (docs/decisions/0074). A host without room for a local copy
 * backs up into its *inbox*, a repository on its backup host to which it can only add files. Even added
 * files can damage a repository, so the backup host keeps each finished snapshot as a repository of its
 * own, made of hard links, which the other host can't reach.
 */
import { randomUUID } from 'node:crypto'
import { existsSync, mkdirSync, rmSync, statfsSync } from 'node:fs'
import { link, writeFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { syncDirectory } from '../../../base/tools/index.ts'
import { RefusedError } from '../../../cluster/api/index.ts'
import { listResticIds } from '../listing.ts'
import type { Snapshot } from '../schema.ts'
import { listDirectory, type ReadPiece, readPieces, resolveRepositoryPath } from './pieces.ts'
import type { Repository } from './repository.ts'
import { LOW_PRIORITY, RESTIC, retryIfLocked, runRestic } from './restic.ts'

/** The fraction of the disk that must stay free for the backup host's own services. */
const FREE_SHARE_MIN = 1 / 10
/** An inbox is pruned once it has this many snapshots. It only needs the latest ones, as restic's parents. */
const SNAPSHOTS_MAX = 48
const UPLOAD_PREFIX = 'upload.'

export class Inbox {
  readonly directory: string
  readonly #repository: Repository
  readonly #password: string

  /** @param ip the address of the host that backs up into the inbox, whose `password` the inbox has too */
  constructor(repository: Repository, ip: string, password: string) {
    this.#repository = repository
    this.#password = password
    this.directory = `${repository.paths.inboxes}/${encodeURIComponent(ip)}`
  }

  /**
   * Fetches a file from the other host, and adds it. A file that exists is left as it is.
   * @throws RefusedError if the disk is too full, or the error of `read`
   */
  async add(path: string, read: ReadPiece): Promise<void> {
    const target = resolveRepositoryPath(this.directory, path)
    if (existsSync(target)) return
    mkdirSync(dirname(target), { recursive: true, mode: 0o700 })
    const { blocks, bavail } = statfsSync(this.directory)
    if (bavail < blocks * FREE_SHARE_MIN)
      throw new RefusedError('less than a tenth of the disk of the backup host is free')
    async function* contents() {
      for await (const { data } of readPieces(read, path)) yield data
    }
    const upload = `${this.directory}/${UPLOAD_PREFIX}${randomUUID()}`
    try {
      await writeFile(upload, contents(), { mode: 0o400, flush: true })
      await link(upload, target)
      await syncDirectory(dirname(target))
    } finally {
      rmSync(upload, { force: true })
    }
  }

  /** @throws RefusedError unless `path` is a lock */
  unlock(path: string): void {
    if (!path.startsWith('locks/')) throw new RefusedError('only a lock can be removed from an inbox')
    rmSync(`${this.directory}/${path}`, { force: true })
  }

  /** Adds a finished snapshot to this host's catalog. The caller must hold the repository's lock. */
  async keep(snapshot: Snapshot): Promise<void> {
    await this.#repository.addLinked(snapshot, this.#password, async to => {
      const listFiles = (directory: string) =>
        listDirectory(`${this.directory}/${directory}`).map(name => `${directory}/${name}`)
      // The index comes before the data, because a running backup adds them in the opposite order.
      const paths = [
        'config',
        ...listResticIds(snapshot).map(id => `snapshots/${id}`),
        ...['keys', 'index'].flatMap(listFiles),
        ...listFiles('data').flatMap(listFiles),
      ]
      for (const directory of new Set(paths.map(dirname)))
        mkdirSync(`${to}/${directory}`, { recursive: true })
      for (const path of paths) await link(`${this.directory}/${path}`, `${to}/${path}`)
    })
  }

  /**
   * Deletes the data that only older snapshots use. restic's lock keeps this apart from a running backup.
   * @throws ProgramError
   */
  async prune(signal: AbortSignal, snapshotsMax = SNAPSHOTS_MAX): Promise<void> {
    if (listDirectory(`${this.directory}/snapshots`).length < snapshotsMax) return
    const location = { repository: this.directory, password: this.#password }
    const command = [
      ...LOW_PRIORITY,
      ...RESTIC,
      'forget',
      '--keep-last=1',
      '--prune',
      '--max-unused=25%',
    ]
    const env = { TMPDIR: this.#repository.makeWorkDirectory() }
    await retryIfLocked(location, signal, () => runRestic(location, command, { env, signal }))
    for (const name of listDirectory(this.directory))
      if (name.startsWith(UPLOAD_PREFIX)) rmSync(`${this.directory}/${name}`, { force: true })
  }
}
