import { type Deps, messageOf } from '../../../base/tools/index.ts'
import { successorHasNewConfig, mayDrainLong } from '../replace-policy.ts'
import { type ServiceOwner, SECOND_SUFFIX, type ServiceSpec } from '../spec.ts'
import type { Drainer, ServiceStatus } from '../status.ts'
import { planNextSteps, findOutgoingVolumeWriter, type Step } from '../steps.ts'
import type { WantedServices } from '../wanted-services.ts'
import type { Instances } from './instances.ts'
import type { Service } from './service.ts'

const PULL_RETRY_MS = 5_000
const NO_IMAGE =
  'the image for the new instance is not available, so the old instance keeps running; trying again'
/**
 * The longest time that an instance near its `mem_limit` waits for its pool to have enough other
 * servers (the disruption budget). After that, it stops anyway.
 */
const LEAK_BUDGET_WAIT_MS = 60_000
const STOP_REASONS = {
  changed: 'replacing a service; draining and stopping the old instance',
  surplus: 'a replica is no longer needed here; draining and stopping it',
  gone: 'a service is no longer configured; draining and stopping it',
} as const

interface ReconcilerDeps extends Pick<Deps, 'clock' | 'log'> {
  /** Returns true if none of the owner's services may start. */
  readonly isStopping: (owner: ServiceOwner) => boolean
  readonly pullServiceImage: (spec: ServiceSpec, isAlwaysPulled: boolean) => Promise<void>
  /** Called after a surplus replica has been removed. */
  readonly onRemoved: (status: ServiceStatus) => void
  /** Called at the end of every pass. */
  readonly onReconciled: () => void
}

/**
 * Compares the instances with the wanted services, and carries out the steps that `planNextSteps`
 * chooses: starting, replacing, stopping and removing instances.
 */
export class Reconciler {
  readonly #instances: Instances
  readonly #wanted: WantedServices
  readonly #deps: ReconcilerDeps
  /**
   * Outdated services that can't be replaced yet, because the image for the new instance isn't
   * available. The pull is retried shortly.
   */
  readonly #withoutImage = new Set<Service>()
  #drainer: Drainer | undefined
  #isScheduled = false

  constructor(instances: Instances, wanted: WantedServices, deps: ReconcilerDeps) {
    this.#instances = instances
    this.#wanted = wanted
    this.#deps = deps
  }

  setDrainer(drainer: Drainer): void {
    this.#drainer = drainer
    this.schedulePass()
  }

  /** Requests a pass in a microtask, so that several changes are handled together. */
  schedulePass(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    queueMicrotask(() => {
      this.#isScheduled = false
      this.reconcile()
    })
  }

  reconcile(): void {
    for (const owner of this.#wanted.owners()) {
      for (const step of this.planSteps(owner)) this.#performStep(step)
    }
    this.#deps.onReconciled()
  }

  planSteps(owner: ServiceOwner): Step[] {
    if (this.#deps.isStopping(owner)) return []
    const owned = this.#instances.ownedBy(owner).filter(({ isBusy }) => !isBusy)
    const canStopSafely = owner !== 'configuration' || this.#drainer !== undefined
    const keepsRemoved = owner === 'configuration' && this.#wanted.keepsRemoved
    // Plan each application separately, so that its services wait for each other but not for the
    // services of other applications.
    const wanted = this.#wanted.listWanted(owner)
    const specs = new Map(wanted.map(spec => [spec.name, spec]))
    const groups = Map.groupBy(owned, ({ spec }) => (specs.get(spec.name) ?? spec).application ?? '')
    const wantedBy = Map.groupBy(wanted, ({ application = '' }) => application)
    const findReplacedWriter = (spec: ServiceSpec) =>
      findOutgoingVolumeWriter(spec, this.#instances.ownedBy(owner), specs)
    return [...groups].flatMap(([application, managed]) =>
      planNextSteps(
        wantedBy.get(application) ?? [],
        managed,
        canStopSafely,
        keepsRemoved,
        findReplacedWriter,
      ),
    )
  }

  #performStep(step: Step): void {
    const service = this.#instances.get(step.key)
    if (service === undefined) return
    // A service can have at most two instances at a time. If this instance must be replaced while its
    // predecessor is still stopping, cut short the predecessor's extra time to stop (its grace period),
    // to make room for the next instance.
    if ((step.kind === 'start-beside' || step.kind === 'stop') && !service.isSurplus)
      for (const other of this.#instances.listOtherInstances(service)) other.endGracePeriod()
    if (step.kind === 'start') service.start()
    else if (step.kind === 'remove') void this.#remove(service)
    else if (step.kind === 'wait-for-port')
      service.reportWaitReason({ code: 'port-taken', port: step.port, holder: step.holder })
    else if (step.kind === 'wait-for-volume')
      service.reportWaitReason({ code: 'volume-taken', holder: step.holder })
    else if (step.kind === 'start-beside') void this.#startSuccessorAlongside(service)
    else if (step.kind === 'stop') void this.#stopWithinDisruptionBudget(service)
  }

  async #startSuccessorAlongside(service: Service): Promise<void> {
    const next = this.#wanted.find(service.owner, service.spec.name)
    if (next !== undefined && service.status.instance?.isContainer) {
      service.isBusy = true
      await service.checkWhetherInstanceHoldsData(next)
      service.isBusy = false
      this.schedulePass()
      if (service.holdsData || !service.status.difference || this.#deps.isStopping(service.owner))
        return
    }
    await this.#addSuccessor(service)
  }

  async #stopWithinDisruptionBudget(service: Service): Promise<void> {
    if (service.isWaitingForBudget || service.isBusy || this.#withoutImage.has(service)) return
    // Mark the service as busy during the pull, so that another pass doesn't call this method too. A
    // second call to `waitForDisruptionBudget` would cancel the first call's wait.
    service.isBusy = true
    const hasImage = await this.#pullSuccessorImage(service)
    service.isBusy = false
    this.schedulePass()
    if (!hasImage) return
    const drainer = service.wasReady ? this.#drainer : undefined
    const limit = service.replaceCause && AbortSignal.timeout(LEAK_BUDGET_WAIT_MS)
    if (drainer !== undefined) await service.waitForDisruptionBudget(drainer, limit)
    // While the service waited, the configuration or the agent's own state may have changed.
    const { difference, pid, name } = service.status
    if (
      difference === undefined ||
      service.state === 'stopping' ||
      this.#deps.isStopping(service.owner)
    )
      return
    this.#deps.log.info(
      { service: name, pid },
      STOP_REASONS[service.isSurplus ? 'surplus' : difference],
    )
    const next = this.#wanted.find(service.owner, name)
    if (mayDrainLong(service, next, this.#instances.listOtherInstances(service)))
      service.allowLongDrain()
    else if (next !== undefined || service.isSurplus) service.allowWaitForTransfers()
    service.stop(drainer)
  }

  /**
   * Pulls the image for the next instance while the old instance is still running. Returns false if the
   * pull failed.
   */
  async #pullSuccessorImage(service: Service): Promise<boolean> {
    const next = this.#wanted.find(service.owner, service.spec.name)
    if (next?.image === undefined || service.state !== 'ready' || !successorHasNewConfig(service, next))
      return true
    try {
      await this.#deps.pullServiceImage(next, next.pull_policy === 'always')
      service.successorProblem = undefined
      return true
    } catch (failure) {
      service.successorProblem = messageOf(failure)
      this.#deps.log.warn({ service: next.name, reason: messageOf(failure) }, NO_IMAGE)
      this.#withoutImage.add(service) // Other services can be replaced until the pull is retried.
      this.#deps.clock.after(PULL_RETRY_MS, () => {
        this.#withoutImage.delete(service)
        this.schedulePass()
      })
      return false
    }
  }

  /**
   * Removes a stopped service and its files. If a service with this name is still wanted, adds
   * it again with the new specification.
   */
  async #remove(service: Service): Promise<void> {
    service.isBusy = true
    const next = this.#wanted.find(service.owner, service.spec.name)
    const startsAgain =
      next?.image !== undefined && this.#instances.listOtherInstances(service).length === 0
    await service.release({ remove: true, startsAgain })
    this.#instances.delete(service.key)
    if (this.#deps.isStopping(service.owner)) return
    await this.#addSuccessor(service)
    // Tell listeners that its name and port are now free.
    if (service.isSurplus) this.#deps.onRemoved(service.status)
    this.schedulePass()
  }

  /** Adds the successor of an outdated service, if a service with its name is still wanted. */
  async #addSuccessor(outdated: Service): Promise<void> {
    const { owner, spec } = outdated
    const { name } = spec
    const wanted = this.#wanted.find(owner, name)
    if (wanted === undefined || this.#instances.listOtherInstances(outdated).length > 0) return
    const key = this.#instances.get(name) === undefined ? name : `${name}${SECOND_SUFFIX}`
    const hasNewConfig = successorHasNewConfig(outdated, wanted)
    await this.#instances
      .add(new Map([[key, wanted]]), owner, hasNewConfig, outdated.replaceCause)
      .catch((failure: unknown) =>
        this.#deps.log.error({ service: name, reason: messageOf(failure) }, 'cannot start a service'),
      )
  }
}
