import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import {
  NotFoundError,
  type PlanReport,
  RefusedError,
  type RolloutReport,
} from '../../cluster/api/index.ts'
import {
  componentLog,
  type Deps,
  messageOf,
  Quota,
  type Scope,
  shell,
  sleep,
  sumOf,
} from '../../base/tools/index.ts'
import { createSentenceLog, type RaisedAlert, toSentence } from '../../operator/diagnostics/index.ts'
import type { EventLog } from '../../base/event-log/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import {
  type Drainer,
  parseReplicaNumber,
  type ServiceSpec,
  type ServiceStatus,
  canStartBeforeOldStops,
  startSupervisor,
  type Supervisor,
} from '../../host/supervisor/index.ts'
import type { AgentConfig } from '../../config/index.ts'
import { LeavingServices } from '../../balancer/drain/index.ts'
import { assertTagsFit, type NodeTags, waitForServicesToStart } from '../../host/announce/index.ts'
import { listAliveBalancers, listTraefikAgents } from '../../cluster/tags/index.ts'
import { getApplicationPrefix } from '../../cluster/tags/tags.ts'
import type { PeerQueries } from '../../cluster/peers/index.ts'
import type { Firewall } from '../../host/firewall/index.ts'
import type { KeptLines } from '../../host/logs/index.ts'
import {
  describeEnvFileChanges,
  buildRolloutReport,
  Restarts,
  AutomaticRollback,
  withCurrentEnvFiles,
} from '../../replicas/rollout/index.ts'
import type { Applications } from '../../replicas/applications/index.ts'
import type { OldTransfers } from '../../replicas/applications/responses.ts'
import type { Scheduler } from '../../replicas/scheduler/index.ts'
import type { Overrides } from '../../replicas/autoscaler/index.ts'

/**
 * Lets the caller abort the agent's startup, and decide what happens to the services that have already
 * started.
 */
export interface StartupAbort {
  /**
   * Aborts the startup. The services that have already started are stopped, unless `keepsServices` is
   * true.
   */
  readonly signal: AbortSignal
  /** Abort this signal to kill the services immediately. */
  readonly forceStop: AbortSignal
  /** If true, the services keep running for the next agent. */
  readonly keepsServices: boolean
}

/**
 * How long to wait for the first readiness checks of adopted services, so that the node's first tags
 * can list those services.
 */
const ADOPTED_WAIT_MS = 1_000
/**
 * How much of each service's output is copied to the agent's log, where it shows up in `docker logs`, a
 * terminal or syslog. The output of deployed applications isn't copied, because it would count against
 * the journal's rate limit for the agent's whole systemd unit.
 */
const COPIED_OUTPUT = { bytes: 2 ** 20, perMs: 60_000 }
const LINE_OVERHEAD_BYTES = 64
const NOT_COPIED =
  'a service is writing too much output; some lines are omitted from this log, but "muster logs" still shows them'

/**
 * Starts the configured services, and adopts those that are already running. If the agent's startup
 * fails later, the newly started services are stopped, but the adopted ones keep running.
 */
export async function startServices(
  config: AgentConfig,
  deps: Deps & {
    readonly startupAbort: StartupAbort
    readonly printOutput: (line: string) => void
    readonly keptLines?: KeptLines
    readonly firewall?: Firewall
  },
  scope: Scope,
): Promise<Supervisor> {
  const { startupAbort, firewall } = deps
  const { signal, forceStop } = startupAbort
  const { state_dir, run_dir, docker } = config
  const paths = { stateDir: join(state_dir, 'services'), runDir: run_dir, dockerSocket: docker.socket }
  const log = createSentenceLog(componentLog(deps.log, 'supervisor'))
  const beforeStart = () => firewall?.update() // firewall the port before the process listens on it
  const supervisor = await startSupervisor(paths, { ...deps, log, beforeStart }, signal)
  if (firewall)
    firewall.sources.services = () => [
      ...supervisor.configuredServices('configuration'),
      ...supervisor.services().flatMap(({ owner, spec }) => (owner === 'configuration' ? spec : [])),
    ]
  scope.defer(() => supervisor.detach())
  scope.defer(async () => {
    // This only matters after a failed startup. In a normal shutdown, `Agent` has already stopped or
    // detached the services.
    if (!startupAbort.keepsServices)
      await stopOrKillServices(supervisor, { keepAdopted: true }, forceStop)
  })
  const quota = new Quota(deps.clock, COPIED_OUTPUT, (service, count) =>
    log.warn({ service, count }, NOT_COPIED),
  )
  scope.defer(() => quota.reportRefusedWrites())
  const print = (line: string, service: string, application?: string) => {
    if (service === config.mainService) deps.printOutput(line)
    else if (application === undefined && quota.tryConsume(service, line.length + LINE_OVERHEAD_BYTES))
      deps.log.info({ service }, line)
  }
  supervisor.onOutput('configuration', print)
  await supervisor.setServices('configuration', config.services)
  if (config.balancer === undefined) {
    // Stop any HAProxy that is left over from an earlier configuration.
    supervisor.onOutput('balancer', print)
    await supervisor.setServices('balancer', [])
  }
  const areAdoptedServicesProbed = () =>
    !supervisor.services().some(({ state, adopted }) => adopted && state === 'starting')
  await supervisor.waitUntil(areAdoptedServicesProbed, ADOPTED_WAIT_MS, signal)
  signal.throwIfAborted()
  return supervisor
}

/**
 * Stops the selected services, and drains them first if a `drainer` is given. If `forceStop` aborts,
 * the services are killed.
 */
async function stopOrKillServices(
  supervisor: Supervisor,
  chosen: {
    readonly owner?: 'configuration'
    readonly keepAdopted?: boolean
    readonly keepDatabases?: boolean
  },
  forceStop: AbortSignal,
  draining: { readonly drainer?: Drainer; readonly budgetWaitMs?: number } = {},
): Promise<void> {
  const kill = () => void supervisor.stopServices({ ...chosen, timeoutMs: 0 })
  forceStop.addEventListener('abort', kill, { once: true })
  await supervisor.stopServices(
    forceStop.aborted ? { ...chosen, timeoutMs: 0 } : { ...chosen, ...draining },
  )
  forceStop.removeEventListener('abort', kill)
}

interface HostServicesDeps extends Omit<Deps, 'random'> {
  readonly serf: Serf
  readonly allowed: Pick<Serf, 'members' | 'local'>
  readonly peers: PeerQueries
  readonly supervisor: Supervisor
  readonly tags: NodeTags
  readonly overrides: Pick<Overrides, 'get'>
  readonly eventLog: EventLog
  readonly scheduler: Scheduler
  readonly applications: Pick<Applications, 'isTesting' | 'isRollingBack'>
}

/**
 * The maximum time that a service waits for its pool's disruption budget, which is kept shorter than
 * systemd's stop timeout.
 */
const BUDGET_WAIT_MS = 60_000

/**
 * Returns how long a stopping agent waits for the disruption budget. This is at most half of
 * `drainMsMax`, so that open requests have the other half to finish.
 */
export function computeDisruptionBudgetWaitMs(drainMsMax = Number.POSITIVE_INFINITY): number {
  return Math.min(BUDGET_WAIT_MS, drainMsMax / 2)
}

/**
 * Manages this host's configured services. The load balancers drain each service before it is stopped.
 */
export class HostServices {
  readonly #deps: HostServicesDeps
  readonly #leavingServices: LeavingServices
  /**
   * Additional drains, such as those for service registries. They run in parallel with the drain on the
   * cluster's load balancers.
   */
  readonly #otherDrains: Drainer['drain'][] = []
  readonly #drainer: Drainer = {
    waitForBudget: (service, signal) => this.#leavingServices.waitForBudget(service, signal),
    drain: async (service, signal) => {
      const inCluster = this.#leavingServices.drain(service, signal)
      await Promise.all([inCluster, ...this.#otherDrains.map(drain => drain(service, signal))])
    },
  }
  readonly #restarts: Restarts
  /**
   * Watches the last change that replaced working services, and rolls that change back if a new
   * instance fails.
   */
  #rollback: AutomaticRollback | undefined
  /** The deadline for all drains, or undefined until the agent begins to stop. */
  #drainsEndAtMs: number | undefined

  constructor(deps: HostServicesDeps) {
    this.#deps = deps
    this.#leavingServices = new LeavingServices({
      ...deps,
      drainsEndAtMs: () => this.#drainsEndAtMs,
      isRollingBack: service => deps.applications.isRollingBack(service),
    })
    this.#restarts = new Restarts({ ...deps, serf: deps.allowed })
  }

  alerts(): RaisedAlert[] {
    const taken = this.#deps.supervisor
      .services()
      .flatMap(({ name: service, foreignListener }): RaisedAlert[] =>
        foreignListener ? [{ code: 'foreign-listener', service, ...foreignListener }] : [],
      )
    const alerts = [...this.#leavingServices.alerts.values(), ...taken]
    const blocked = this.#deps.supervisor.findBlockedChange()
    if (blocked === undefined) return alerts
    const unready = blocked.failed.map(({ name, failure }) => ({
      name,
      reason: failure && toSentence(failure.reason),
    }))
    return [...alerts, { code: 'change-waits', outdated: blocked.outdated, unready }]
  }

  /** Describes how the services would change if `next` were applied. */
  previewChanges(next: readonly ServiceSpec[]): Pick<PlanReport, 'services' | 'newInstances'> {
    const { supervisor } = this.#deps
    const changes = supervisor.previewChanges('configuration', next)
    const textOf = ({ name, change }: (typeof changes)[number]) => {
      const spec = next.find(wanted => wanted.name === name)
      const before = supervisor
        .configuredServices('configuration')
        .find(running => running.name === name)
      const isIdle = before?.scale !== undefined && supervisor.replicasOf(name).length === 0
      if (spec === undefined) return `${name}: ${removalText(name, before, next, isIdle)}`
      if (spec.schedule !== undefined)
        return `${name}: the new settings take effect at its next run (${spec.schedule})`
      if (change === 'new')
        return `${name}: new${spec.scale ? '; this host runs some of the replicas' : ''}`
      const files = before === undefined ? [] : describeEnvFileChanges(before, spec)
      const cause = files.join(' and ') || 'its configuration has changed'
      if (isIdle && spec.scale)
        return `${name}: no replica runs here; future replicas will use the new version, because ${cause}`
      return `${name}: replaced, because ${cause} (${replacementOrderText(spec)})`
    }
    const newInstances = changes.filter(({ change }) => change !== 'gone').map(({ name }) => name)
    return { services: [...changes.map(textOf), ...this.#describeScaleChanges(next)], newInstances }
  }

  /**
   * Describes changes to the `scale` setting. The supervisor's preview omits these changes, because
   * they don't replace any instance.
   */
  #describeScaleChanges(next: readonly ServiceSpec[]): string[] {
    const { supervisor, overrides } = this.#deps
    return next.flatMap(({ name, scale }) => {
      const before = supervisor.configuredServices('configuration').find(spec => spec.name === name)
      if (before === undefined || isDeepStrictEqual(before.scale, scale)) return []
      if (scale === undefined)
        return `${name}: its replicas on this host are no longer scaled across the cluster`
      const number = scale.min === scale.max ? scale.min : `${scale.min} to ${scale.max}`
      const byHand = overrides.get(name)
      const limit =
        byHand === undefined
          ? 'If other hosts have higher limits, those limits apply'
          : `The replica count stays at ${byHand}, because it was set manually; to undo that: ${shell`muster scale ${name} --auto`}`
      return `${name}: scale settings changed (replicas across the cluster: ${number}). ${limit}`
    })
  }

  /**
   * Applies a new list of services. They are updated in the background, in the order described in
   * `supervisor/steps.ts`.
   * @param undo Called if a new instance fails, but only if the change replaces or removes a working
   *   service.
   * @throws StateDirError or TagsTooLargeError, in which case nothing has changed.
   */
  applySpecs(
    next: readonly ServiceSpec[],
    ownTags: Readonly<Record<string, string>>,
    undo?: (reason: string) => Promise<void>,
  ): void {
    this.assertCanApplySpecs(next, ownTags)
    if (undo !== undefined) this.#watchForRollback(next, undo)
    this.#deps.tags.configure(next)
    this.#forgetDrains()
    const changes = this.#deps.supervisor.previewChanges('configuration', next)
    // Limit how long the old instances may take to stop.
    for (const { name } of changes) this.#deps.supervisor.endGracePeriods(name)
    this.#restarts.pullChangedImages(
      next,
      changes.map(({ name }) => name),
    )
    this.#setServices(next)
  }

  /** True while the last change may still be rolled back automatically. */
  get mayRollBack(): boolean {
    return this.#rollback?.isWatching === true
  }

  /**
   * The services' current settings. They can differ from those passed to the last call of `applySpecs`,
   * because a restart reads `env_file` again.
   */
  get wanted(): readonly ServiceSpec[] {
    return this.#deps.supervisor.configuredServices('configuration')
  }

  #watchForRollback(next: readonly ServiceSpec[], undo: (reason: string) => Promise<void>): void {
    const { supervisor, clock } = this.#deps
    const changed = supervisor.previewChanges('configuration', next).map(({ name }) => name)
    const instancesOf = (names: readonly string[]) =>
      supervisor
        .services()
        .filter(({ name, spec }) => names.includes(name) || names.includes(spec.replicaOf ?? name))
    const hasWorked = this.mayRollBack || instancesOf(changed).some(({ state }) => state === 'ready')
    const unproven = [...changed, ...(this.#rollback?.isWatching ? this.#rollback.services : [])]
    const names = next.map(({ name }) => name).filter(name => unproven.includes(name))
    this.#rollback?.stopWatching()
    const rollout = (service: string) => this.#buildRolloutReport(service)
    const hasOutdated = () => instancesOf(names).some(({ difference }) => difference === 'changed')
    this.#rollback = hasWorked
      ? new AutomaticRollback(names, { clock, rolloutOf: rollout, hasOutdated, undo })
      : undefined
  }

  /**
   * Deletes the records of finished drains. Each record holds the number of failed requests at the
   * start of its drain, so a stale record would make the next rollout report failures that happened
   * before it began.
   */
  #forgetDrains(): void {
    const { progressByService: courses } = this.#leavingServices
    for (const [name, { waitsFor }] of courses) if (waitsFor === undefined) courses.delete(name)
  }

  #setServices(next: readonly ServiceSpec[]): void {
    const { log, supervisor } = this.#deps
    if (this.#drainsEndAtMs !== undefined)
      return log.info(
        {},
        'the agent is stopping; services from the new configuration will not be started',
      )
    supervisor
      .setServices('configuration', next)
      .catch((failure: unknown) =>
        log.error({ reason: messageOf(failure) }, 'cannot apply the new services'),
      )
  }

  /**
   * Throws if `applySpecs` couldn't apply `next`.
   * @throws StateDirError, TagsTooLargeError
   */
  assertCanApplySpecs(next: readonly ServiceSpec[], ownTags: Readonly<Record<string, string>>): void {
    this.#deps.supervisor.assertPathsValid(next)
    assertTagsFit(ownTags, next)
  }

  /**
   * Rereads the service's `env_file`, and starts replacing its running instances. If the service is
   * still waiting for the disruption budget, a second call replaces it immediately.
   * @throws NotFoundError, RefusedError
   */
  restart(service: string, actor = 'operator'): void {
    if (this.#findSpec(service)?.schedule !== undefined)
      throw new RefusedError(
        `${service} is a scheduled job. To run it now: ${shell`muster run ${service}`}`,
      )
    const names = this.#listInstanceNames(service)
    const { supervisor, eventLog } = this.#deps
    this.#reloadEnvFiles(service)
    eventLog.append({ kind: 'command', actor, command: shell`restart ${service}`, outcome: 'begun' })
    this.#forgetDrains()
    // Forget an earlier change that can no longer be rolled back. Otherwise that change's failure would
    // be reported as the result of this restart.
    if (!this.mayRollBack) this.#rollback = undefined
    for (const name of names) supervisor.restart(name) // the supervisor restarts them one at a time
    const spec = this.#findSpec(service)
    if (spec !== undefined) this.#restarts.restart(spec)
  }

  /** Rereads the service's `env_file`, so that new instances get its current values. */
  #reloadEnvFiles(service: string): void {
    const { supervisor } = this.#deps
    const instances = this.#listInstances(service)
    const wanted = supervisor.configuredServices('configuration')
    const isChosen = ({ name }: ServiceSpec) =>
      name === service || instances.some(instance => instance.name === name)
    const first = wanted.find(isChosen)
    if (first?.env_file === undefined) return
    const { envFiles = [] } = withCurrentEnvFiles(first)
    this.#setServices(wanted.map(spec => (isChosen(spec) ? { ...spec, envFiles } : spec)))
  }

  /**
   * Returns true if a restart stops the old replica before it starts the new one, which briefly leaves
   * the cluster one replica short.
   */
  stopsOldReplicaFirst(service: string): boolean {
    const spec = this.#findSpec(service)
    return (
      spec?.scale !== undefined &&
      !canStartBeforeOldStops(spec) &&
      this.#listInstances(service).length > 0
    )
  }

  /**
   * Restarts all configured services, one by one. If the agent exits in the meantime, the next agent
   * continues the restarts.
   */
  restartAll(): void {
    const { supervisor } = this.#deps
    const configured = supervisor.services().filter(({ owner }) => owner === 'configuration')
    for (const { name } of configured) supervisor.restart(name)
  }

  /**
   * Returns the progress of the most recent change to a service.
   * @throws NotFoundError
   */
  reportRollout(service: string): Promise<RolloutReport> {
    return this.#rollback?.services.includes(service)
      ? this.#rollback.reportRollout(service)
      : this.#buildRolloutReport(service)
  }

  /**
   * Counts the uploads and downloads that an application's old instances are still serving, and those
   * that were cut off.
   */
  async countTransfersOnOldInstances(application: string): Promise<OldTransfers> {
    const { supervisor, serf } = this.#deps
    const counts = supervisor.services().flatMap(({ spec, difference, instance, endpoint }) =>
      spec.application === application && difference !== undefined && instance && endpoint
        ? this.#leavingServices.countTransfers({
            ip: instance.ip ?? serf.local().ip,
            port: endpoint.port,
          })
        : [],
    )
    const answers = await Promise.all(counts)
    const courses = [...this.#leavingServices.progressByService].flatMap(([name, course]) =>
      getApplicationPrefix(name) === application ? course : [],
    )
    return {
      moving: sumOf(answers, 'transfers'),
      cutOff: sumOf(courses, 'cutTransfers'),
      isComplete: answers.every(({ isComplete }) => isComplete),
    }
  }

  async #buildRolloutReport(service: string): Promise<RolloutReport> {
    const { serf, peers, clock } = this.#deps
    const spec = this.#findSpec(service)
    if (spec?.schedule !== undefined)
      return {
        service,
        state: 'done',
        sentence: 'runs on its schedule',
        why: { code: 'scheduled' },
        output: [],
      }
    const restartReport = spec && this.#restarts.reportRollout(spec)
    if (restartReport !== undefined) return restartReport
    const all = this.#listInstances(service).filter(({ gracePeriod }) => gracePeriod?.aborted !== false)
    const reportOf = (name: string) => {
      const instances = all.filter(instance => instance.name === name)
      const alert = this.#leavingServices.alerts.get(name)
      return buildRolloutReport(name, {
        serf,
        peers,
        clock,
        instances,
        alert,
        listUnattended: () => this.#leavingServices.unattended.list(),
        course: this.#leavingServices.progressByService.get(name),
        isTried: this.#deps.applications.isTesting(service),
      })
    }
    // Report on failed replicas first, because the rollout of the other replicas is waiting for them.
    // The loop below stops at the first replica that hasn't started, which avoids querying the load
    // balancers about the rest.
    const rankOf = (name: string) =>
      Math.max(...all.filter(status => status.name === name).map(rankByUrgency))
    const [first = service, ...others] = [...new Set(all.map(({ name }) => name))].sort(
      (a, b) => rankOf(b) - rankOf(a),
    )
    const reports: [RolloutReport, ...RolloutReport[]] = [await reportOf(first)]
    for (const name of others) if (reports.every(hasStarted)) reports.push(await reportOf(name))
    const shown =
      reports.find(report => !hasStarted(report)) ??
      reports.find(({ state }) => state !== 'done') ??
      reports.find(({ why }) => why.code === 'rollout-done') ??
      reports[0]
    return { ...shown, service }
  }

  #findSpec(service: string): ServiceSpec | undefined {
    return this.wanted.find(({ name }) => name === service)
  }

  /**
   * Returns the names of a service's instances, such as `web` and `web.2`.
   * @throws NotFoundError
   */
  #listInstanceNames(service: string): string[] {
    return [...new Set(this.#listInstances(service).map(({ name }) => name))]
  }

  #listInstances(service: string): ServiceStatus[] {
    const all = this.#deps.supervisor.services().filter(({ owner }) => owner === 'configuration')
    const instances = all.filter(({ name, spec }) => name === service || spec.replicaOf === service)
    if (instances.length > 0 || this.#findSpec(service)?.scale !== undefined) return instances
    const known = [...this.#deps.supervisor.configuredServices('configuration'), ...all]
    const names = [...new Set(known.map(({ name }) => name))].join(', ') || 'none'
    const host = this.#deps.serf.local().name
    throw new NotFoundError(`${host} has no service ${service}; its services are: ${names}`)
  }

  /**
   * Registers an additional drain function, which every planned stop of a service waits for. Use this
   * if a service gets requests that bypass the cluster's load balancers, for example through a service
   * registry.
   */
  addDrainHook(drain: Drainer['drain']): void {
    this.#otherDrains.push(drain)
  }

  /**
   * Allows the supervisor to replace services that are in rotation. The supervisor drains them first.
   */
  allowReplacingServices(): void {
    this.#deps.supervisor.setDrainer(this.#drainer)
  }

  /**
   * Stops all configured services for good, with the databases last. HAProxy keeps running, because it
   * belongs to the load balancer.
   * @param options.drain If false, nothing is drained and any drains in progress are aborted.
   * @param options.forceStop When this aborts, all services are killed.
   * @param options.drainMsMax The time limit for all drains, which the caller enforces. This method
   *   only uses it to make sure that waiting for the disruption budget leaves time for the drain.
   * @param options.sinceMs When the agent began to stop, which defaults to now. `drainMsMax` is
   *   measured from this time.
   * @param options.beforeDatabases Called once all other services have stopped. The databases keep
   *   running until it finishes, because other hosts may still be using them.
   */
  async stopAll({
    drain,
    forceStop,
    drainMsMax = Number.POSITIVE_INFINITY,
    sinceMs = this.#deps.clock.nowMs(),
    beforeDatabases,
  }: {
    readonly drain: boolean
    readonly forceStop: AbortSignal
    readonly drainMsMax?: number | undefined
    readonly sinceMs?: number
    readonly beforeDatabases?: () => Promise<void>
  }): Promise<void> {
    this.#rollback?.stopWatching()
    this.#drainsEndAtMs = sinceMs + drainMsMax
    const budgetWaitMs = Math.max(
      0,
      Math.ceil(sinceMs + computeDisruptionBudgetWaitMs(drainMsMax) - this.#deps.clock.nowMs()),
    )
    const draining = drain ? { drainer: this.#drainer, budgetWaitMs } : {}
    const { supervisor } = this.#deps
    await stopOrKillServices(
      supervisor,
      { owner: 'configuration', keepDatabases: true },
      forceStop,
      draining,
    )
    try {
      await beforeDatabases?.()
    } finally {
      await stopOrKillServices(supervisor, { owner: 'configuration' }, forceStop)
    }
  }
}

/**
 * Returns true if a replica's rollout is done, or if it has no readiness check and has kept running for
 * at least half of its startup period.
 */
function hasStarted({ state, why }: RolloutReport): boolean {
  return state === 'done' || why.code === 'rollout-running'
}

/**
 * Ranks an instance by how much it matters to a rollout report: 3 if it failed, 2 if it isn't ready, 1
 * if it is outdated, and 0 otherwise.
 */
function rankByUrgency({ difference, failure, successorProblem, state }: ServiceStatus): number {
  if (successorProblem !== undefined || (difference === undefined && failure !== undefined)) return 3
  if (state !== 'ready') return 2
  return difference === undefined ? 0 : 1
}

/**
 * Describes what happens to a service that is removed from the configuration.
 * @param isIdle true if the service has `scale`, but no replica on this host
 */
function removalText(
  name: string,
  before: ServiceSpec | undefined,
  next: readonly ServiceSpec[],
  isIdle: boolean,
): string {
  if (before?.schedule !== undefined) return 'removed; a run in progress is allowed to finish'
  if (isIdle) return 'removed; no replica runs here'
  if (before?.scale !== undefined)
    return 'drained and stopped, after other hosts have replaced its replicas'
  const isAdopted = next.some(
    spec => spec.scale !== undefined && parseReplicaNumber(spec.name, name) !== undefined,
  )
  return isAdopted ? 'becomes a replica that is scaled across the cluster' : 'drained and stopped'
}

function replacementOrderText(next: ServiceSpec): string {
  if (canStartBeforeOldStops(next)) return 'the new instance starts first'
  if (next.ownsData === true) return 'the old instance stops first: two instances cannot share a volume'
  if (next.port === undefined && next.image === undefined) return 'the old instance stops first'
  return 'the old instance stops first: its port is fixed'
}

/**
 * How long to wait for a load balancer if this node has a join list. The wait is long, because all
 * agents may have restarted at once.
 */
const JOIN_WAIT_MS = 20_000
/**
 * How long to wait for a load balancer if this node has no join list. A short wait is still useful,
 * because other members may contact this node.
 */
const NO_JOIN_WAIT_MS = 3_000
/**
 * The extra wait after a load balancer is found, which gives the rest of the cluster time to join. The
 * load balancer whose name sorts first decides whether a service may stop, and it may not be the first
 * one that this node finds.
 */
const SETTLE_MS = 3_000

/**
 * Allows the supervisor to replace or stop the outdated services of a previous agent, once the new
 * services have started. If any adopted service is in rotation, also waits several seconds for a load
 * balancer to appear in the cluster, because the load balancer has to drain that service.
 */
export function allowServiceReplacementWhenSafe(
  { join }: AgentConfig['cluster'],
  services: HostServices,
  deps: Pick<HostServicesDeps, 'supervisor' | 'serf' | 'clock'>,
  scope: Scope,
): void {
  const { supervisor } = deps
  const waitMs = join.length > 0 ? JOIN_WAIT_MS : NO_JOIN_WAIT_MS
  scope.run(async signal => {
    await waitForServicesToStart(supervisor, signal)
    const isInRotation = supervisor.services().some(({ adopted, endpoint }) => adopted && endpoint)
    if (isInRotation) await waitForCluster(deps, waitMs, signal)
    if (!signal.aborted) services.allowReplacingServices()
  })
}

/**
 * Waits up to `waitMs` until this node knows at least one other member and a load balancer. If it finds
 * them, waits another `SETTLE_MS`. Never throws.
 */
async function waitForCluster(
  { serf, clock }: Pick<HostServicesDeps, 'serf' | 'clock'>,
  waitMs: number,
  signal: AbortSignal,
): Promise<void> {
  const found = new AbortController()
  const check = () => {
    const alive = serf.members().filter(({ status }) => status === 'alive')
    const hasBalancer = listAliveBalancers(serf).length + listTraefikAgents(serf).length > 0
    if (alive.length > 1 && hasBalancer) found.abort()
  }
  const stop = serf.onChange(check)
  check()
  await sleep(clock, waitMs, AbortSignal.any([signal, found.signal])).catch(() => undefined)
  stop()
  if (found.signal.aborted) await sleep(clock, SETTLE_MS, signal).catch(() => undefined)
}
