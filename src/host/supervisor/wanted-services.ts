import { HOST_REPLICAS_MAX, memoize } from '../../base/tools/index.ts'
import {
  type ServiceOwner,
  replicaName,
  parseReplicaNumber,
  deriveReplicaSpec,
  type ServiceSpec,
} from './spec.ts'
import { type OutdatedReason, findOutdatedReason } from './steps.ts'

/**
 * The services that this host should run, grouped by owner. A service with `scale` doesn't run itself,
 * but is a template for the replicas that `addReplica` adds. A service with `schedule` has no
 * long-running instance.
 */
export class WantedServices {
  /**
   * While true, services that were removed from the configuration keep running. It is set when a
   * service with `scale` is added or removed, because the replacements for the removed services may
   * then start on other hosts, where this supervisor can't see them.
   */
  keepsRemoved = false
  readonly #configured = new Map<ServiceOwner, readonly ServiceSpec[]>()
  /** The wanted services of each owner, with replicas in place of their templates. */
  readonly #wanted = new Map<ServiceOwner, readonly ServiceSpec[]>()
  /** The names of the wanted replicas of all services with `scale`. */
  readonly #replicas = new Set<string>()
  /**
   * The replicas that a previous agent recorded. This agent takes over those that are still running,
   * but doesn't restart those that have exited.
   */
  readonly #recordedReplicas = new Set<string>()

  /** Returns the owners for which `set` has been called. */
  owners(): ServiceOwner[] {
    return [...this.#wanted.keys()]
  }

  /**
   * Returns an owner's services as they were configured. A service with `scale` appears once, as the
   * template from which its replicas are created.
   */
  configured(owner: ServiceOwner): readonly ServiceSpec[] {
    return this.#configured.get(owner) ?? []
  }

  /**
   * Returns the services that `owner` wants to run. For a service with `scale`, the list contains its
   * replicas instead of the service itself.
   */
  listWanted(owner: ServiceOwner): readonly ServiceSpec[] {
    return this.#wanted.get(owner) ?? []
  }

  find(owner: ServiceOwner, name: string): ServiceSpec | undefined {
    return byName(this.listWanted(owner)).get(name)
  }

  /**
   * Replaces an owner's list of services. If `scale` is added to a service, its existing instances
   * (`web`, `web.2` and so on) become its replicas, so that the change doesn't restart anything.
   * @param running the names of the owner's instances, excluding surplus replicas
   * @param recorded the names of the instances that a previous agent recorded
   */
  set(
    owner: ServiceOwner,
    configured: readonly ServiceSpec[],
    running: readonly string[],
    recorded: readonly string[],
  ): void {
    if (owner === 'configuration') {
      const templates = listTemplateNames(configured)
      if (templates.join() !== listTemplateNames(this.configured(owner)).join())
        this.keepsRemoved = true
      const isReplica = (name: string) =>
        templates.some(service => parseReplicaNumber(service, name) !== undefined)
      const names = [...this.#replicas, ...running, ...recorded].filter(isReplica)
      this.#replicas.clear()
      for (const name of names) this.#replicas.add(name)
      for (const name of recorded.filter(isReplica)) this.#recordedReplicas.add(name)
    }
    this.#configured.set(owner, configured)
    this.#rebuildWantedSpecs(owner)
  }

  /**
   * Adds a replica with the lowest free number.
   * @param isInUse returns true if an existing instance still uses this name
   * @returns undefined if no service with `scale` has this name, or if no number is free
   */
  addReplica(service: string, isInUse: (name: string) => boolean): ServiceSpec | undefined {
    const template = this.configured('configuration').find(
      ({ name, scale }) => name === service && scale !== undefined,
    )
    const names = Array.from({ length: HOST_REPLICAS_MAX }, (_, index) =>
      replicaName(service, index + 1),
    )
    const name = names.find(free => !this.#replicas.has(free) && !isInUse(free))
    if (template === undefined || name === undefined) return undefined
    this.#replicas.add(name)
    this.#rebuildWantedSpecs('configuration')
    return deriveReplicaSpec(template, name)
  }

  removeReplica(name: string): void {
    this.#replicas.delete(name)
    this.#rebuildWantedSpecs('configuration')
  }

  replicaNames(service: string): string[] {
    return [...this.#replicas].filter(name => parseReplicaNumber(service, name) !== undefined)
  }

  /**
   * Returns true if a previous agent recorded this replica. The replica is then forgotten, so a second
   * call returns false.
   */
  takeRecordedReplica(name: string): boolean {
    return this.#recordedReplicas.delete(name)
  }

  /** Returns the services that `set` would change. */
  previewChanges(
    owner: ServiceOwner,
    next: readonly ServiceSpec[],
  ): { name: string; change: 'new' | OutdatedReason }[] {
    const current = this.configured(owner)
    const added = next.filter(({ name }) => !current.some(spec => spec.name === name))
    const changed = current.flatMap(spec => {
      const wanted = next.find(({ name }) => name === spec.name)
      const change = findOutdatedReason(wanted, { spec, mustRestart: false })
      return change === undefined ? [] : [{ name: spec.name, change }]
    })
    return [...added.map(({ name }) => ({ name, change: 'new' as const })), ...changed]
  }

  #rebuildWantedSpecs(owner: ServiceOwner): void {
    const replicas = Map.groupBy([...this.#replicas], name => name.replace(/\.\d+$/, ''))
    const unscheduled = this.configured(owner).filter(({ schedule }) => schedule === undefined)
    const wanted = unscheduled.flatMap(spec =>
      spec.scale === undefined
        ? spec
        : (replicas.get(spec.name) ?? []).map(name => deriveReplicaSpec(spec, name)),
    )
    this.#wanted.set(owner, wanted)
  }
}

/**
 * Indexes specs by name. The index is cached because every status report of every service looks up the
 * service's spec.
 */
const byName = memoize((specs: readonly ServiceSpec[]) => new Map(specs.map(spec => [spec.name, spec])))

function listTemplateNames(specs: readonly ServiceSpec[]): string[] {
  return specs.flatMap(({ name, scale }) => (scale === undefined ? [] : name)).sort()
}
