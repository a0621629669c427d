import { messageOf, sleep } from '../../../base/tools/index.ts'
import type { ReplaceCause } from '../replacement.ts'
import type { ServiceOwner, ServiceSpec } from '../spec.ts'
import type { ServiceStatus } from '../status.ts'
import type { WantedServices } from '../wanted-services.ts'
import { ExitFile } from './exit-file.ts'
import type { SupervisorDeps } from './options.ts'
import type { Runtimes } from './runtimes.ts'
import { Service } from './service.ts'

/** How long to wait for Docker while adopting the containers that the previous agent started. */
const DOCKER_WAIT_MS_MAX = 5_000

export interface OutputLine {
  readonly spec: ServiceSpec
  readonly owner: ServiceOwner
  readonly line: string
}

interface InstancesContext {
  readonly wanted: WantedServices
  readonly runtimes: Runtimes
  readonly onOutput: (output: OutputLine) => void
  readonly onChange: (status: ServiceStatus) => void
  readonly removeReplica: (name: string) => void
  /** Takes the next steps immediately, which starts the services that have just been added. */
  readonly reconcile: () => void
}

/**
 * Holds the instances of this host's services. It creates each instance, and adopts the process or
 * container that the previous agent may have left running for that instance.
 */
export class Instances {
  readonly #deps: SupervisorDeps
  readonly #context: InstancesContext
  /** The instances, by `Service.key`. */
  readonly #services = new Map<string, Service>()

  constructor(deps: SupervisorDeps, context: InstancesContext) {
    this.#deps = deps
    this.#context = context
  }

  all(): Service[] {
    return [...this.#services.values()]
  }

  get(key: string): Service | undefined {
    return this.#services.get(key)
  }

  findByName(name: string): Service[] {
    return this.all().filter(({ spec }) => spec.name === name)
  }

  findByInstanceId(id: string): Service | undefined {
    return this.all().find(({ instanceId }) => instanceId === id)
  }

  ownedBy(owner: ServiceOwner): Service[] {
    return this.all().filter(service => service.owner === owner)
  }

  /**
   * Returns the other instances with the same name, which are the instance's predecessor or successor.
   */
  listOtherInstances(service: Service): Service[] {
    return this.findByName(service.spec.name).filter(other => other !== service)
  }

  delete(key: string): void {
    this.#services.delete(key)
  }

  clear(): void {
    this.#services.clear()
  }

  /**
   * Creates services, adopts their running instances, and starts the others.
   * @param specs maps the key of each new service to its specification
   */
  async add(
    specs: ReadonlyMap<string, ServiceSpec>,
    owner: ServiceOwner,
    hasNewConfig: boolean,
    replaced?: ReplaceCause,
  ): Promise<void> {
    const added = [...specs].map(([key, spec]) => this.#createService(key, spec, owner, hasNewConfig))
    for (const service of added) {
      service.replaced = replaced
      this.#services.set(service.key, service)
    }
    // Don't start any service until the previous agent's instances have been adopted, because one of
    // them may still be using the port that the service needs.
    await this.#waitForDocker(Promise.all(added.map(({ adopting }) => adopting)))
    const containers = this.#superviseOnceAdopted(added.filter(({ spec }) => spec.image !== undefined))
    containers.catch((failure: unknown) =>
      this.#deps.log.error({ reason: messageOf(failure) }, 'cannot adopt containers'),
    )
    await this.#superviseOnceAdopted(added.filter(({ spec }) => spec.image === undefined))
    // Don't wait for containers, because pulling an image can take a long time. The same applies to
    // services that have `before` steps.
    const quick = this.all().filter(({ spec }) => (spec.image ?? spec.before) === undefined)
    await Promise.all(quick.map(({ spawning }) => spawning))
  }

  /**
   * Waits for adoption to finish, but only for a limited time, because a hung Docker daemon must not
   * delay services that run as processes.
   */
  async #waitForDocker(adopted: Promise<unknown>): Promise<void> {
    const isAdopted = new AbortController()
    const timeout = sleep(this.#deps.clock, DOCKER_WAIT_MS_MAX, isAdopted.signal).catch(() => undefined)
    await Promise.race([adopted, timeout]).finally(() => isAdopted.abort())
  }

  /**
   * Waits until all the new services have been adopted, and then lets the supervisor start and stop
   * them.
   */
  async #superviseOnceAdopted(added: readonly Service[]): Promise<void> {
    await Promise.all(added.map(({ adopting }) => adopting))
    await this.#removeDuplicates(added)
    for (const { spec } of added) {
      const hasEnded = this.findByName(spec.name).every(({ state }) => state === 'stopped')
      if (this.#context.wanted.takeRecordedReplica(spec.name) && hasEnded)
        this.#context.removeReplica(spec.name)
    }
    for (const service of added) service.isBusy = false
    this.#context.reconcile()
  }

  /**
   * Removes stopped instances that have the same name as another newly added instance. Such pairs occur
   * if the previous agent exited during a replacement, when it had records for both instances.
   */
  async #removeDuplicates(added: readonly Service[]): Promise<void> {
    for (const service of added) {
      const others = this.listOtherInstances(service)
      if (service.state !== 'stopped' || !others.some(other => added.includes(other))) continue
      await service.release({ remove: true, startsAgain: true })
      this.#services.delete(service.key)
    }
  }

  #createService(key: string, spec: ServiceSpec, owner: ServiceOwner, hasNewConfig: boolean): Service {
    const { name } = spec
    const log = this.#deps.log.child({ service: name })
    const deps = { ...this.#deps, log, owner }
    return new Service(key, spec, owner, hasNewConfig, {
      ...deps,
      createRuntime: events => {
        const isWanted = this.#context.wanted.find(owner, name) !== undefined
        return this.#context.runtimes.create(key, spec, isWanted, deps, events)
      },
      endFile: new ExitFile(this.#context.runtimes.pathsOf(key).end, log),
      wantedSpec: () => this.#context.wanted.find(owner, name),
      onOutput: line => this.#context.onOutput({ spec, owner, line }),
      onChange: this.#context.onChange,
    })
  }
}
