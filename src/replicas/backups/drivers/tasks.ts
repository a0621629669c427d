/** Defines the backup tasks that this host runs for one application. */
import { type Clock, FORMAT, type Log, ProgramError, sleep } from '../../../base/tools/index.ts'
import type { Peers } from '../../../cluster/peers/index.ts'
import { supportsSqlDump } from '../../../host/volumes/index.ts'
import type { Engine } from '../../../host/volumes/schema.ts'
import {
  type ApplicationStorage,
  findRunningDatabaseContainer,
  findDatabaseServer,
} from '../../applications/index.ts'
import type { Release, Volume } from '../../applications/schema.ts'
import {
  DAY_MS,
  FAILURES_MIN,
  resolveBackupIntervalMs,
  isBackedUp,
  isBackupLate,
  findLatestBackup,
  VERIFY_INTERVAL_MS,
} from '../rules.ts'
import type { BackupSettings, Location, Run } from '../schema.ts'
import { Offsite } from './offsite.ts'
import { pullSnapshot, derivePullToken } from './pull.ts'
import type { Repository } from './repository.ts'
import { LOW_PRIORITY, RESTIC } from './restic.ts'
import { scanVolume, takeSnapshot } from './snapshot.ts'
import { verifySnapshot } from './verify.ts'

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
type CopyKind = 'snapshot' | 'pull' | 'upload'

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

const PIECE_TIMEOUT_MS = 60_000
/** The data is split into this many subsets, and each daily check reads one of them. */
const CHECK_PARTS = 7

export class Tasks {
  readonly #repository: Repository
  readonly #release: Release
  readonly #deps: TaskDeps

  constructor(repository: Repository, release: Release, deps: TaskDeps) {
    this.#repository = repository
    this.#release = release
    this.#deps = deps
  }

  /**
   * Lists the tasks in the order in which they should run. Databases are backed up before files, so
   * that any uploaded file that a database row refers to is in the backup too.
   */
  list(settings: BackupSettings): Task[] {
    const { offsite, sources } = settings
    const volumes = (this.#release.volumes ?? []).filter(({ name }) => isBackedUp(name, settings))
    const localVolumes = volumes
      .filter(({ ip }) => ip === this.#deps.ip)
      .sort(
        (a, b) =>
          Number(this.#findDatabaseEngine(a) === 'files') -
          Number(this.#findDatabaseEngine(b) === 'files'),
      )
    const copy = (kind: CopyKind, volume: Volume, run: Task['run']): Task => ({
      kind,
      name: `${kind} of ${volume.name}${kind === 'pull' ? ` from ${volume.host}` : ''}`,
      volume,
      intervalMs: resolveBackupIntervalMs(this.#findDatabaseEngine(volume), settings),
      untilMs: () => this.#findLatestBackup(volume)?.untilMs,
      run,
    })
    const upload = (volume: Volume, to: Location): Task => {
      const task = copy('upload', volume, context => this.#uploadLatestBackup(volume, to, context))
      const { catalog } = this.#repository
      const untilMs = () =>
        catalog.snapshots.find(
          ({ id, generation }) =>
            generation === volume.generation && catalog.runs[task.name]?.digest?.startsWith(id),
        )?.untilMs
      return { ...task, untilMs }
    }
    // A backup host tests its own copies. A database is tested next to its data instead, because only that
    // host has the server's image and files.
    const testedVolumes = volumes.filter(({ ip = '', users }) => {
      const isDatabase = users.some(user => user.isDatabase)
      if (ip === this.#deps.ip) return isDatabase || settings.copyHost === undefined
      return !isDatabase && sources[ip] !== undefined
    })
    const daily = { kind: 'check', intervalMs: DAY_MS, untilMs: () => undefined } as const
    return [
      ...localVolumes.map(volume =>
        copy('snapshot', volume, context => this.#snapshot(volume, settings, context)),
      ),
      ...volumes.flatMap(volume => {
        const password = sources[volume.ip ?? '']
        return password ? copy('pull', volume, context => this.#pull(volume, password, context)) : []
      }),
      ...(offsite ? localVolumes.map(volume => upload(volume, offsite)) : []),
      ...testedVolumes.map(volume => this.#buildTestRestore(volume)),
      { ...daily, name: 'check', run: context => this.#checkLocalRepository(context) },
      ...(offsite && localVolumes.length > 0
        ? [
            {
              ...daily,
              name: 'check of backup.repository',
              run: (context: RunContext) => this.#checkOffsite(offsite, context),
            },
          ]
        : []),
    ]
  }

  #buildTestRestore(volume: Volume): Task {
    const { clock, storage } = this.#deps
    const repository = this.#repository
    const name = `test restore of ${volume.name} from ${volume.host}`
    const run = async ({ last, extendTimeout, withDiskLimit }: RunContext) => {
      const snapshot = this.#findLatestBackup(volume)
      if (snapshot === undefined) return last?.digest
      extendTimeout(snapshot.bytes)
      const stores = { repository, volumes: storage.volumes }
      await withDiskLimit(
        signal => verifySnapshot(stores, snapshot, this.#release, signal),
        snapshot.bytes,
      )
      return String(Math.floor(clock.wallMs()))
    }
    const untilMs = () => Number(repository.catalog.runs[name]?.digest) || undefined
    return { kind: 'verify', name, volume, intervalMs: VERIFY_INTERVAL_MS, untilMs, run }
  }

  async #snapshot(
    volume: Volume,
    settings: BackupSettings,
    { last, signal, extendTimeout, withDiskLimit }: RunContext,
  ) {
    const { clock, storage, ip } = this.#deps
    const { volumes } = storage
    const method = this.#findDatabaseEngine(volume)
    const latest = this.#findLatestBackup(volume)
    // `open` verifies the volume, because an empty or unrelated directory must never become the latest
    // snapshot.
    const { directory } = await volumes.open(volume.name)
    if (directory === undefined)
      throw new Error(
        'Muster cannot read a volume that is managed by another volume driver. Add the volume to backup.exclude',
      )
    // Wait if necessary, so that two snapshots never have the same timestamp in seconds.
    if (Math.abs(clock.wallMs() - (latest?.untilMs ?? 0)) < 1_000) await sleep(clock, 1_000, signal)
    const nowMs = Math.floor(clock.wallMs())
    const atMs = nowMs - (nowMs % 1_000) // restic only accepts whole seconds.
    const { digest, bytes } = await scanVolume(directory, nowMs, signal)
    // Skip the snapshot if nothing changed. Still take one every day, because a write to a
    // memory-mapped file may not update the file's timestamps.
    if (latest && digest === last?.digest && latest.atMs <= nowMs && nowMs < latest.atMs + DAY_MS) {
      latest.untilMs = atMs
      return digest
    }
    extendTimeout(bytes)
    const container = await findRunningDatabaseContainer(storage, volume.name)
    if (method !== 'files' && container === undefined) throw new Error('its database is not running')
    // A dump normally aborts as soon as it blocks one of the application's queries. Once dumps keep
    // failing and the backup is late, let the dump run anyway, so that an application that locks a
    // table every minute still gets backed up.
    const keepsFailing = (last?.failures ?? 0) >= FAILURES_MIN
    const yields =
      !keepsFailing ||
      (latest !== undefined &&
        !isBackupLate(latest.untilMs, resolveBackupIntervalMs(method, settings), last, nowMs))
    const { name, generation } = volume
    const snapshot = {
      format: FORMAT.number,
      volume: name,
      ip,
      generation,
      sequence: await volumes.allocateSequenceNumber(name, latest?.sequence),
      method,
      bytes,
      atMs,
      untilMs: atMs,
      storedMs: nowMs,
    }
    const take = (how: Engine) =>
      withDiskLimit(limited =>
        takeSnapshot(
          this.#repository,
          { ...snapshot, method: how },
          { volumes, directory, container, yields },
          limited,
        ),
      )
    try {
      await take(method)
    } catch (failure) {
      // If dumps keep failing, pause the database and copy its files once a day instead. The failure is
      // rethrown, so that it still raises an alert.
      const needsFallback = keepsFailing && nowMs > (latest?.untilMs ?? 0) + DAY_MS
      if (supportsSqlDump(method) && needsFallback && failure instanceof ProgramError)
        await take('paused')
      throw failure
    }
    return digest
  }

  async #pull(
    volume: Volume,
    password: string,
    { signal, extendTimeout, withDiskLimit }: RunContext,
  ): Promise<undefined> {
    const { peers, nodeAt, clock } = this.#deps
    const { application } = this.#repository
    const node = nodeAt(volume.ip) ?? volume.host
    const localSnapshot = this.#findLatestBackup(volume)
    const { snapshots } = await peers.ask(node, 'GET /internal/backups', { application }, { signal })
    const remoteSnapshot = findLatestBackup(snapshots, volume)
    const storedMs = Math.floor(clock.wallMs())
    if (remoteSnapshot === undefined) return
    const { id, untilMs } = remoteSnapshot
    if (localSnapshot?.original === id) return void (localSnapshot.untilMs = untilMs)
    const request = { application, token: derivePullToken(password) }
    extendTimeout(remoteSnapshot.bytes)
    await withDiskLimit(limited =>
      this.#repository.add({ ...remoteSnapshot, original: id, storedMs, isPinned: undefined }, () =>
        pullSnapshot(
          this.#repository,
          id,
          password,
          piece =>
            peers.ask(
              node,
              'GET /internal/backup-file',
              { ...request, ...piece },
              { signal: limited, timeoutMs: PIECE_TIMEOUT_MS },
            ),
          limited,
        ),
      ),
    )
  }

  async #uploadLatestBackup(volume: Volume, location: Location, { signal, extendTimeout }: RunContext) {
    const latest = this.#findLatestBackup(volume)
    if (latest === undefined) return undefined
    extendTimeout(latest.bytes)
    const offsite = new Offsite(this.#repository, location, this.#deps)
    await offsite.upload(latest, signal)
    return latest.id
  }

  async #checkLocalRepository({
    last,
    signal,
    extendTimeout,
  }: RunContext): Promise<string | undefined> {
    const { snapshots, bytes } = this.#repository.catalog
    if (last === undefined || snapshots.length === 0) return undefined
    // Each run checks the next subset of the data. `last.digest` holds the number of the last subset
    // that passed, so after a failure the same subset is checked again.
    const part = (Number(last.digest ?? 0) % CHECK_PARTS) + 1
    extendTimeout(bytes)
    await this.#repository
      .run(
        [...LOW_PRIORITY, ...RESTIC, 'check', '--no-lock', `--read-data-subset=${part}/${CHECK_PARTS}`],
        { signal },
      )
      .catch((cause: unknown) => {
        throw cause instanceof ProgramError && cause.status === 1
          ? new DamagedError(cause.message, { cause })
          : cause
      })
    return String(part)
  }

  async #checkOffsite(
    location: Location,
    { last, signal, extendTimeout }: RunContext,
  ): Promise<undefined> {
    if (last === undefined) return
    extendTimeout(this.#repository.catalog.bytes)
    await new Offsite(this.#repository, location, this.#deps).pruneAndCheck(signal)
  }

  #findLatestBackup(volume: Volume) {
    return findLatestBackup(this.#repository.catalog.snapshots, volume)
  }

  #findDatabaseEngine({ name }: Volume): Engine {
    return findDatabaseServer(name, this.#release)?.engine ?? 'files'
  }
}
