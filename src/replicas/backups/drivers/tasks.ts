/** The work that the backups of one application need on this host. */
import { createHash } from 'node:crypto'
import { mkdirSync } from 'node:fs'
import { DockerClient } from '../../../base/docker/index.ts'
import { type Clock, type Log, messageOf, ProgramError, sleep } from '../../../base/tools/index.ts'
import type { Peers } from '../../../cluster/peers/index.ts'
import { fullNameOf } from '../../../cluster/tags/tags.ts'
import { findVolume } from '../../../host/supervisor/index.ts'
import { containersOf, serviceOfReplica, sourceOf } from '../../applications/index.ts'
import type { Release, Volume } from '../../applications/schema.ts'
import { USUAL } from '../retention.ts'
import {
  DAY_MS,
  FAILURES_MIN,
  intervalOf,
  isBackedUp,
  isDump,
  isLate,
  latestOf,
  methodOf,
  serverOn,
} from '../rules.ts'
import type { BackupSettings, Location, Method, Run } from '../schema.ts'
import { pullSnapshot, tokenFor } from './pull.ts'
import type { Repository } from './repository.ts'
import { IN_BACKGROUND, RESTIC, runOn } from './restic.ts'
import { scanVolume, takeSnapshot } from './snapshot.ts'

export interface TaskDeps {
  readonly clock: Clock
  readonly log: Log
  readonly stateDir: string
  readonly dockerSocket: string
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

const SKEW_MS_MAX = 300_000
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
      .sort((a, b) => Number(this.#methodOf(a) === 'files') - Number(this.#methodOf(b) === 'files'))
    const copy = (kind: CopyKind, volume: Volume, run: Task['run']): Task => ({
      kind,
      name: `${kind} of ${volume.name}${kind === 'pull' ? ` from ${volume.host}` : ''}`,
      volume,
      intervalMs: intervalOf(this.#methodOf(volume), settings),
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
              run: (context: RunContext) => this.#thinOffsite(offsite, context),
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
    const { clock, dockerSocket: socket, ip } = this.#deps
    const [engine, method, latest] = [
      new DockerClient(socket),
      this.#methodOf(volume),
      this.#latest(volume),
    ]
    const { folder, exists, isEmpty } = await findVolume(engine, this.#sourceOf(volume))
    if (folder === undefined)
      throw new Error(
        exists
          ? 'Muster cannot read a volume of another driver. Name it in backup.exclude'
          : 'the volume is missing',
      )
    if (isEmpty && volume.name.startsWith('/') && latest?.bytes)
      throw new Error('it has lost all files. If they are on a disk of their own, mount it')
    // Two snapshots never have the same second.
    if (Math.abs(clock.wallMs() - (latest?.untilMs ?? 0)) < 1_000) await sleep(clock, 1_000, signal)
    const nowMs = Math.floor(clock.wallMs())
    const atMs = nowMs - (nowMs % 1_000) // restic takes whole seconds
    const { digest, bytes } = await scanVolume(folder, nowMs, signal)
    // A write through a mapping of memory can leave the times of its file as they are.
    if (latest && digest === last?.digest && Math.abs(nowMs - latest.atMs) < DAY_MS) {
      latest.untilMs = atMs
      return digest
    }
    expect(bytes)
    const container = { socket, id: method === 'files' ? '' : await this.#serverOf(volume, engine) }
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
      method,
      bytes,
      atMs,
      untilMs: atMs,
      storedMs: nowMs,
    }
    const take = (how: Method) =>
      withRoom(limited =>
        takeSnapshot(
          this.#repository,
          { ...snapshot, method: how },
          { folder, container, yields },
          limited,
        ),
      )
    try {
      await take(method)
    } catch (failure) {
      // A server that allows no dump still gets a snapshot each day, beside its alert.
      const isLasting = keepsFailing && nowMs > (latest?.untilMs ?? 0) + DAY_MS
      if (isDump(method) && isLasting && failure instanceof ProgramError) await take('paused')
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
    const { id, atMs, untilMs } = theirs
    // With a false time, a snapshot would take the place of a good one in a restore.
    if (
      (own && own.original !== id && atMs <= own.untilMs) ||
      Math.max(atMs, untilMs) > storedMs + SKEW_MS_MAX
    )
      throw new Error(`the time of its snapshot cannot be right. Check the clock of ${volume.host}`)
    if (own?.original === id) return void (own.untilMs = untilMs)
    const request = { application, token: tokenFor(password) }
    expect(theirs.bytes)
    await withRoom(limited =>
      this.#repository.add({ ...theirs, original: id, storedMs }, () =>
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

  async #upload(volume: Volume, offsite: Location, { last, signal, expect }: RunContext) {
    const latest = this.#latest(volume)
    if (latest === undefined) return undefined
    const digest = latest.id + createHash('sha256').update(offsite.repository).digest('hex')
    if (digest === last?.digest) return digest
    expect(latest.bytes)
    if (last?.failures) await this.#runOffsite(offsite, ['unlock'], signal)
    await this.#runOffsite(offsite, ['copy', latest.id], signal)
    return digest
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

  async #thinOffsite(offsite: Location, { last, signal, expect }: RunContext): Promise<undefined> {
    if (last === undefined) return
    const { application, catalog } = this.#repository
    const policy = Object.entries(USUAL).map(([period, count]) => `--keep-${period}=${count}`)
    expect(catalog.bytes)
    await this.#runOffsite(offsite, ['unlock'], signal)
    // A place where the hosts can only add is the safest one.
    await this.#runOffsite(
      offsite,
      ['forget', '--prune', '--group-by=host', `--tag=application=${application}`, ...policy],
      signal,
    ).catch(failure =>
      this.#deps.log.warn(
        { application, reason: messageOf(failure) },
        'cannot delete old snapshots in backup.repository',
      ),
    )
    await this.#runOffsite(offsite, ['check'], signal)
  }

  async #runOffsite(offsite: Location, args: readonly string[], signal: AbortSignal): Promise<void> {
    const { location, paths } = this.#repository
    mkdirSync(paths.work, { recursive: true })
    const env = {
      RESTIC_FROM_REPOSITORY: location.repository,
      RESTIC_FROM_PASSWORD: location.password,
      TMPDIR: paths.work,
    }
    await runOn(offsite, [...IN_BACKGROUND, ...RESTIC, ...args], { env, signal })
  }

  /** Returns the id of the container with the volume's database server. */
  async #serverOf(volume: Volume, engine: DockerClient): Promise<string> {
    const { application } = this.#repository
    for (const [replica, [container]] of await containersOf({ ...this.#deps, application, engine })) {
      const service =
        this.#release.settings.services[fullNameOf(application, serviceOfReplica(replica))]
      if (container?.State.Running && serverOn(this.#sourceOf(volume), [service ?? {}]))
        return container.Id
    }
    throw new Error('its database does not run')
  }

  #latest(volume: Volume) {
    return latestOf(this.#repository.catalog.snapshots, volume)
  }

  #methodOf(volume: Volume): Method {
    return methodOf(this.#sourceOf(volume), Object.values(this.#release.settings.services))
  }

  #sourceOf({ name }: Volume): string {
    return sourceOf(this.#deps.stateDir, this.#repository.application, name)
  }
}
