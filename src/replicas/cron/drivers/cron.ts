import { isDeepStrictEqual } from 'node:util'
import { Drains } from '../../../balancer/drain/index.ts'
import type { EventLog } from '../../../base/event-log/index.ts'
import {
  type Clock,
  type Log,
  messageOf,
  type Scope,
  shell,
  shorten,
  StateFile,
  type Timer,
} from '../../../base/tools/index.ts'
import { NotFoundError, RefusedError, type ScheduleReport } from '../../../cluster/api/index.ts'
import { RunReport } from '../../../cluster/api/responses/schedules.ts'
import type { SharedState, Table } from '../../../cluster/state/index.ts'
import {
  getApplicationPrefix,
  getCompletedDeployNumber,
  isBalancer,
  recordOf,
} from '../../../cluster/tags/index.ts'
import type { Serf } from '../../../gossip/serf/index.ts'
import type { NodeTags } from '../../../host/announce/index.ts'
import {
  type CommandRun,
  computeNextRunMs,
  readEnvFiles,
  type RunEnd,
  type ServiceSpec,
  type Supervisor,
} from '../../../host/supervisor/index.ts'
import { type Applications, CompleteReleases } from '../../applications/index.ts'
import { EMPTY_RELEASE } from '../../applications/schema.ts'
import {
  decideRun,
  type Decision,
  findNextRunMs,
  chooseLatestFailure,
  findFaultToRaise,
  type Host,
  findLastRun,
  findHostWithRunInProgress,
  findRunToPublish,
  UNKNOWN_RESULT,
  type ScheduleView,
} from '../rule.ts'
import { type ScheduleAlert, timeText, toSentence } from '../sentences.ts'
import { schedulesFilePath, SavedSchedules, type SavedService } from './saved.ts'

interface CronDeps {
  readonly node: string
  readonly clock: Clock
  readonly log: Log
  readonly stateDir: string
  readonly serf: Pick<Serf, 'local' | 'members' | 'onChange'>
  readonly state: SharedState
  readonly tags: Pick<NodeTags, 'setEntries'>
  readonly supervisor: Pick<
    Supervisor,
    'configuredServices' | 'onConfigured' | 'runScheduledService' | 'adoptedRuns'
  >
  readonly applications: Pick<Applications, 'currentReleaseOf' | 'onChange'>
  readonly eventLog: Pick<EventLog, 'append'>
}

/**
 * A scheduled service on this host. A service that was removed stays here until its last run has
 * finished.
 */
interface LocalService {
  saved: SavedService
  spec?: ServiceSpec | undefined
  /**
   * The run that is in progress. `sinceMs` is its start time on the monotonic clock (`Clock.nowMs`).
   */
  run?: { readonly command: CommandRun; readonly sinceMs: number } | undefined
  starting?: Promise<unknown> | undefined
  /**
   * Caches the last result of `computeNextRunMs`, so that the schedule isn't parsed again on every
   * pass.
   */
  next?: { readonly afterMs: number; readonly ms: number | undefined } | undefined
}

const RUN_TIMEOUT_MS = 24 * 3_600_000
/**
 * The pause between passes. The minimum combines a burst of changes into one pass. The maximum ensures
 * that an idle agent notices a jump of the wall clock.
 */
const PAUSE_MS = { min: 100, max: 10_000 }
/**
 * How long a newly started agent waits to see another member and learn about the runs that it missed,
 * before it runs schedules on its own.
 */
const JOIN_WAIT_MS = 10_000
/**
 * If a run became due before this agent started, and the agent sees no other member, it waits this long
 * before starting the run. Another host may already have done the run, and it can take that host 30
 * seconds to reconnect and say so.
 */
const MISSED_RUN_WAIT_MS = 45_000
/**
 * The maximum number of other hosts' scheduled services that a load balancer reports. The limit is
 * needed because a member could announce any number of them.
 */
const REMOTE_SERVICES_MAX = 500
const RESULT_LENGTH_MAX = 150
const LINE_LENGTH_MAX = 200
const UNKNOWN_END: RunEnd = { code: 'exited', status: undefined }

/** Runs the scheduled services of this host, and reports those of the cluster. */
export class Cron {
  readonly #deps: CronDeps
  readonly #table: Table<RunReport>
  readonly #drains: Drains
  readonly #releases: CompleteReleases
  readonly #file: StateFile<SavedService[]>
  readonly #localServices = new Map<string, LocalService>()
  readonly #startedAtMs: number
  #written: readonly SavedService[] = []
  #timer: { readonly dueMs: number; readonly timer: Timer } | undefined
  #knowsCluster = false
  #isStopped = false

  private constructor(deps: CronDeps) {
    this.#deps = deps
    this.#table = deps.state.table('run', RunReport)
    this.#drains = new Drains(deps)
    this.#releases = new CompleteReleases(deps)
    this.#file = new StateFile(schedulesFilePath(deps.stateDir), SavedSchedules)
    this.#startedAtMs = deps.clock.nowMs()
  }

  /**
   * Starts running the schedules, and adopts the runs that the previous agent left running. Never
   * throws.
   */
  static async start(deps: CronDeps, scope: Scope): Promise<Cron> {
    const schedules = new Cron(deps)
    await schedules.#restoreSavedState()
    const wake = () => schedules.#localServices.size > 0 && schedules.#schedulePass(PAUSE_MS.min)
    for (const source of [deps.serf, deps.applications, schedules.#table, schedules.#drains])
      scope.defer(source.onChange(wake))
    scope.defer(deps.supervisor.onConfigured(() => schedules.#schedulePass(0)))
    scope.defer(() => schedules.stop())
    schedules.#pass()
    return schedules
  }

  /**
   * Stops starting new runs. The supervisor either stops the runs in progress or leaves them to the
   * next agent. Safe to call twice.
   */
  async stop(): Promise<void> {
    this.#isStopped = true
    this.#timer?.timer.cancel()
    await Promise.all([...this.#localServices.values()].flatMap(({ starting }) => starting ?? []))
    await this.#file.whenWritten()
  }

  reports(): ScheduleReport[] {
    return this.#listReportedServices().map(({ service, view, saved }) => ({
      service,
      last: findLastRun(view, saved),
      nextMs: findNextRunMs(view),
    }))
  }

  alerts(): ScheduleAlert[] {
    return this.#listReportedServices().flatMap(({ service, view, saved }) => {
      const fault = saved && !this.#knowsCluster ? saved.fault : findFaultToRaise(view, saved)
      return fault === undefined ? [] : { ...fault, code: 'run-failed', service }
    })
  }

  /**
   * Chooses a host that can run the service now, preferring this host.
   * @throws `NotFoundError` if no host has a schedule for the service, or `RefusedError` if none of its
   *   hosts can run it.
   */
  chooseHost(service: string): string {
    const { self, hosts } = this.#buildView(service)
    if (hosts.length === 0)
      throw new NotFoundError(
        `no host has a schedule for ${service}. To run a command: ${shell`muster run ${service} -- COMMAND`}`,
      )
    const able = hosts.filter(({ isAlive, canRun }) => isAlive && canRun).map(({ name }) => name)
    const host = able.includes(self) ? self : able[0]
    if (host !== undefined) return host
    throw new RefusedError(`the hosts of ${service} are down or drained, or have missed a deploy`)
  }

  /**
   * Starts a run on this host immediately.
   * @throws `NotFoundError` if this host has no schedule for the service, or `RefusedError` if a run is
   *   already in progress or this host can't run the service.
   */
  async runNow(service: string, actor: string): Promise<RunReport> {
    const own = this.#localServices.get(service)
    if (own === undefined) throw new NotFoundError(`${this.#deps.node} has no schedule for ${service}`)
    const runningHost = () => findHostWithRunInProgress(this.#buildView(service), own.saved)
    const run = own.starting ? undefined : await this.#startRun(own, actor, () => !runningHost())
    if (run !== undefined) return run
    if (!this.#canRun(own)) throw new RefusedError(`${this.#deps.node} cannot run ${service} now`)
    throw new RefusedError(
      `${service} is still running on ${runningHost() ?? this.#deps.node}. To see its output: ${shell`muster logs ${service} --all-hosts -f`}`,
    )
  }

  /**
   * Returns the report of the run that started on this host at `startMs`.
   * @throws `NotFoundError` if the run is neither in progress nor the last one that finished.
   */
  getRun(service: string, startMs: number): RunReport {
    const { running, ended } = this.#localServices.get(service)?.saved ?? {}
    const run = [running, ended].find(each => each?.startMs === startMs)
    if (run !== undefined) return run
    throw new NotFoundError(
      `${this.#deps.node} no longer has a record of that run. See: muster history`,
    )
  }

  async #restoreSavedState(): Promise<void> {
    const { node, clock, log, supervisor } = this.#deps
    const read = await this.#file.read().catch((failure: unknown) => {
      log.warn(
        { reason: messageOf(failure) },
        'cannot read the record of previous runs; all schedules start from the current time',
      )
    })
    this.#written = read ?? []
    for (const saved of this.#written) this.#localServices.set(saved.service, { saved })
    for (const [service, command] of supervisor.adoptedRuns) {
      const own = this.#getOrAddService(service)
      // The run may be missing from the state file if the disk was full when the run started.
      const running = own.saved.running ?? { host: node, state: 'running', startMs: clock.wallMs() }
      own.saved = { ...own.saved, running }
      this.#watchRun(own, command, Math.max(0, clock.wallMs() - running.startMs))
    }
    supervisor.adoptedRuns.clear()
    for (const own of this.#localServices.values())
      if (own.run === undefined) this.#finishRun(own, UNKNOWN_END)
  }

  #pass(): void {
    const { node, clock, serf, state, supervisor, tags } = this.#deps
    if (this.#isStopped) return
    const ageMs = clock.nowMs() - this.#startedAtMs
    const isInCluster =
      serf.members().some(({ name, status }) => name !== node && status === 'alive') &&
      !state.isBehind()
    this.#knowsCluster ||= isInCluster || ageMs >= JOIN_WAIT_MS
    for (const own of this.#localServices.values()) own.spec = undefined
    for (const spec of supervisor.configuredServices('configuration'))
      if (spec.schedule !== undefined) this.#getOrAddService(spec.name).spec = spec
    const hosts = this.#groupHostsByService()
    const wallMs = clock.wallMs()
    const entries = new Map<string, Pick<Host, 'canRun' | 'nextMs' | 'startMs'>>()
    let pauseMs = this.#knowsCluster ? PAUSE_MS.max : this.#startedAtMs + JOIN_WAIT_MS - clock.nowMs()
    for (const [service, own] of this.#localServices) {
      if (own.spec === undefined && own.run === undefined && !own.starting) {
        this.#localServices.delete(service)
        if (this.#table.get(service)?.value.host === node) void this.#table.delete(service)
        continue
      }
      const { memory, dueMs = 0, turnMs = 0, mustStart } = this.#decide(own, hosts)
      if (this.#knowsCluster && !own.starting) {
        own.saved = { ...own.saved, ended: undefined, ...memory }
        this.#republishRunIfNeeded(own)
        const mustWait = !isInCluster && ageMs < MISSED_RUN_WAIT_MS && dueMs < wallMs - ageMs
        if (mustStart && !mustWait)
          void this.#startRun(own, 'schedule', () => this.#decide(own).mustStart, dueMs)
      }
      if (turnMs > wallMs) pauseMs = Math.min(pauseMs, turnMs - wallMs)
      pauseMs = Math.min(pauseMs, this.#enforceRunLimits(own))
      const startMs = own.saved.running?.startMs ?? 0
      entries.set(service, { canRun: this.#canRun(own), nextMs: dueMs, startMs })
    }
    tags.setEntries('schedules', entries)
    void this.#save()
    if (this.#localServices.size > 0) this.#schedulePass(pauseMs)
  }

  /**
   * Decides when the service runs next. A new or changed schedule only applies from the current time,
   * so that a deploy doesn't trigger a run.
   */
  #decide(own: LocalService, hosts = this.#groupHostsByService()): Decision {
    const { schedule, timezone = 'UTC' } = own.spec ?? {}
    const view = this.#buildView(own.saved.service, hosts)
    const times = `${schedule} ${timezone}`
    if (own.saved.times !== times) {
      own.saved = { ...own.saved, times, settledMs: view.wallMs }
      own.next = undefined
    }
    return decideRun(own.saved, view, afterMs => {
      if (own.next?.afterMs !== afterMs)
        own.next = {
          afterMs,
          ms: schedule === undefined ? undefined : computeNextRunMs(schedule, timezone, afterMs),
        }
      return own.next.ms
    })
  }

  #startRun(own: LocalService, actor: string, mayStart: () => boolean, dueMs?: number) {
    const starting = this.#claimAndRun(own, actor, mayStart, dueMs).finally(() => {
      own.starting = undefined
      this.#schedulePass(PAUSE_MS.min)
    })
    own.starting = starting
    return starting
  }

  /**
   * Writes to the shared state that this host is starting a run, and then starts it. Never rejects.
   *
   * The shared state is synchronized before and after that write. The first sync fetches runs that this
   * host hasn't heard of. If two hosts write at the same time, the second sync makes them agree on
   * which one goes ahead.
   * @returns The new run, or undefined if `mayStart` returns false after the first sync, or if another
   *   host goes ahead instead.
   */
  async #claimAndRun(own: LocalService, actor: string, mayStart: () => boolean, dueMs?: number) {
    const { node, clock, state, supervisor, applications, eventLog } = this.#deps
    const { service } = own.saved
    const alive = this.#buildView(service).hosts.flatMap(({ name, isAlive }) => (isAlive ? name : []))
    const reached = await state.syncWith(alive)
    if (!this.#canRun(own) || !mayStart()) return undefined
    const { successMs } = findLastRun(this.#buildView(service), own.saved) ?? {}
    const running: RunReport = { host: node, state: 'running', startMs: clock.wallMs(), successMs }
    await this.#publish(service, running)
    await state.syncWith(reached)
    const winner = findLastRun(this.#buildView(service))
    const hasLost =
      winner &&
      winner.host !== node &&
      (winner.state === 'running' || winner.startMs >= (dueMs ?? running.startMs))
    // Read the settings and the release only now, because a deploy may have completed while the shared
    // state was being synchronized.
    const spec = supervisor.configuredServices('configuration').find(({ name }) => name === service)
    if (hasLost || spec?.schedule === undefined) return undefined
    const release = applications.currentReleaseOf(spec.application ?? '')
    own.saved = {
      ...own.saved,
      running,
      release,
      settledMs: Math.max(own.saved.settledMs, running.startMs),
    }
    await this.#save()
    const reason = dueMs === undefined ? undefined : `due at ${timeText(dueMs)}`
    eventLog.append({
      kind: 'command',
      actor,
      command: shell`run ${service}`,
      outcome: 'begun',
      reason,
    })
    try {
      const command = supervisor.runScheduledService({ ...spec, envFiles: readEnvFiles(spec) })
      if (command === undefined) throw new Error('the agent was stopping')
      this.#watchRun(own, command, 0, actor)
    } catch (failure) {
      this.#finishRun(own, { code: 'not-started', words: messageOf(failure) }, actor)
    }
    return running
  }

  #watchRun(own: LocalService, command: CommandRun, ageMs: number, actor?: string): void {
    own.run = { command, sinceMs: this.#deps.clock.nowMs() - ageMs }
    const isEndSeen = command.isRunning
    void command.ended.then(end => this.#finishRun(own, end, actor, isEndSeen))
  }

  /**
   * Stops the service's run if it has timed out, or if the application was removed with
   * `deploy --clean` or `--remove`.
   * @returns The milliseconds until the run times out.
   */
  #enforceRunLimits({ run, spec, saved }: LocalService): number {
    const { clock, applications } = this.#deps
    if (run === undefined || run.command.isStopping) return PAUSE_MS.max
    const timeoutMs = spec?.run_timeout ?? RUN_TIMEOUT_MS
    const remainingMs = run.sinceMs + timeoutMs - clock.nowMs()
    if (remainingMs <= 0) run.command.stop({ code: 'run-timeout', timeoutMs, setting: 'run_timeout' })
    else if (
      applications.currentReleaseOf(getApplicationPrefix(saved.service))?.startsWith(EMPTY_RELEASE)
    )
      run.command.stop()
    return remainingMs
  }

  /**
   * Records the result of the service's current run, and publishes it to the other hosts.
   * @param isEndSeen False if the run finished while no agent was running, so that its end time is
   *   unknown.
   */
  #finishRun(own: LocalService, end: RunEnd, actor = 'schedule', isEndSeen = true): void {
    const { clock, eventLog } = this.#deps
    const { service, running } = own.saved
    if (running === undefined) return
    const exitStatus = end.code === 'exited' ? end.status : undefined
    const isUnknown = end.code === 'exited' && exitStatus === undefined
    const wallMs = Math.max(running.startMs, clock.wallMs())
    const endMs = isEndSeen && !isUnknown ? wallMs : undefined
    // `result` is sent to all members, so it must not include `line`, which is from the run's output.
    const { line = own.run?.command.outputAfter(0).lines.findLast(Boolean), ...cause } = {
      line: undefined,
      ...end,
    }
    const result = isUnknown ? UNKNOWN_RESULT : shorten(toSentence(cause), RESULT_LENGTH_MAX)
    const ended: RunReport =
      end.code === 'run-done'
        ? { ...running, state: 'done', endMs, successMs: wallMs }
        : { ...running, state: 'failed', endMs, exitStatus, result }
    const failure = chooseLatestFailure(undefined, ended)
    const fault = failure && { ...failure, line: line && shorten(line, LINE_LENGTH_MAX) }
    own.run = undefined
    own.saved = { ...own.saved, running: undefined, release: undefined, ended, fault }
    eventLog.append({
      kind: 'command',
      actor,
      command: shell`run ${service}`,
      outcome: failure ? `failed: ${result}` : 'done',
      ...(endMs !== undefined && { tookMs: endMs - running.startMs }),
    })
    void this.#save()
    this.#republishRunIfNeeded(own)
    this.#schedulePass(0)
  }

  /**
   * Publishes this host's run again if the service's entry in the shared state is missing or out of
   * date.
   */
  #republishRunIfNeeded({ saved }: LocalService): void {
    const { node: self, clock } = this.#deps
    const run = findRunToPublish(
      { self, wallMs: clock.wallMs(), entry: this.#table.get(saved.service)?.value },
      saved,
    )
    if (run !== undefined) void this.#publish(saved.service, run)
  }

  /**
   * Publishes a run in the shared state. Errors are only logged, because runs must also work if the
   * shared state doesn't: it requires a key, and any member can fill it up.
   */
  async #publish(service: string, run: RunReport): Promise<void> {
    await this.#table
      .set(service, run)
      .catch((failure: unknown) =>
        this.#deps.log.debug(
          { service, reason: messageOf(failure) },
          'cannot notify other hosts about a run',
        ),
      )
  }

  async #save(): Promise<void> {
    const all = [...this.#localServices.values()].map(({ saved }) => saved)
    if (isDeepStrictEqual(all, this.#written)) return
    this.#written = all
    await this.#file
      .write(all)
      .catch((failure: unknown) =>
        this.#deps.log.warn(
          { reason: messageOf(failure) },
          'cannot save the record of previous runs; scheduled jobs keep running',
        ),
      )
  }

  #canRun({ spec }: LocalService): boolean {
    const { node, applications } = this.#deps
    if (spec === undefined || this.#isStopped || this.#drains.findForHost(node, undefined)) return false
    return (
      spec.application === undefined || applications.currentReleaseOf(spec.application) !== undefined
    )
  }

  #getOrAddService(service: string): LocalService {
    const own = this.#localServices.get(service) ?? { saved: { service, times: '', settledMs: 0 } }
    this.#localServices.set(service, own)
    return own
  }

  /**
   * Lists the scheduled services that this host reports on. A load balancer also includes other hosts'
   * services, so that they are still reported when those hosts are dead.
   */
  #listReportedServices() {
    const hosts = this.#groupHostsByService()
    const others = isBalancer(this.#deps.serf.local().tags)
      ? [...hosts.keys()].slice(0, REMOTE_SERVICES_MAX)
      : []
    return [...new Set([...this.#localServices.keys(), ...others])].sort().map(service => ({
      service,
      view: this.#buildView(service, hosts),
      saved: this.#localServices.get(service)?.saved,
    }))
  }

  /**
   * Maps each scheduled service to its hosts. A dead host that missed a deploy is left out, because it
   * may still announce a service that was removed.
   */
  #groupHostsByService(): ReadonlyMap<string, readonly Host[]> {
    const all = this.#deps.serf.members().flatMap(member => {
      const name = member.name
      const isAlive = member.status === 'alive'
      const isCurrent = (service: string) =>
        (getCompletedDeployNumber(member, getApplicationPrefix(service)) ?? 0) >=
        this.#releases.getDeployNumber(service)
      return [...recordOf(member).schedules].flatMap(([service, entry]) =>
        isAlive || isCurrent(service) ? { ...entry, service, name, isAlive } : [],
      )
    })
    return Map.groupBy(
      all.sort((a, b) => (a.name < b.name ? -1 : 1)),
      ({ service }) => service,
    )
  }

  #buildView(service: string, hosts = this.#groupHostsByService()): ScheduleView {
    const { node: self, clock } = this.#deps
    return {
      self,
      wallMs: clock.wallMs(),
      hosts: hosts.get(service) ?? [],
      entry: this.#table.get(service)?.value,
    }
  }

  /** Schedules a pass in `delayMs`, unless an earlier pass is already scheduled. */
  #schedulePass(delayMs: number): void {
    const { clock } = this.#deps
    const dueMs = clock.nowMs() + delayMs
    if (this.#isStopped || (this.#timer !== undefined && this.#timer.dueMs <= dueMs)) return
    this.#timer?.timer.cancel()
    const timer = clock.after(delayMs, () => {
      this.#timer = undefined
      this.#pass()
    })
    this.#timer = { dueMs, timer }
  }
}
