/**
 * Runs the backup tasks of all applications, one at a time, and publishes the age of each backup copy
 * to the cluster.
 */
import { isDeepStrictEqual } from 'node:util'
import {
  alertText,
  type AlertType,
  messageOf,
  poll,
  type Scope,
  renderAlertTexts,
} from '../../../base/tools/index.ts'
import {
  type ApplicationReport,
  NotFoundError,
  type RequestOf,
  type VolumeReport,
} from '../../../cluster/api/index.ts'
import type { SharedState, Table } from '../../../cluster/state/index.ts'
import type { Serf } from '../../../gossip/serf/index.ts'
import {
  type Applications,
  type ApplicationStorage,
  createApplicationStorage,
  readRunningRelease,
} from '../../applications/index.ts'
import type { Release, Volume } from '../../applications/schema.ts'
import type { Supervisor } from '../../../host/supervisor/index.ts'
import { originalIdOf, shortIdOf } from '../listing.ts'
import {
  DAY_MS,
  FAILURES_MIN,
  findLatestBackup,
  isTaskDue,
  isTestRestoreDue,
  isBackupLate,
  SKEW_MS_MAX,
  WRITTEN_FILES,
} from '../rules.ts'
import { type BackupSettings, CopyTimes, type Snapshot } from '../schema.ts'
import { BACKUP_ALERTS, type BackupAlert } from '../sentences.ts'
import { DataWatch } from './data-watch.ts'
import { FileExchange } from './file-exchange.ts'
import { readModifiedMs, Repository } from './repository.ts'
import { listSnapshots } from './restic.ts'
import { TaskRun } from './task-run.ts'
import type { Task, TaskDeps } from './task.ts'
import { Tasks } from './tasks.ts'
import { EARLY_DELETION } from '../retention.ts'

interface BackupsDeps extends Omit<TaskDeps, 'ip' | 'nodeAt' | 'storage'> {
  readonly stateDir: string
  readonly dockerSocket: string
  readonly serf: Pick<Serf, 'local' | 'members'>
  readonly state: SharedState
  readonly supervisor: Pick<Supervisor, 'services'>
  readonly applications: Pick<Applications, 'reports' | 'reportOf'>
}

/**
 * The backup state of one application. It is rebuilt whenever the application's release or backup
 * settings change.
 */
interface Entry extends Pick<Release, 'hosts' | 'volumes'> {
  readonly stamp: string
  readonly storage: ApplicationStorage
  readonly repository: Repository
  readonly watch: DataWatch
  readonly settings: BackupSettings | undefined
  readonly tasks: readonly Task[]
  /**
   * When this entry was created, by the wall clock. If a volume has no backup yet, the backup's
   * lateness is measured from this time.
   */
  readonly sinceMs: number
  /** The names of the requested tasks, each with the `isBeforeChange` that it runs with. */
  readonly wanted: Map<string, boolean>
}

interface RunningTask {
  readonly entry: Entry
  readonly task: Task
  readonly startMs: number
  readonly abort: AbortController
  readonly ended: Promise<void>
}

/**
 * How long a running task can block the tasks of other applications. The limit is needed because a
 * compromised application could drag its task out for hours.
 */
const BLOCKING_MS_MAX = 300_000
const PASS_MS = 1_000
/** The delay before the first scheduled task, because the services need the CPU after a boot. */
const STARTUP_DELAY_MS = 60_000
/**
 * A new snapshot is pulled or uploaded right away, but at most once in this interval, so that a
 * malicious member can't trigger constant copying by announcing new snapshots.
 */
const COPY_INTERVAL_MS_MIN = 10_000
const LATE_AFTER_START_MS = 600_000
/** After an early deletion, it takes this long until all hourly snapshots exist again. */
const SHORT_HISTORY_ALERT_MS = 3 * DAY_MS

export class Backups {
  readonly #deps: BackupsDeps
  readonly #entries = new Map<string, Entry>()
  /**
   * Maps `APPLICATION/IP/KIND` to the time at which each volume of the host at `IP` was last copied.
   * `KIND` is `snapshot`, `pull`, `upload` or, for the last test restore that passed, `verify` on that host and
   * `verify-copy` on its backup host. Don't trust these times, because any member can forge them.
   */
  readonly #times: Table<Record<string, number>>
  readonly #startedAtMs: number
  /**
   * The applications that have to wait for the next pass, because a restore holds their repository's
   * lock.
   */
  readonly #locked = new Set<Entry>()
  readonly #running = new Map<Repository, RunningTask>()
  /**
   * The application whose volumes `DataWatch` is currently inspecting. Only one application is
   * inspected at a time.
   */
  #watching: string | undefined
  /**
   * The bucket listings that are in progress, by application. Concurrent requests share one listing, so
   * that a member can't start many at once.
   */
  readonly #listings = new Map<string, Promise<Snapshot[]>>()
  #isStopped = false

  constructor(deps: BackupsDeps, scope: Scope) {
    this.#deps = deps
    this.#times = deps.state.table('backup', CopyTimes)
    this.#startedAtMs = deps.clock.nowMs()
    scope.defer(() => this.stop())
    scope.run(signal => poll(async () => this.#pass(), { pauseMs: PASS_MS, clock: deps.clock, signal }))
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    for (const { abort } of this.#running.values()) abort.abort()
    await Promise.all([...this.#running.values()].map(({ ended }) => ended))
  }

  /**
   * Requests an immediate backup of an application. See `POST /internal/backups`.
   * @throws NotFoundError if the application was never deployed on this host
   */
  requestBackup({
    application,
    isPull,
    isVerify,
    beforeChangeOf,
  }: RequestOf<'POST /internal/backups'>): void {
    const { tasks, wanted, watch } = this.#requireEntry(application)
    const kinds = isVerify ? ['verify'] : isPull ? ['pull'] : ['snapshot', 'upload']
    if (beforeChangeOf !== undefined) {
      const task = tasks.find(
        ({ kind, volume }) => kind === 'snapshot' && volume?.name === beforeChangeOf,
      )
      if (task) wanted.set(task.name, true)
    } else {
      if (kinds.includes('snapshot')) watch.requestInspection()
      for (const { kind, name } of tasks)
        if (kinds.includes(kind) && !wanted.has(name)) wanted.set(name, false)
    }
    this.#pass()
  }

  /**
   * Returns an application's snapshots, backup problems and warnings on this host.
   * @throws NotFoundError if the application was never deployed on this host
   */
  buildReport(application: string) {
    const entry = this.#requireEntry(application)
    const { repository, storage, watch, wanted } = entry
    const { runs, direct = [] } = repository.catalog
    const inInbox = direct.filter(({ place }) => place === 'inbox')
    const { name: node, ip } = this.#deps.serf.local()
    const problems = entry.tasks.flatMap(({ name: task, kind }) =>
      runs[task]?.problem ? { ...runs[task].problem, task, isTest: kind === 'verify' } : [],
    )
    const warnings = [...watch.alerts(), ...this.#listTamperingAlerts(entry)].map(alert =>
      alertText(renderAlertTexts(findAlertType(alert), { ...alert, node })),
    )
    const isWatching = this.#watching === application || this.#isVolumeInspectionDue(entry)
    const isBusy = wanted.size > 0 || this.#running.has(repository) || isWatching
    return {
      snapshots: repository.listAllSnapshots(storage.volumes, ip),
      inInbox: entry.tasks.flatMap(
        ({ kind, volume }) =>
          (kind === 'snapshot' && volume && findLatestBackup(inInbox, volume)) || [],
      ),
      problems,
      warnings: warnings.slice(0, 100),
      dataOutside: watch.getUndeclaredDataState(),
      isBusy,
      pending: [...wanted.keys(), ...[this.#running.get(repository)?.task.name ?? []].flat()],
    }
  }

  /**
   * Lists the snapshots in `backup.repository`. Returns an empty list if this host doesn't have the
   * repository's credentials.
   * @throws NotFoundError if the application was never deployed on this host
   * @throws ProgramError if restic fails
   */
  async listOffsite(application: string): Promise<Snapshot[]> {
    const { settings, repository } = this.#requireEntry(application)
    if (settings?.offsite === undefined) return []
    const listing =
      this.#listings.get(application) ??
      listSnapshots(settings.offsite, application, new AbortController().signal).finally(() =>
        this.#listings.delete(application),
      )
    this.#listings.set(application, listing)
    return repository.withPins(await listing)
  }

  /**
   * Lists an application's hosts, and says whether it has any volumes. A host's `node` is undefined
   * unless the host is alive.
   * @throws NotFoundError if the application was never deployed on this host
   */
  listHosts(application: string) {
    const { name, ip: own } = this.#deps.serf.local()
    const { hosts = { [name]: own }, volumes = [] } = this.#requireEntry(application)
    return {
      hosts: Object.entries(hosts).map(([label, ip]) => ({ label, node: this.#findLiveNode(ip) })),
      hasVolumes: volumes.length > 0,
    }
  }

  /**
   * Returns the handlers for another host's requests for the files of an application's repositories.
   * @throws NotFoundError if the application was never deployed on this host
   */
  exchangeFiles(application: string): FileExchange {
    const { repository, settings } = this.#requireEntry(application)
    return new FileExchange(repository, settings, {
      ...this.#deps,
      nodeAt: ip => this.#findLiveNode(ip),
    })
  }

  /** Lists the volumes of all applications, on all hosts. */
  volumes(): VolumeReport[] {
    this.#refreshEntries()
    const listWritten = (application: string, hosts: Entry['hosts'] = {}) =>
      Object.entries(hosts)
        .map(([host, ip]) => ({ name: WRITTEN_FILES, host, ip }))
        .filter(volume => this.#findLastCopyMs(application, volume, 'snapshot'))
    return [...this.#entries].flatMap(([application, { volumes = [], hosts }]) =>
      [...volumes, ...listWritten(application, hosts)].map(volume => ({
        application,
        name: volume.name,
        host: volume.host,
        snapshotMs: this.#findLastCopyMs(application, volume, 'snapshot'),
        copyMs: this.#findLastCopyMs(application, volume, 'pull'),
        offsiteMs: this.#findLastCopyMs(application, volume, 'upload'),
        verifiedMs:
          Math.max(
            ...(['verify', 'verify-copy'] as const).map(
              kind => this.#findLastCopyMs(application, volume, kind) ?? 0,
            ),
          ) || undefined,
      })),
    )
  }

  alerts(): BackupAlert[] {
    const all = [...this.#entries.values()].flatMap(entry => [
      ...this.#listFailureAlerts(entry),
      ...this.#listLateBackupAlerts(entry),
      ...this.#listSilentHostAlerts(entry),
      ...this.#listTamperingAlerts(entry),
      ...entry.watch.alerts(),
    ])
    const keyOf = (alert: BackupAlert) =>
      `${alert.code} ${findAlertType(alert).subject?.({ ...alert, node: '' })}`
    return [...Map.groupBy(all, keyOf).values()].flatMap(same => same.slice(0, 1))
  }

  *#listFailureAlerts({ repository, tasks }: Entry): Generator<BackupAlert> {
    const { application, catalog } = repository
    for (const { name: task, kind, volume } of tasks) {
      const { problem, failures = 0 } = catalog.runs[task] ?? {}
      if (problem === undefined || (kind === 'pull' && !this.#findLiveNode(volume?.ip))) continue
      if (problem.kind === 'damaged')
        yield { code: 'backup-damaged', application, problem: problem.text }
      if (kind === 'verify') {
        if (problem.kind !== 'no-room')
          yield {
            code: 'backup-unrestorable',
            application,
            volume: volume?.name ?? '',
            problem: problem.text,
          }
      } else if (problem.kind === 'no-room') yield { code: 'backup-no-room', application }
      else if (problem.kind === 'failed' && failures >= FAILURES_MIN)
        yield { code: 'backup-failed', application, task, problem: problem.text }
    }
    const shortenedAtMs = catalog.runs[EARLY_DELETION]?.startMs ?? 0
    if (Math.abs(this.#deps.clock.wallMs() - shortenedAtMs) < SHORT_HISTORY_ALERT_MS)
      yield { code: 'backup-history-short', application }
  }

  *#listLateBackupAlerts({ repository, tasks, settings, sinceMs }: Entry): Generator<BackupAlert> {
    const { clock } = this.#deps
    const { application, catalog } = repository
    if (clock.nowMs() < this.#startedAtMs + LATE_AFTER_START_MS) return
    for (const { kind, name, volume, intervalMs, untilMs } of tasks) {
      if (volume === undefined || kind === 'pull' || kind === 'verify') continue
      if (volume.name === WRITTEN_FILES && !this.#findLastCopyMs(application, volume, 'snapshot'))
        continue
      const copies = [{ place: kind === 'upload' ? 'backup.repository' : volume.host, atMs: untilMs() }]
      if (kind === 'snapshot' && settings?.copyHost)
        copies.push({
          place: settings.copyHost,
          atMs: this.#findLastCopyMs(application, volume, 'pull'),
        })
      for (const copy of copies)
        if (isBackupLate(copy.atMs ?? sinceMs, intervalMs, catalog.runs[name], clock.wallMs()))
          yield { code: 'backup-late', application, volume: volume.name, ...copy }
    }
  }

  *#listTamperingAlerts({ repository: { application, catalog } }: Entry): Generator<BackupAlert> {
    const nowMs = this.#deps.clock.wallMs()
    const future = catalog.snapshots.find(
      ({ atMs, untilMs }) => Math.max(atMs, untilMs) > nowMs + SKEW_MS_MAX,
    )
    if (future !== undefined) {
      const atMs = Math.max(future.atMs, future.untilMs)
      yield { code: 'backup-in-future', application, id: shortIdOf({ id: originalIdOf(future) }), atMs }
    }
    if (Math.abs(nowMs - (catalog.offsite?.missingAtMs ?? 0)) < DAY_MS)
      yield { code: 'backup-missing', application }
  }

  *#listSilentHostAlerts({ repository: { application }, tasks }: Entry): Generator<BackupAlert> {
    const silent = tasks.filter(
      ({ kind, volume }) =>
        kind === 'pull' && volume?.name !== WRITTEN_FILES && !this.#findLiveNode(volume?.ip),
    )
    for (const [host, hostTasks] of Map.groupBy(silent, ({ volume }) => volume?.host ?? ''))
      yield {
        code: 'data-host-silent',
        application,
        host,
        ip: hostTasks[0]?.volume?.ip,
        atMs: Math.min(...hostTasks.map(task => task.untilMs() ?? 0)) || undefined,
      }
  }

  #pass(): void {
    const { applications, clock, log } = this.#deps
    this.#refreshEntries()
    this.#startNextVolumeInspection()
    // Don't take or test snapshots during a deploy, because the deploy may run a migration, or stop or
    // replace the database.
    const mayRun = (entry: Entry, { kind }: Task) =>
      !entry.repository.hasLockWaiter &&
      ((kind !== 'snapshot' && kind !== 'verify') ||
        (this.#entries.get(entry.repository.application) === entry &&
          !applications.reportOf(entry.repository.application).lease))
    const running = [...this.#running.values()]
    for (const { entry, task, abort } of running) if (!mayRun(entry, task)) abort.abort()
    if (this.#isStopped || running.some(({ startMs }) => clock.nowMs() < startMs + BLOCKING_MS_MAX))
      return
    const all = [...this.#entries.values()].flatMap(entry => entry.tasks.map(task => ({ entry, task })))
    const lastMsOf = ({ entry, task }: (typeof all)[number]) =>
      entry.repository.catalog.runs[task.name]?.startMs ?? 0
    const due =
      clock.nowMs() < this.#startedAtMs + STARTUP_DELAY_MS
        ? []
        : all.filter(({ entry, task }) => this.#isDue(entry, task))
    const candidates = [
      ...due.sort((a, b) => lastMsOf(a) - lastMsOf(b)).filter(({ entry }) => entry.wanted.size === 0),
      ...all.filter(({ entry, task }) => entry.wanted.has(task.name)),
    ].filter(({ entry, task }) => mayRun(entry, task))
    const [next] = candidates.filter(
      ({ entry }) => !this.#locked.has(entry) && !this.#running.has(entry.repository),
    )
    if (next === undefined) return this.#locked.clear()
    const abort = new AbortController()
    const ended = this.#runTask(next.entry, next.task, abort.signal)
      .catch((failure: unknown) => {
        this.#locked.add(next.entry)
        log.debug({ reason: messageOf(failure) }, 'cannot record that a backup finished')
      })
      .then(() => {
        this.#running.delete(next.entry.repository)
        this.#pass()
      })
    this.#running.set(next.entry.repository, { ...next, startMs: clock.nowMs(), abort, ended })
  }

  #startNextVolumeInspection(): void {
    const { log } = this.#deps
    const entry = [...this.#entries.values()].find(each => this.#isVolumeInspectionDue(each))
    if (entry === undefined || this.#watching !== undefined) return
    const { application } = entry.storage
    this.#watching = application
    void entry.watch
      .inspect()
      .catch(failure =>
        log.warn({ application, reason: messageOf(failure) }, 'cannot inspect the volumes'),
      )
      .then(() => (this.#watching = undefined))
  }

  #isVolumeInspectionDue({ watch, storage }: Entry): boolean {
    const { clock, applications, supervisor } = this.#deps
    if (this.#isStopped || applications.reportOf(storage.application).lease) return false
    const cannotStart = supervisor
      .services()
      .some(
        ({ spec, reason }) =>
          spec.application === storage.application && reason?.code === 'not-started',
      )
    return watch.isInspectionDue(clock.nowMs(), cannotStart)
  }

  #isDue(
    { repository: { application, catalog } }: Entry,
    { kind, name, volume, intervalMs, untilMs }: Task,
  ): boolean {
    const last = catalog.runs[name]
    const nowMs = this.#deps.clock.wallMs()
    if (kind === 'pull' && !this.#findLiveNode(volume?.ip)) return false
    if (kind === 'verify' && volume) return isTestRestoreDue(catalog.snapshots, volume, last, nowMs)
    if (volume === undefined || last?.failures) return isTaskDue(last, intervalMs, nowMs)
    const isBehind =
      kind === 'snapshot'
        ? !untilMs() && volume.name !== WRITTEN_FILES && !catalog.lacksRoom?.includes(volume.name)
        : (untilMs() ?? 0) < (this.#findLastCopyMs(application, volume, 'snapshot') ?? 0)
    return (
      isTaskDue(last, intervalMs, nowMs) ||
      (isBehind && nowMs > (last?.startMs ?? 0) + COPY_INTERVAL_MS_MIN)
    )
  }

  async #runTask(entry: Entry, task: Task, signal: AbortSignal): Promise<void> {
    const { repository, wanted } = entry
    const { application, catalog } = repository
    using lock = await repository.tryLock()
    if (lock === undefined) return void this.#locked.add(entry)
    const isBeforeChange = wanted.get(task.name)
    const wasWanted = wanted.delete(task.name)
    const all = [...this.#entries.values()]
      .filter(({ settings }) => settings)
      .map(each => each.repository)
    await new TaskRun(repository, all, this.#deps.clock, signal).run(task, isBeforeChange)
    const { problem } = catalog.runs[task.name] ?? {}
    if (
      signal.aborted &&
      wasWanted &&
      this.#entries.get(application)?.tasks.some(({ name }) => name === task.name)
    )
      wanted.set(task.name, isBeforeChange === true)
    if (problem && !signal.aborted)
      this.#deps.log.warn(
        { application, task: task.name, reason: problem.text },
        'a backup failed and will be retried',
      )
    await this.#announceBackupTimes(entry)
  }

  async #announceBackupTimes({ repository, tasks }: Entry): Promise<void> {
    const copies = tasks.flatMap(({ kind, volume, untilMs }) => {
      if (volume === undefined) return []
      // Each entry has only one writer, because writing it replaces all of its times.
      const isCopyTest = kind === 'verify' && volume.ip !== this.#deps.serf.local().ip
      const key = `${repository.application}/${volume.ip}/${isCopyTest ? 'verify-copy' : kind}`
      return { key, name: volume.name, atMs: untilMs() }
    })
    for (const [key, same] of Map.groupBy(copies, copy => copy.key)) {
      const times = Object.fromEntries(same.flatMap(({ name, atMs }) => (atMs ? [[name, atMs]] : [])))
      if (!isDeepStrictEqual(times, this.#times.get(key)?.value ?? {}))
        await this.#times.set(key, times)
    }
  }

  #refreshEntries(): void {
    for (const report of this.#deps.applications.reports()) {
      const previous = this.#entries.get(report.name)
      const repository = previous?.repository ?? new Repository(this.#deps.stateDir, report.name)
      const stamp = [
        report.complete[0]?.number,
        report.isFenced,
        readModifiedMs(repository.paths.settings),
      ].join()
      repository.dropDeletedSnapshotsFromCatalog()
      if (previous?.stamp !== stamp)
        this.#entries.set(report.name, { ...this.#buildEntry(report, repository, previous), stamp })
    }
  }

  #buildEntry(
    { name, isFenced }: ApplicationReport,
    repository: Repository,
    before: Entry | undefined,
  ): Omit<Entry, 'stamp'> {
    const { stateDir, dockerSocket, serf, clock } = this.#deps
    const storage = createApplicationStorage(stateDir, name, dockerSocket)
    const release = readRunningRelease(stateDir, name)
    const settings = repository.readSettings()
    const deps = {
      ...this.#deps,
      storage,
      ip: serf.local().ip,
      nodeAt: (ip?: string) => this.#findLiveNode(ip),
    }
    const tasks =
      settings && release?.origin && !isFenced
        ? new Tasks(repository, release, deps).list(settings)
        : []
    const { hosts, volumes } = release ?? {}
    const wanted = before?.wanted ?? new Map<string, boolean>()
    for (const task of wanted.keys()) if (tasks.every(each => each.name !== task)) wanted.delete(task)
    // Delete the entries of hosts that the application no longer has, because the shared state only has room
    // for a limited number of entries.
    const listIps = (each: Pick<Release, 'hosts' | 'volumes'> | undefined) => [
      ...Object.values(each?.hosts ?? {}),
      ...(each?.volumes ?? []).map(({ ip }) => ip),
    ]
    for (const ip of new Set(listIps(before)).difference(new Set(listIps(release?.origin && release))))
      for (const row of this.#times.entries())
        if (row.name.startsWith(`${name}/${ip}/`)) void this.#times.delete(row.name)
    const watch = new DataWatch(storage, repository, {
      release: isFenced ? undefined : release,
      ip: deps.ip,
      settings,
      clock,
    })
    return {
      storage,
      repository,
      watch,
      settings,
      tasks,
      hosts,
      volumes,
      wanted,
      sinceMs: clock.wallMs(),
    }
  }

  #requireEntry(application: string): Entry {
    this.#refreshEntries()
    const entry = this.#entries.get(application)
    if (entry === undefined) throw new NotFoundError('that application was never deployed here')
    return entry
  }

  #findLastCopyMs(
    application: string,
    { name, ip }: Pick<Volume, 'name' | 'ip'>,
    kind: Task['kind'] | 'verify-copy',
  ): number | undefined {
    const times = this.#times.get(`${application}/${ip}/${kind}`)?.value ?? {}
    return Object.hasOwn(times, name) ? times[name] : undefined
  }

  #findLiveNode(ip: string | undefined): string | undefined {
    return this.#deps.serf.members().find(member => member.ip === ip && member.status === 'alive')?.name
  }
}

function findAlertType({ code }: BackupAlert) {
  return BACKUP_ALERTS[code] as AlertType<BackupAlert & { readonly node: string }>
}
