/**
 * Copies this host's snapshots to the off-site repository (`backup.repository`). Others can modify that
 * repository, so every operation first lists the snapshots that it actually contains.
 */
import { createHash } from 'node:crypto'
import { type Clock, type Log, messageOf } from '../../../base/tools/index.ts'
import { byNewest, listResticIds, originalIdOf } from '../listing.ts'
import { findExpiredSnapshots, DEFAULT_RETENTION } from '../retention.ts'
import type { Location, Snapshot } from '../schema.ts'
import type { Repository } from './repository.ts'
import { LOW_PRIORITY, listSnapshots, RESTIC, runRestic, retryIfLocked } from './restic.ts'

interface OffsiteDeps {
  readonly clock: Clock
  readonly log: Log
  readonly ip: string
}

/**
 * The maximum number of snapshot IDs to pass to one `restic forget`, so that they fit on the command
 * line.
 */
const FORGET_MAX = 1_000
const CLEAN_UP_MS = 10_000

/**
 * The off-site repository of one application. The caller must hold the local repository's lock. All
 * methods throw `ProgramError` if restic fails.
 */
export class Offsite {
  readonly #repository: Repository
  readonly #location: Location
  readonly #deps: OffsiteDeps

  constructor(repository: Repository, location: Location, deps: OffsiteDeps) {
    this.#repository = repository
    this.#location = location
    this.#deps = deps
  }

  async has({ id }: Snapshot, signal: AbortSignal): Promise<boolean> {
    return (await this.#list(signal)).some(each => originalIdOf(each) === id)
  }

  async upload(snapshot: Snapshot, signal: AbortSignal): Promise<void> {
    if (await this.has(snapshot, signal)) return
    // One command for each part, because restic doesn't copy snapshots in the order of its arguments.
    for (const id of listResticIds(snapshot)) await this.#runResticCommand(['copy', id], signal)
    this.#repository.catalog.offsite?.expected.unshift({ ...snapshot, original: snapshot.id })
  }

  /** Calls `make`, which must take the snapshot directly in this repository, and returns it with its IDs. */
  async add(
    { volume, atMs }: Omit<Snapshot, 'id'>,
    make: () => Promise<void>,
    signal: AbortSignal,
  ): Promise<Snapshot> {
    const [made] = await Promise.allSettled([retryIfLocked(this.#location, signal, make)])
    // The snapshot must be found and removed even if the task was canceled, because it may lack its changes.
    const limited = made.status === 'fulfilled' ? signal : AbortSignal.timeout(CLEAN_UP_MS)
    const all = await listSnapshots(this.#location, this.#repository.application, limited)
    const stored = all.find(
      each => each.ip === this.#deps.ip && each.volume === volume && each.atMs === atMs,
    )
    if (made.status === 'rejected') {
      if (stored) await this.#runResticCommand(['forget', stored.id], limited).catch(() => undefined)
      throw made.reason
    }
    if (stored === undefined) throw new Error('restic did not save a snapshot')
    this.#repository.catalog.offsite?.expected.unshift(stored)
    return stored
  }

  async pruneAndCheck(signal: AbortSignal): Promise<void> {
    const expired = findExpiredSnapshots(DEFAULT_RETENTION, await this.#list(signal)).slice(
      0,
      FORGET_MAX,
    )
    // A failed deletion is just a warning, because the bucket may be append-only (the safest setup).
    if (expired.length > 0)
      await this.#runResticCommand(
        ['forget', '--prune', ...expired.flatMap(listResticIds)],
        signal,
      ).catch(failure =>
        this.#deps.log.warn(
          { application: this.#repository.application, reason: messageOf(failure) },
          'cannot delete old snapshots in backup.repository',
        ),
      )
    await this.#runResticCommand(['check'], signal)
  }

  /**
   * Lists this host's snapshots in the off-site repository. If a snapshot has disappeared although the
   * retention policy would have kept it, records that in the catalog.
   */
  async #list(signal: AbortSignal): Promise<Snapshot[]> {
    const { application, catalog } = this.#repository
    const all = await listSnapshots(this.#location, application, signal)
    const stored = this.#repository.withPins(all.filter(({ ip }) => ip === this.#deps.ip))
    const place = createHash('sha256').update(this.#location.repository).digest('hex')
    const before = catalog.offsite?.place === place ? catalog.offsite : undefined
    const ids = new Set(stored.map(originalIdOf))
    const gone = this.#repository.withPins(
      (before?.expected ?? []).filter(each => !ids.has(originalIdOf(each))),
    )
    const expired = new Set(
      findExpiredSnapshots(DEFAULT_RETENTION, [...stored, ...gone].sort(byNewest)),
    )
    const isMissing = gone.some(each => !expired.has(each))
    catalog.offsite = {
      place,
      expected: stored.filter(each => !expired.has(each)),
      missingAtMs: isMissing ? Math.floor(this.#deps.clock.wallMs()) : before?.missingAtMs,
    }
    return stored
  }

  async #runResticCommand(args: readonly string[], signal: AbortSignal): Promise<void> {
    const { repository, password } = this.#repository.location
    const TMPDIR = this.#repository.makeWorkDirectory()
    const env = { RESTIC_FROM_REPOSITORY: repository, RESTIC_FROM_PASSWORD: password, TMPDIR }
    await retryIfLocked(this.#location, signal, () =>
      runRestic(this.#location, [...LOW_PRIORITY, ...RESTIC, ...args], { env, signal }),
    )
  }
}
