/**
 * Registers services that have a `register` setting in the registries that the setting names
 * (docs/decisions/0035).
 */
import { isDeepStrictEqual } from 'node:util'
import { type Deps, listAllInterfaceIps, messageOf, sleep, TickTimer } from '../../base/tools/index.ts'
import {
  type ServiceSpec,
  type ServiceStatus,
  resolveStopDelayMs,
  type Supervisor,
} from '../../host/supervisor/index.ts'
import type { RegistryAccess } from './provider.ts'
import { RegisteredList } from './registered-list.ts'
import type { CreateRegistrar, RegisteredInstance, Registrar, Registrars } from './registrar.ts'
import type { ProviderAlert } from './sentences.ts'

type RegistryName = keyof Registrars

const REGISTRIES: readonly RegistryName[] = ['consul', 'etcd', 'zookeeper']
/**
 * The interval at which `update` runs on a timer. This is needed because some changes, such as edits to
 * the `providers` section, don't trigger a call.
 */
const UPDATE_INTERVAL_MS = 1_000
/**
 * A failure only raises an alert after this time, because a registry can take that long to elect a new
 * leader.
 */
const ALERT_AFTER_MS = 2_000

interface RegistrationsDeps extends Deps {
  readonly node: string
  /** The IP address at which other hosts reach this host. */
  readonly ip: string
  readonly supervisor: Pick<Supervisor, 'services' | 'configuredServices'>
  readonly registrars: Registrars
  /** Returns the active settings. */
  readonly access: () => RegistryAccess
  /** Returns true if an operator has taken a ready instance out of rotation. */
  readonly isDrained: (service: ServiceStatus) => boolean
}

/**
 * The instances that this host should have registered in one of a registry's server lists, such as a
 * Consul service. Several of this host's services can register in the same list.
 */
interface WantedList {
  readonly registry: RegistryName
  readonly registrar: Registrar
  readonly services: Set<string>
  readonly instances: RegisteredInstance[]
}

interface OpenList {
  readonly list: RegisteredList
  /** This registry's part of the `providers` section. */
  settings: unknown
  services: readonly string[]
}

/**
 * Keeps each instance listed in its registries for as long as the instance is ready. Call `update`
 * whenever the services change.
 */
export class Registrations {
  readonly #deps: RegistrationsDeps
  /**
   * The prefix of each instance ID: `NODE:IP`. The IP address keeps the IDs unique, because hosts that
   * aren't in a cluster can have the same name without noticing.
   */
  readonly #node: string
  /**
   * True if this host's address was assigned to one of its network interfaces at startup. It is false
   * behind NAT.
   */
  readonly #wasIpOnInterface: boolean
  /**
   * The factory of each registry's registrar. The value is undefined while its module is being imported.
   */
  readonly #creators = new Map<RegistryName, CreateRegistrar | undefined>()
  /**
   * The registry lists in which this host keeps its instances, keyed by `Registrar.list`, such as
   * `Consul's service web`.
   */
  readonly #lists = new Map<string, OpenList>()
  readonly #updateTimer: TickTimer
  #isClosed = false

  constructor(deps: RegistrationsDeps) {
    this.#deps = deps
    this.#node = `${deps.node}:${deps.ip}`
    this.#wasIpOnInterface = listAllInterfaceIps().includes(deps.ip)
    this.#updateTimer = new TickTimer(deps.clock, () => this.update())
  }

  update(): void {
    if (this.#isClosed) return
    const { supervisor, clock } = this.#deps
    const access = this.#deps.access()
    const all = supervisor.services()
    const wantedLists = this.#computeWantedLists(all, access)
    const running = new Set(all.flatMap(service => this.#toInstanceId(service) ?? []))
    for (const [name, wantedList] of wantedLists) this.#syncList(name, wantedList, running, access)
    for (const [name, { list }] of this.#lists) {
      if (wantedLists.has(name)) continue
      list.setWanted([], running)
      if (!list.isEmpty) continue
      this.#lists.delete(name)
      void list.close()
    }
    if (this.#lists.size > 0) this.#updateTimer.schedule(clock.nowMs() + UPDATE_INTERVAL_MS)
  }

  /**
   * Waits until a stopping service is removed from its registries. Then waits for `stop.delay`, so that
   * the clients of these registries can notice. Never rejects.
   */
  async drain(service: ServiceStatus, signal: AbortSignal): Promise<void> {
    const id = this.#toInstanceId(service)
    if (id === undefined) return
    const lists = [...this.#lists.values()].filter(({ list }) => list.has(id))
    this.update()
    const results = await Promise.all(lists.map(({ list }) => list.waitUntilRemoved(id, signal)))
    const { clock, log } = this.#deps
    if (results.includes(false) && !signal.aborted)
      log.warn(
        { service: service.name },
        'stopping the service even though a registry may still list it',
      )
    // Wait for `stop.delay`, so that the registry's clients can notice the removal. A service with
    // `register` waits even if no list contained its instance, because the instance may have been
    // removed only a moment ago.
    const needsStopDelay =
      lists.length > 0 ? results.includes(true) : service.spec.register !== undefined
    if (needsStopDelay)
      await sleep(clock, resolveStopDelayMs(service.spec), signal).catch(() => undefined)
  }

  alerts(): ProviderAlert[] {
    return [...this.#lists].flatMap(([place, { list, services }]): ProviderAlert[] => {
      if (list.failure === undefined) return []
      const { problem, sinceMs } = list.failure
      const forMs = this.#deps.clock.nowMs() - sinceMs
      const service = services.join(', ')
      return forMs < ALERT_AFTER_MS ? [] : [{ code: 'register-fails', service, place, problem, forMs }]
    })
  }

  /**
   * True if the host no longer has the IP address that is part of its instance IDs. A restarted agent
   * would use other IDs, and so would not take over the existing entries.
   */
  get hasMoved(): boolean {
    return this.#wasIpOnInterface && !listAllInterfaceIps().includes(this.#deps.ip)
  }

  /**
   * Deletes this host's entries from all registries, and waits briefly for the deletion to finish. Call
   * `close` next.
   */
  async deregisterAll(): Promise<void> {
    this.#isClosed = true
    for (const { list } of this.#lists.values()) list.setWanted([], new Set())
    const { signal } = new AbortController()
    const working = [...this.#lists.values()].filter(({ list }) => list.failure === undefined)
    await Promise.all(working.map(({ list }) => list.waitUntilRemoved(undefined, signal)))
  }

  /**
   * Stops renewing the entries. They stay in the registries until they expire, so that a restarted
   * agent can take them over. It is safe to call this twice.
   */
  async close(): Promise<void> {
    this.#isClosed = true
    this.#updateTimer.stop()
    await Promise.all([...this.#lists.values()].map(({ list }) => list.close()))
  }

  #syncList(
    name: string,
    wantedList: WantedList,
    running: ReadonlySet<string>,
    access: RegistryAccess,
  ): void {
    const { registrar, instances } = wantedList
    const settings = access.settings[wantedList.registry]
    const services = [...wantedList.services]
    const open = this.#lists.get(name)
    if (open === undefined) {
      const list = new RegisteredList(registrar, instances, this.#deps)
      return void this.#lists.set(name, { list, settings, services })
    }
    if (!isDeepStrictEqual(open.settings, settings)) open.list.replaceRegistrar(registrar)
    Object.assign(open, { settings, services })
    open.list.setWanted(instances, running)
  }

  /**
   * Returns the wanted entries of each list. A service without a ready instance gets an empty list, so
   * that entries from before the agent's restart are deleted.
   */
  #computeWantedLists(all: readonly ServiceStatus[], access: RegistryAccess): Map<string, WantedList> {
    const { supervisor, clock, random, log } = this.#deps
    const wantedLists = new Map<string, WantedList>()
    const add = (
      { name, replicaOf: service = name, register }: ServiceSpec,
      instance?: RegisteredInstance,
    ) => {
      for (const registry of REGISTRIES) {
        const place = register?.[registry]
        const create = place === undefined ? undefined : this.#getRegistrarFactory(registry)
        if (create === undefined) continue
        const context = { ...access, clock, random, log, node: this.#node, service }
        const registrar = create(place === true ? undefined : place, context)
        const empty: WantedList = { registry, registrar, services: new Set(), instances: [] }
        const wantedList = wantedLists.get(registrar.list) ?? empty
        wantedLists.set(registrar.list, wantedList)
        wantedList.services.add(service)
        if (instance !== undefined) wantedList.instances.push(instance)
      }
    }
    for (const spec of supervisor.configuredServices('configuration')) add(spec)
    for (const service of all) add(service.spec, this.#toRegisteredInstance(service))
    return wantedLists
  }

  /**
   * Converts a service's instance into a registry entry.
   * @returns undefined if the instance must not get requests
   */
  #toRegisteredInstance(service: ServiceStatus): RegisteredInstance | undefined {
    const { supervisor, isDrained } = this.#deps
    const { state, adopted, wasReady, instance, spec } = service
    const { port, register } = spec
    const id = this.#toInstanceId(service)
    // After the agent restarts, the instances that it takes over from the previous agent (`adopted`)
    // count as `starting` until they pass a new readiness check. Keep such an instance registered if it
    // was ready before the restart.
    const isReady = state === 'ready' || (state === 'starting' && adopted && wasReady === true)
    if (register === undefined || id === undefined || port === undefined || !isReady) return undefined
    // Read the weight from the current configuration, because a new weight takes effect without
    // restarting the instance.
    const { weight } =
      supervisor
        .configuredServices('configuration')
        .find(({ name }) => name === (spec.replicaOf ?? spec.name)) ?? spec
    if (weight === 0 || isDrained(service)) return undefined
    const ip = instance?.ip ?? this.#deps.ip
    return { id, ip, port, weight, tags: register.tags ?? [], isDraining: false }
  }

  #toInstanceId({ instance, spec: { port } }: ServiceStatus): string | undefined {
    return instance === undefined || port === undefined ? undefined : `${this.#node}:${port}`
  }

  /**
   * Returns the factory for a registry's registrar. The first call starts importing the registrar's
   * module, and the result is undefined until the import finishes.
   */
  #getRegistrarFactory(registry: RegistryName): CreateRegistrar | undefined {
    if (this.#creators.has(registry)) return this.#creators.get(registry)
    this.#creators.set(registry, undefined)
    this.#deps.registrars[registry]().then(
      create => {
        this.#creators.set(registry, create)
        this.update()
      },
      (failure: unknown) =>
        this.#deps.log.error(
          { registry, reason: messageOf(failure) },
          'cannot load the code for a registry; to try again, run muster handover',
        ),
    )
    return undefined
  }
}
