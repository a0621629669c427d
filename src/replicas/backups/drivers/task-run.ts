/**
 * Runs one backup task with limits on its duration and disk usage, and records the result in the
 * catalog.
 */
import { statfsSync } from 'node:fs'
import { type Clock, messageOf, poll, Scope, shorten, toOneLine } from '../../../base/tools/index.ts'
import {
  type Disk,
  EARLY_DELETION,
  findExpiredSnapshots,
  computeMinFreeBytes,
  type Store,
  pruneToDiskBudget,
  DEFAULT_RETENTION,
} from '../retention.ts'
import type { Problem, Snapshot } from '../schema.ts'
import { NO_ROOM } from '../sentences.ts'
import type { Repository } from './repository.ts'
import { DamagedError, NoRoomError, type Task } from './task.ts'

/**
 * A task times out so that a hang raises an alert. It gets `ms` plus the time to transfer its data over
 * a slow connection (`bytesPerMs`), up to `msMax`.
 */
const TIME_LIMIT = { ms: 300_000, bytesPerMs: 1_000, msMax: 12 * 3_600_000 }
const DISK_POLL_MS = 250
/**
 * The number of expired snapshots that triggers a prune. Pruning is batched because it reads all
 * snapshots.
 */
const EXPIRED_MIN = 4

export class TaskRun {
  readonly #repository: Repository
  readonly #all: readonly Repository[]
  readonly #clock: Clock
  readonly #cancelled: AbortSignal
  readonly #timeout = new AbortController()
  readonly #signal: AbortSignal

  /** @param all All repositories on this host. */
  constructor(repository: Repository, all: readonly Repository[], clock: Clock, signal: AbortSignal) {
    this.#repository = repository
    this.#all = all
    this.#clock = clock
    this.#cancelled = signal
    this.#signal = AbortSignal.any([signal, this.#timeout.signal])
  }

  /**
   * Runs the task and records its result in the catalog. A canceled task isn't recorded, so it remains
   * due. The caller must hold the repository's lock.
   * @throws If the catalog can't be saved.
   */
  async run(task: Task, isBeforeChange = false): Promise<void> {
    const repository = this.#repository
    const clock = this.#clock
    const signal = this.#signal
    const last = repository.catalog.runs[task.name]
    const startMs = Math.floor(clock.wallMs())
    const beginMs = clock.nowMs()
    const startTimeout = (bytes: number) =>
      clock.after(Math.min(TIME_LIMIT.msMax, TIME_LIMIT.ms + bytes / TIME_LIMIT.bytesPerMs), () =>
        this.#timeout.abort(new Error('it took too long')),
      )
    let limit = startTimeout(0)
    let digest = last?.digest
    let problem: Problem | undefined
    const expect = (bytes: number) => {
      limit.cancel()
      limit = startTimeout(bytes)
    }
    try {
      await repository.list(signal)
      await repository.cleanUp()
      digest = await task.run({
        last,
        signal,
        isBeforeChange,
        extendTimeout: expect,
        withDiskLimit: (work, bytesMin) => this.#withDiskLimit(work, bytesMin),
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
      const durationMs = clock.nowMs() - beginMs
      const failures = problem ? (last?.failures ?? 0) + 1 : 0
      repository.catalog.runs[task.name] = {
        startMs,
        durationMs,
        digest,
        problem,
        failures,
      }
    }
    await repository.cleanUp()
    await repository.saveCatalog()
  }

  /**
   * Runs `work`, and aborts it with `NoRoomError` if it uses too much of the free disk space. The disk
   * has to be monitored because a snapshot's size isn't known in advance.
   */
  async #withDiskLimit(work: (signal: AbortSignal) => Promise<void>, bytesMin = 0): Promise<void> {
    await this.#applyRetention()
    const freeBytesMin = computeMinFreeBytes(this.#readDiskSpace())
    const full = new AbortController()
    const abortIfFull = async () => {
      if (this.#readDiskSpace().freeBytes < freeBytesMin) full.abort(new NoRoomError(NO_ROOM))
    }
    if (this.#readDiskSpace().freeBytes - bytesMin < freeBytesMin) throw new NoRoomError(NO_ROOM)
    try {
      await using scope = new Scope()
      scope.run(signal =>
        poll(abortIfFull, { pauseMs: DISK_POLL_MS, clock: this.#clock, signal }).catch(failure =>
          full.abort(failure),
        ),
      )
      await work(AbortSignal.any([this.#signal, full.signal]))
    } catch (failure) {
      if (!full.signal.aborted && this.#readDiskSpace().freeBytes >= freeBytesMin) throw failure
      await this.#forget([]) // Prune the data of the unfinished snapshot.
      throw new NoRoomError(NO_ROOM)
    } finally {
      await this.#repository.measureSize()
    }
  }

  /** Deletes expired snapshots, and then any snapshots that exceed the application's space budget. */
  async #applyRetention(): Promise<void> {
    const repository = this.#repository
    await repository.measureSize()
    const expired = findExpiredSnapshots(DEFAULT_RETENTION, getSizeAndSnapshots(repository).snapshots)
    if (expired.length >= EXPIRED_MIN) await this.#forget(expired)
    const others = this.#all.filter(each => each !== repository).map(getSizeAndSnapshots)
    const own = {
      read: () => getSizeAndSnapshots(repository),
      forget: (all: readonly Snapshot[]) => this.#forget(all),
    }
    const startMs = Math.floor(this.#clock.wallMs())
    if (await pruneToDiskBudget(own, others, () => this.#readDiskSpace()))
      repository.catalog.runs[EARLY_DELETION] = { startMs, durationMs: 0, failures: 0 }
  }

  #forget(snapshots: readonly Snapshot[]): Promise<void> {
    return this.#repository.forget(snapshots, this.#readDiskSpace().freeBytes / 2, this.#signal)
  }

  /**
   * Returns the disk's total and free space. Like `df`, it excludes the space that is reserved for
   * root.
   */
  #readDiskSpace(): Disk {
    const { blocks, bfree, bavail, bsize } = statfsSync(this.#repository.paths.directory)
    return { totalBytes: (blocks - bfree + bavail) * bsize, freeBytes: bavail * bsize }
  }
}

function getSizeAndSnapshots(repository: Repository): Store {
  const { bytes, snapshots } = repository.catalog
  return { bytes, snapshots: repository.withPins(snapshots) }
}
