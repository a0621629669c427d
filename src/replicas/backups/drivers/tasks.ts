/** The work that the backups of one application need on this host. */
import { type Clock, type Log, ProgramError, sleep } from '../../../base/tools/index.ts'
import type { Peers } from '../../../cluster/peers/index.ts'
import { isDumped } from '../../../host/volumes/index.ts'
import type { Engine } from '../../../host/volumes/schema.ts'
import { type DataPlace, findRunningServer, serverOn } from '../../applications/index.ts'
import type { Release, Volume } from '../../applications/schema.ts'
import { DAY_MS, FAILURES_MIN, intervalOf, isBackedUp, isLate, latestOf } from '../rules.ts'
import type { BackupSettings, Location, Run } from '../schema.ts'
import { Offsite } from './offsite.ts'
import { pullSnapshot, tokenFor } from './pull.ts'
import type { Repository } from './repository.ts'
import { IN_BACKGROUND, RESTIC } from './restic.ts'
import { scanVolume, takeSnapshot } from './snapshot.ts'

export interface TaskDeps {
  readonly clock: Clock
  readonly log: Log
  readonly place: DataPlace
  readonly peers: Pick<Peers, 'ask'>
  readonly ip: string
  /** Returns the alive member at an address. */
  readonly nodeAt: (ip: string | undefined) => string | undefined
}

/** `snapshot` copies a volume into this host's repository, `pull` from another host's, and `upload` to the one outside. */
export type CopyKind = 'snapshot' | 'pull' | 'upload'

export interface Task {
  readonly kind: CopyKind | 'check'
  /** Its words for people, and its key in the catalog. */
  readonly name: string
  readonly volume?: Volume
  readonly intervalMs: number
  /** Returns the time until which its last copy has all writes. */
  readonly untilMs: () => number | undefined
  /** @returns the `digest` of the run */
  readonly run: (context: RunContext) => Promise<string | undefined>
}

export interface RunContext {
  readonly last: Run | undefined
  readonly signal: AbortSignal
  /** Allows the time for so many bytes. */
  readonly expect: (bytes: number) => void
  /** Runs work that fills the disk, within the limits of all backups. */
  readonly withRoom: (work: (signal: AbortSignal) => Promise<void>) => Promise<void>
}

/** restic has found a fault in a repository. */
export class DamagedError extends Error {}

const PIECE_MS_MAX = 60_000
/** Each daily check reads one of so many parts of the data. */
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

  /** Databases come before files, so that each row finds its upload. */
  list(settings: BackupSettings): Task[] {
    const { offsite, sources } = settings
    const volumes = (this.#release.volumes ?? []).filter(({ name }) => isBackedUp(name, settings))
    const own = volumes
      .filter(({ ip }) => ip === this.#deps.ip)
      .sort((a, b) => Number(this.#engineOf(a) === 'files') - Number(this.#engineOf(b) === 'files'))
    const copy = (kind: CopyKind, volume: Volume, run: Task['run']): Task => ({
      kind,
      name: `${kind} of ${volume.name}${kind === 'pull' ? ` from ${volume.host}` : ''}`,
      volume,
      intervalMs: intervalOf(this.#engineOf(volume), settings),
      untilMs: () => this.#latest(volume)?.untilMs,
      run,
    })
    const upload = (volume: Volume, to: Location): Task => {
      const task = copy('upload', volume, context => this.#upload(volume, to, context))
      const { catalog } = this.#repository
      const untilMs = () =>
        catalog.snapshots.find(
          ({ id, generation }) =>
            generation === volume.generation && catalog.runs[task.name]?.digest?.startsWith(id),
        )?.untilMs
      return { ...task, untilMs }
    }
    const daily = { kind: 'check', intervalMs: DAY_MS, untilMs: () => undefined } as const
    return [
      ...own.map(volume =>
        copy('snapshot', volume, context => this.#snapshot(volume, settings, context)),
      ),
      ...volumes.flatMap(volume => {
        const password = sources[volume.ip ?? '']
        return password ? copy('pull', volume, context => this.#pull(volume, password, context)) : []
      }),
      ...(offsite ? own.map(volume => upload(volume, offsite)) : []),
      { ...daily, name: 'check', run: context => this.#check(context) },
      ...(offsite && own.length > 0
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

  async #snapshot(
    volume: Volume,
    settings: BackupSettings,
    { last, signal, expect, withRoom }: RunContext,
  ) {
    const { clock, place, ip } = this.#deps
    const { volumes } = place
    const method = this.#engineOf(volume)
    const latest = this.#latest(volume)
    // An empty or foreign directory must never become the latest snapshot.
    const { directory } = await volumes.open(volume.name)
    if (directory === undefined)
      throw new Error(
        'Muster cannot read a volume that is managed by another volume driver. Add the volume to backup.exclude',
      )
    // Two snapshots never have the same second.
    if (Math.abs(clock.wallMs() - (latest?.untilMs ?? 0)) < 1_000) await sleep(clock, 1_000, signal)
    const nowMs = Math.floor(clock.wallMs())
    const atMs = nowMs - (nowMs % 1_000) // restic takes whole seconds
    const { digest, bytes } = await scanVolume(directory, nowMs, signal)
    // A write through a mapping of memory can leave the times of its file as they are.
    if (latest && digest === last?.digest && latest.atMs <= nowMs && nowMs < latest.atMs + DAY_MS) {
      latest.untilMs = atMs
      return digest
    }
    expect(bytes)
    const container = await findRunningServer(place, volume.name)
    if (method !== 'files' && container === undefined) throw new Error('its database is not running')
    // An application that locks a table each minute must get its backup, too.
    const keepsFailing = (last?.failures ?? 0) >= FAILURES_MIN
    const yields =
      !keepsFailing ||
      (latest !== undefined && !isLate(latest.untilMs, intervalOf(method, settings), last, nowMs))
    const { name, generation } = volume
    const snapshot = {
      volume: name,
      ip,
      generation,
      sequence: await volumes.takeSequenceNumber(name, latest?.sequence),
      method,
      bytes,
      atMs,
      untilMs: atMs,
      storedMs: nowMs,
    }
    const take = (how: Engine) =>
      withRoom(limited =>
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
      // A server that allows no dump still gets a snapshot each day, beside its alert.
      const isLasting = keepsFailing && nowMs > (latest?.untilMs ?? 0) + DAY_MS
      if (isDumped(method) && isLasting && failure instanceof ProgramError) await take('paused')
      throw failure
    }
    return digest
  }

  async #pull(
    volume: Volume,
    password: string,
    { signal, expect, withRoom }: RunContext,
  ): Promise<undefined> {
    const { peers, nodeAt, clock } = this.#deps
    const [{ application }, node = volume.host, own] = [
      this.#repository,
      nodeAt(volume.ip),
      this.#latest(volume),
    ]
    const { snapshots } = await peers.ask(node, 'GET /internal/backups', { application }, { signal })
    const [theirs, storedMs] = [latestOf(snapshots, volume), Math.floor(clock.wallMs())]
    if (theirs === undefined) return
    const { id, untilMs } = theirs
    if (own?.original === id) return void (own.untilMs = untilMs)
    const request = { application, token: tokenFor(password) }
    expect(theirs.bytes)
    await withRoom(limited =>
      this.#repository.add({ ...theirs, original: id, storedMs, isPinned: undefined }, () =>
        pullSnapshot(
          this.#repository,
          id,
          password,
          piece =>
            peers.ask(
              node,
              'GET /internal/backup-file',
              { ...request, ...piece },
              { signal: limited, timeoutMs: PIECE_MS_MAX },
            ),
          limited,
        ),
      ),
    )
  }

  async #upload(volume: Volume, location: Location, { signal, expect }: RunContext) {
    const latest = this.#latest(volume)
    if (latest === undefined) return undefined
    expect(latest.bytes)
    const offsite = new Offsite(this.#repository, location, this.#deps)
    await offsite.upload(latest, signal)
    return latest.id
  }

  async #check({ last, signal, expect }: RunContext): Promise<string | undefined> {
    const { snapshots, bytes } = this.#repository.catalog
    if (last === undefined || snapshots.length === 0) return undefined
    // After a failure, the same part comes again.
    const part = (Number(last.digest ?? 0) % CHECK_PARTS) + 1
    expect(bytes)
    await this.#repository
      .run(
        [
          ...IN_BACKGROUND,
          ...RESTIC,
          'check',
          '--no-lock',
          `--read-data-subset=${part}/${CHECK_PARTS}`,
        ],
        { signal },
      )
      .catch((cause: unknown) => {
        throw cause instanceof ProgramError && cause.status === 1
          ? new DamagedError(cause.message, { cause })
          : cause
      })
    return String(part)
  }

  async #checkOffsite(location: Location, { last, signal, expect }: RunContext): Promise<undefined> {
    if (last === undefined) return
    expect(this.#repository.catalog.bytes)
    await new Offsite(this.#repository, location, this.#deps).thinAndCheck(signal)
  }

  #latest(volume: Volume) {
    return latestOf(this.#repository.catalog.snapshots, volume)
  }

  #engineOf({ name }: Volume): Engine {
    return serverOn(name, this.#release)?.engine ?? 'files'
  }
}
