/** Runs one task within the limits of time and of the disk, and notes its end in the catalog. */
import { statfsSync } from 'node:fs'
import { type Clock, messageOf, poll, Scope, shorten, toOneLine } from '../../../base/tools/index.ts'
import { type Disk, expiredBy, makeRoom, roomOn, type Store, USUAL } from '../retention.ts'
import type { Problem } from '../schema.ts'
import { NO_ROOM } from '../sentences.ts'
import type { Repository } from './repository.ts'
import { DamagedError, type Task } from './tasks.ts'

/** A task that hangs must become an alert. The rate is that of a slow line. */
const TIME_LIMIT = { ms: 300_000, bytesPerMs: 1_000, msMax: 12 * 3_600_000 }
const WATCH_MS = 250
/** A task ends this far before the limit, because it writes on between two looks. */
const MARGIN = { share: 0.02, bytesMax: 256 * 2 ** 20 }
/** A prune reads all snapshots, so it waits until so many have expired. */
const EXPIRED_MIN = 4

class NoRoomError extends Error {}

export class TaskRun {
  readonly #repository: Repository
  readonly #all: readonly Repository[]
  readonly #clock: Clock
  readonly #cancelled: AbortSignal
  readonly #timeout = new AbortController()
  readonly #signal: AbortSignal
  #neededBytes = 0

  /** @param all the repositories of this host */
  constructor(repository: Repository, all: readonly Repository[], clock: Clock, signal: AbortSignal) {
    this.#repository = repository
    this.#all = all
    this.#clock = clock
    this.#cancelled = signal
    this.#signal = AbortSignal.any([signal, this.#timeout.signal])
  }

  /** Needs the repository's lock. A cancelled task stays due. @throws if the catalog cannot be saved */
  async run(task: Task): Promise<void> {
    const [repository, clock, signal] = [this.#repository, this.#clock, this.#signal]
    const [last, startMs, beginMs] = [
      repository.catalog.runs[task.name],
      Math.floor(clock.wallMs()),
      clock.nowMs(),
    ]
    const limitFor = (bytes: number) =>
      clock.after(Math.min(TIME_LIMIT.msMax, TIME_LIMIT.ms + bytes / TIME_LIMIT.bytesPerMs), () =>
        this.#timeout.abort(new Error('it takes too long')),
      )
    let [limit, digest] = [limitFor(0), last?.digest]
    let problem: Problem | undefined
    const expect = (bytes: number) => {
      limit.cancel()
      limit = limitFor(bytes)
    }
    try {
      await repository.list(signal)
      await repository.cleanUp()
      digest = await task.run({
        last,
        signal,
        expect,
        withRoom: work => this.#withRoom(last?.bytes ?? 0, work),
      })
    } catch (failure) {
      const kind =
        failure instanceof NoRoomError
          ? 'no-room'
          : failure instanceof DamagedError
            ? 'damaged'
            : 'failed'
      problem = { kind, text: shorten(toOneLine(messageOf(failure)), 500) }
    }
    limit.cancel()
    if (!this.#cancelled.aborted) {
      const [durationMs, failures] = [clock.nowMs() - beginMs, problem ? (last?.failures ?? 0) + 1 : 0]
      repository.catalog.runs[task.name] = {
        startMs,
        durationMs,
        bytes: this.#neededBytes,
        digest,
        problem,
        failures,
      }
    }
    await repository.cleanUp()
    await repository.save()
  }

  /** Nobody knows the size of a snapshot before it is made. So one that does not fit gets a second try, with all room that can be had. */
  async #withRoom(guessedBytes: number, work: (signal: AbortSignal) => Promise<void>): Promise<void> {
    const stores = this.#all.map(each => this.#storeOf(each))
    const own = stores[this.#all.indexOf(this.#repository)] as Store
    await this.#repository.measure()
    const expired = expiredBy(USUAL, own.snapshots)
    if (expired.length >= EXPIRED_MIN) await own.forget(expired)
    let triedBytes = 0
    for (const bytes of [guessedBytes, Infinity]) {
      await makeRoom(own, bytes + this.#margin(), stores, () => this.#disk())
      if (this.#room() <= triedBytes + (triedBytes && this.#margin())) continue
      triedBytes = this.#room()
      try {
        return await this.#watch(work)
      } catch (failure) {
        if (!(failure instanceof NoRoomError) && this.#room() > 0) throw failure
        await own.forget([])
      }
    }
    throw new NoRoomError(NO_ROOM)
  }

  async #watch(work: (signal: AbortSignal) => Promise<void>): Promise<void> {
    const [{ catalog }, full] = [this.#repository, new AbortController()]
    const startBytes = catalog.bytes
    let countedAtFree = this.#disk().freeBytes
    const count = async () => {
      countedAtFree = this.#disk().freeBytes
      await this.#repository.measure()
      this.#neededBytes = Math.max(this.#neededBytes, catalog.bytes - startBytes)
    }
    const look = async () => {
      if (Math.abs(countedAtFree - this.#disk().freeBytes) > this.#margin() / 4) await count()
      if (this.#room() < 0) full.abort(new NoRoomError(NO_ROOM))
    }
    await using scope = new Scope()
    scope.defer(() => this.#repository.cleanUp().then(count))
    scope.run(signal =>
      poll(look, { pauseMs: WATCH_MS, clock: this.#clock, signal }).catch(failure =>
        full.abort(failure),
      ),
    )
    await work(AbortSignal.any([this.#signal, full.signal]))
  }

  #storeOf(repository: Repository): Store {
    const forget: Store['forget'] = snapshots =>
      repository.forget(snapshots, Math.max(0, this.#room()) + this.#margin(), this.#signal)
    return {
      get bytes() {
        return repository.catalog.bytes
      },
      get snapshots() {
        return repository.catalog.snapshots
      },
      forget: async snapshots => {
        if (repository === this.#repository) return await forget(snapshots)
        // The daily check reports a damaged repository. It must not stop the backups of another application.
        using lock = await repository.lock()
        if (lock) await forget(snapshots).catch(() => this.#signal.throwIfAborted())
      },
    }
  }

  #room(): number {
    return (
      roomOn(
        this.#disk(),
        this.#all.map(({ catalog }) => catalog),
      ) - this.#margin()
    )
  }

  #margin(): number {
    return Math.min(MARGIN.bytesMax, this.#disk().totalBytes * MARGIN.share)
  }

  /** Counts as `df` does: the space that is reserved for root does not exist. */
  #disk(): Disk {
    const { blocks, bfree, bavail, bsize } = statfsSync(this.#repository.paths.folder)
    return { totalBytes: (blocks - bfree + bavail) * bsize, freeBytes: bavail * bsize }
  }
}
