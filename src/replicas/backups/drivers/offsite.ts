/** Keeps this host's snapshots in `backup.repository`. Others can change that place, so each run looks at what it really has. */
import { createHash } from 'node:crypto'
import { type Clock, type Log, messageOf } from '../../../base/tools/index.ts'
import { byNewest, idOf } from '../listing.ts'
import { expiredBy, USUAL } from '../retention.ts'
import type { Location, Snapshot } from '../schema.ts'
import type { Repository } from './repository.ts'
import { IN_BACKGROUND, listSnapshots, RESTIC, runOn, withoutStaleLocks } from './restic.ts'

interface OffsiteDeps {
  readonly clock: Clock
  readonly log: Log
  readonly ip: string
}

/** One command line has room for this many IDs. */
const FORGET_MAX = 2_000

/** All methods need the repository's lock, and throw ProgramError. */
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
    if (stored.some(each => idOf(each) === snapshot.id)) return
    await this.#run(['copy', snapshot.id], signal)
    this.#repository.catalog.offsite?.expected.unshift({ ...snapshot, original: snapshot.id })
  }

  async thinAndCheck(signal: AbortSignal): Promise<void> {
    const expired = expiredBy(USUAL, await this.#list(signal)).slice(0, FORGET_MAX)
    // A bucket in which the hosts can only add is the safest kind, so a failure to delete is not an error.
    if (expired.length > 0)
      await this.#run(['forget', '--prune', ...expired.map(({ id }) => id)], signal).catch(failure =>
        this.#deps.log.warn(
          { application: this.#repository.application, reason: messageOf(failure) },
          'cannot delete old snapshots in backup.repository',
        ),
      )
    await this.#run(['check'], signal)
  }

  /** Lists this host's snapshots there, and records in the catalog if any are missing that retention would have kept. */
  async #list(signal: AbortSignal): Promise<Snapshot[]> {
    const { application, catalog } = this.#repository
    const all = await listSnapshots(this.#location, application, signal)
    const stored = this.#repository.withPins(all.filter(({ ip }) => ip === this.#deps.ip))
    const place = createHash('sha256').update(this.#location.repository).digest('hex')
    const before = catalog.offsite?.place === place ? catalog.offsite : undefined
    const ids = new Set(stored.map(idOf))
    const gone = this.#repository.withPins(
      (before?.expected ?? []).filter(each => !ids.has(idOf(each))),
    )
    const expired = new Set(expiredBy(USUAL, [...stored, ...gone].sort(byNewest)))
    const isMissing = gone.some(each => !expired.has(each))
    catalog.offsite = {
      place,
      expected: stored.filter(each => !expired.has(each)),
      missingAtMs: isMissing ? Math.floor(this.#deps.clock.wallMs()) : before?.missingAtMs,
    }
    return stored
  }

  async #run(args: readonly string[], signal: AbortSignal): Promise<void> {
    const { repository, password } = this.#repository.location
    const TMPDIR = this.#repository.makeWorkDirectory()
    const env = { RESTIC_FROM_REPOSITORY: repository, RESTIC_FROM_PASSWORD: password, TMPDIR }
    await withoutStaleLocks(this.#location, signal, () =>
      runOn(this.#location, [...IN_BACKGROUND, ...RESTIC, ...args], { env, signal }),
    )
  }
}
