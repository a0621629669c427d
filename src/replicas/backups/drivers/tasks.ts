/** Defines the backup tasks that this host runs for one application. */
import { messageOf, ProgramError } from '../../../base/tools/index.ts'
import { findDatabaseServer } from '../../applications/index.ts'
import type { Release, Volume } from '../../applications/schema.ts'
import { byNewest } from '../listing.ts'
import {
  DAY_MS,
  findLatestBackup,
  INTERVAL_MS,
  isBackedUp,
  VERIFY_INTERVAL_MS,
  WRITTEN_FILES,
} from '../rules.ts'
import type { BackupSettings, Location, Snapshot } from '../schema.ts'
import { NO_ROOM } from '../sentences.ts'
import { Inbox } from './inbox.ts'
import { Offsite } from './offsite.ts'
import {
  deriveToken,
  listSourceHosts,
  type Piece,
  PIECE_TIMEOUT_MS,
  type SourceHost,
} from './pieces.ts'
import { pullSnapshot } from './pull.ts'
import type { Repository } from './repository.ts'
import { LOW_PRIORITY, RESTIC } from './restic.ts'
import {
  type CopyKind,
  DamagedError,
  NoRoomError,
  type RunContext,
  type Task,
  type TaskDeps,
} from './task.ts'
import { verifySnapshot } from './verify.ts'
import { VolumeBackup } from './volume-backup.ts'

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
    const { offsite, sources, written } = settings
    const { ip: ownIp } = this.#deps
    const { hosts = {} } = this.#release
    const writtenFiles = Object.entries(hosts).flatMap(([host, ip]) =>
      (ip === ownIp ? written : sources[ip])
        ? { name: WRITTEN_FILES, host, ip, generation: 0, users: [] }
        : [],
    )
    const volumes: Volume[] = [
      ...(this.#release.volumes ?? []).filter(({ name }) => isBackedUp(name, settings)),
      ...writtenFiles,
    ]
    const holdsFiles = ({ name }: Volume) =>
      Number(findDatabaseServer(name, this.#release) === undefined)
    const backups = volumes
      .filter(({ ip }) => ip === ownIp)
      .sort((a, b) => holdsFiles(a) - holdsFiles(b))
      .map(volume => ({
        volume,
        backup: new VolumeBackup(this.#repository, volume, this.#release, settings, this.#deps),
      }))
    const uploaded = backups.filter(
      ({ volume }) => volume.name !== WRITTEN_FILES || written?.isUploaded,
    )
    const copy = (
      kind: CopyKind,
      volume: Volume,
      findLatest: () => Snapshot | undefined,
      run: Task['run'],
    ): Task => ({
      kind,
      name: toTaskName(kind, volume),
      volume,
      intervalMs: settings.interval ?? INTERVAL_MS,
      untilMs: () => withData(findLatest())?.untilMs,
      run,
    })
    // A backup host tests its own copies. A database is tested next to its data instead, because only that
    // host has the server's image and files.
    const testedVolumes = volumes.filter(({ ip = '', users }) => {
      const isDatabase = users.some(user => user.isDatabase)
      if (ip === this.#deps.ip) return isDatabase || settings.copyHost === undefined
      return !isDatabase && sources[ip] !== undefined
    })
    const daily = { kind: 'check', intervalMs: DAY_MS, untilMs: () => undefined } as const
    return [
      ...backups.map(({ volume, backup }) =>
        copy(
          'snapshot',
          volume,
          () => backup.findLatest(),
          context => backup.run(context),
        ),
      ),
      ...volumes.flatMap(volume => {
        const source = listSourceHosts(settings).find(({ ip }) => ip === volume.ip)
        const findLatest = () => this.#findLatestBackup(volume)
        return source
          ? copy('pull', volume, findLatest, context => this.#pull(volume, source, context))
          : []
      }),
      ...(offsite
        ? uploaded.map(({ volume, backup }) =>
            copy(
              'upload',
              volume,
              () => this.#findUploaded(volume, backup),
              context => this.#upload(volume, backup, offsite, context),
            ),
          )
        : []),
      ...testedVolumes.map(volume => this.#buildTestRestore(volume)),
      { ...daily, name: 'check', run: context => this.#checkLocalRepository(context) },
      ...(offsite && uploaded.length > 0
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
    const run = async (context: RunContext) => {
      const { last, extendTimeout, withDiskLimit } = context
      const isOwn = volume.ip === this.#deps.ip
      if (isOwn && repository.catalog.lacksRoom?.includes(volume.name)) throw new NoRoomError(NO_ROOM)
      const snapshot = withData(this.#findLatestBackup(volume))
      if (snapshot === undefined) return volume.name === WRITTEN_FILES ? undefined : last?.digest
      extendTimeout(snapshot.bytes)
      const stores = { repository, volumes: storage.volumes }
      await withDiskLimit(
        signal => verifySnapshot(stores, snapshot, this.#release, signal),
        snapshot.bytes,
      ).catch(async (failure: unknown) => {
        // A new snapshot doesn't help if the repository is damaged, because it reuses the stored data.
        if (!(failure instanceof NoRoomError)) await this.#assertIntact('--read-data', context)
        throw failure
      })
      return String(Math.floor(clock.wallMs()))
    }
    const untilMs = () => Number(repository.catalog.runs[name]?.digest) || undefined
    return { kind: 'verify', name, volume, intervalMs: VERIFY_INTERVAL_MS, untilMs, run }
  }

  async #pull(
    volume: Volume,
    { password, key }: SourceHost,
    { signal, extendTimeout, withDiskLimit }: RunContext,
  ): Promise<undefined> {
    const { peers, nodeAt, clock, log } = this.#deps
    const repository = this.#repository
    const { application } = repository
    const node = nodeAt(volume.ip)
    // Another member could have the host's label as its name, and must not get the token.
    if (node === undefined) throw new Error(`${volume.host} is not responding`)
    const localSnapshot = this.#findLatestBackup(volume)
    const { snapshots, inInbox = [] } = await peers.ask(
      node,
      'GET /internal/backups',
      { application },
      { signal },
    )
    const [remote] = [snapshots, inInbox]
      .flatMap(all => findLatestBackup(all, volume) ?? [])
      .sort(byNewest)
    if (remote === undefined) return
    if (localSnapshot?.original === remote.id) return void (localSnapshot.untilMs = remote.untilMs)
    const snapshot = {
      ...remote,
      original: remote.id,
      storedMs: Math.floor(clock.wallMs()),
      isPinned: undefined,
    }
    extendTimeout(remote.bytes)
    if (inInbox.includes(remote)) {
      const inbox = new Inbox(repository, remote.ip, password)
      await withDiskLimit(async limited => {
        await inbox.keep(snapshot)
        // The other host may be running its next backup, so the next pull tries again.
        await inbox
          .prune(limited)
          .catch(failure =>
            log.warn({ application, reason: messageOf(failure) }, 'cannot prune an inbox'),
          )
      })
      return
    }
    const request = { application, token: deriveToken('pull', key) }
    await withDiskLimit(limited => {
      const options = { signal: limited, timeoutMs: PIECE_TIMEOUT_MS }
      const read = (piece: Piece) =>
        peers.ask(node, 'GET /internal/backup-file', { ...request, ...piece }, options)
      return repository.add(
        snapshot,
        () => pullSnapshot(repository, remote, password, read, limited),
        limited,
      )
    })
  }

  /** @returns the ID of the snapshot that was copied from this host's repository */
  async #upload(volume: Volume, backup: VolumeBackup, location: Location, context: RunContext) {
    if (backup.isDirect) {
      await backup.runInBucket(location, context)
      return undefined
    }
    const latest = this.#findLatestBackup(volume)
    if (latest === undefined) return undefined
    context.extendTimeout(latest.bytes)
    await new Offsite(this.#repository, location, this.#deps).upload(latest, context.signal)
    return latest.id
  }

  #findUploaded(volume: Volume, backup: VolumeBackup): Snapshot | undefined {
    const { snapshots, runs } = this.#repository.catalog
    const { digest } = runs[toTaskName('upload', volume)] ?? {}
    const copied = snapshots.find(
      ({ id, generation }) => generation === volume.generation && digest?.startsWith(id),
    )
    return copied ?? backup.findLatestDirect('bucket')
  }

  async #checkLocalRepository(context: RunContext): Promise<string | undefined> {
    const { last } = context
    if (last === undefined || this.#repository.catalog.snapshots.length === 0) return undefined
    // Each run checks the next subset of the data. `last.digest` holds the number of the last subset
    // that passed, so after a failure the same subset is checked again.
    const part = (Number(last.digest ?? 0) % CHECK_PARTS) + 1
    await this.#assertIntact(`--read-data-subset=${part}/${CHECK_PARTS}`, context)
    return String(part)
  }

  /** @param scope restic's option for the data to read */
  async #assertIntact(scope: string, { signal, extendTimeout }: RunContext): Promise<void> {
    extendTimeout(this.#repository.catalog.bytes)
    await this.#repository
      .run([...LOW_PRIORITY, ...RESTIC, 'check', '--no-lock', scope], { signal })
      .catch((cause: unknown) => {
        throw cause instanceof ProgramError && cause.status === 1
          ? new DamagedError(cause.message, { cause })
          : cause
      })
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
}

function toTaskName(kind: CopyKind, { name, host }: Volume): string {
  return `${kind} of ${name}${kind === 'pull' ? ` from ${host}` : ''}`
}

/** Returns undefined for the empty snapshot that says that no files are left outside the volumes. */
function withData(snapshot: Snapshot | undefined): Snapshot | undefined {
  return snapshot?.volume === WRITTEN_FILES && snapshot.bytes === 0 ? undefined : snapshot
}
