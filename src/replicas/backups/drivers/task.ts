/** What a backup task is, and what it gets when it runs. */
import type { Clock, Log } from '../../../base/tools/index.ts'
import type { Peers } from '../../../cluster/peers/index.ts'
import type { ApplicationStorage } from '../../applications/index.ts'
import type { Volume } from '../../applications/schema.ts'
import type { Run } from '../schema.ts'

export interface TaskDeps {
  readonly clock: Clock
  readonly log: Log
  readonly storage: ApplicationStorage
  readonly peers: Pick<Peers, 'ask'>
  readonly ip: string
  /** Returns the name of the alive member that has the given IP address, if there is one. */
  readonly nodeAt: (ip: string | undefined) => string | undefined
}

/**
 * The ways to copy data. `snapshot` backs up a volume into this host's repository, `pull` copies a
 * snapshot from another host's repository, and `upload` copies a snapshot to the off-site repository.
 */
export type CopyKind = 'snapshot' | 'pull' | 'upload'

export interface Task {
  /** `check` looks for damage in a repository, and `verify` restores a volume's snapshot as a test. */
  readonly kind: CopyKind | 'check' | 'verify'
  /** The task's display name, which is also its key in the catalog. */
  readonly name: string
  readonly volume?: Volume
  readonly intervalMs: number
  /**
   * Returns the time up to which the task's latest copy includes all writes, or undefined if there is
   * no copy. For `verify`, returns the time at which the test last passed.
   */
  readonly untilMs: () => number | undefined
  /**
   * Runs the task. The returned value is stored as the run's `digest`, and the next run receives it in
   * `last`.
   */
  readonly run: (context: RunContext) => Promise<string | undefined>
}

export interface RunContext {
  readonly last: Run | undefined
  readonly signal: AbortSignal
  /** True if a deploy is waiting for the snapshot, because it is about to change how a service starts. */
  readonly isBeforeChange: boolean
  /** Restarts the task's timeout, allowing enough time to process `bytes` bytes. */
  readonly extendTimeout: (bytes: number) => void
  /**
   * Runs work that uses disk space, and aborts the work if it exceeds the disk limits for backups.
   * @param bytesMin The work isn't begun unless this much space may be used.
   */
  readonly withDiskLimit: (
    work: (signal: AbortSignal) => Promise<void>,
    bytesMin?: number,
  ) => Promise<void>
}

/** Thrown when `restic check` finds that a repository is damaged. */
export class DamagedError extends Error {}

/** Thrown when a task needs more disk space than backups may use. */
export class NoRoomError extends Error {}
