/** Runs one task within the limits of time and of the disk, and notes its end in the catalog. */
import { statfsSync } from 'node:fs'
import { type Clock, messageOf, poll, Scope, shorten, toOneLine } from '../../../base/tools/index.ts'
import { type Disk, expiredBy, freeBytesMinOf, type Store, thinToBudget, USUAL } from '../retention.ts'
import type { Problem, Snapshot } from '../schema.ts'
import { NO_ROOM } from '../sentences.ts'
import type { Repository } from './repository.ts'
import { DamagedError, type Task } from './tasks.ts'

/** A task that hangs must become an alert. The rate is that of a slow line. */
const TIME_LIMIT = { ms: 300_000, bytesPerMs: 1_000, msMax: 12 * 3_600_000 }
const WATCH_MS = 250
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
        this.#timeout.abort(new Error('it took too long')),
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
        withRoom: work => this.#withRoom(work),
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
        digest,
        problem,
        failures,
      }
    }
    await repository.cleanUp()
    await repository.save()
  }

  /** Nobody knows the size of a snapshot before it is made, so the work is stopped if it takes too much of the free space. */
  async #withRoom(work: (signal: AbortSignal) => Promise<void>): Promise<void> {
    await this.#thin()
    const freeBytesMin = freeBytesMinOf(this.#disk())
    const full = new AbortController()
    const look = async () =>
      void (this.#disk().freeBytes < freeBytesMin && full.abort(new NoRoomError(NO_ROOM)))
    await look()
    full.signal.throwIfAborted()
    try {
      await using scope = new Scope()
      scope.run(signal =>
        poll(look, { pauseMs: WATCH_MS, clock: this.#clock, signal }).catch(failure =>
          full.abort(failure),
        ),
      )
      await work(AbortSignal.any([this.#signal, full.signal]))
    } catch (failure) {
      if (!full.signal.aborted && this.#disk().freeBytes >= freeBytesMin) throw failure
      await this.#forget([]) // deletes the data of the unfinished snapshot
      throw new NoRoomError(NO_ROOM)
    } finally {
      await this.#repository.measure()
    }
  }

  async #thin(): Promise<void> {
    const repository = this.#repository
    await repository.measure()
    const expired = expiredBy(USUAL, storeOf(repository).snapshots)
    if (expired.length >= EXPIRED_MIN) await this.#forget(expired)
    const others = this.#all.filter(each => each !== repository).map(storeOf)
    const own = {
      read: () => storeOf(repository),
      forget: (all: readonly Snapshot[]) => this.#forget(all),
    }
    await thinToBudget(own, others, this.#disk().totalBytes)
  }

  #forget(snapshots: readonly Snapshot[]): Promise<void> {
    return this.#repository.forget(snapshots, this.#disk().freeBytes / 2, this.#signal)
  }

  /** Counts as `df` does: the space that is reserved for root does not exist. */
  #disk(): Disk {
    const { blocks, bfree, bavail, bsize } = statfsSync(this.#repository.paths.folder)
    return { totalBytes: (blocks - bfree + bavail) * bsize, freeBytes: bavail * bsize }
  }
}

function storeOf(repository: Repository): Store {
  const { bytes, snapshots } = repository.catalog
  return { bytes, snapshots: repository.withPins(snapshots) }
}
