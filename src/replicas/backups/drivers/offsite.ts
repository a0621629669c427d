/**
 * Copies this host's snapshots to the off-site repository (`backup.repository`). Others can modify that
 * repository, so every operation first lists the snapshots that it actually contains.
 */
import { createHash } from 'node:crypto'
import { type Clock, type Log, messageOf } from '../../../base/tools/index.ts'
import { byNewest, originalIdOf } from '../listing.ts'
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
const FORGET_MAX = 2_000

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

  async upload(snapshot: Snapshot, signal: AbortSignal): Promise<void> {
    const stored = await this.#list(signal)
    if (stored.some(each => originalIdOf(each) === snapshot.id)) return
    await this.#runResticCommand(['copy', snapshot.id], signal)
    this.#repository.catalog.offsite?.expected.unshift({ ...snapshot, original: snapshot.id })
  }

  async pruneAndCheck(signal: AbortSignal): Promise<void> {
    const expired = findExpiredSnapshots(DEFAULT_RETENTION, await this.#list(signal)).slice(
      0,
      FORGET_MAX,
    )
    // A failed deletion is just a warning, because the bucket may be append-only (the safest setup).
    if (expired.length > 0)
      await this.#runResticCommand(['forget', '--prune', ...expired.map(({ id }) => id)], signal).catch(
        failure =>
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
