import type { ReplaceCause } from './replacement.ts'
import type { ServiceState } from './service-core.ts'
import { canKeepRunning, type ServiceSpec, startsFirst, writtenVolumesOf } from './spec.ts'

/** The facts about an instance that `nextSteps` decides by. */
export interface ManagedService {
  /** The service's name, or `NAME.b` for a second instance with another port. */
  readonly key: string
  /** The specification of the running instance, or of the next one. */
  readonly spec: ServiceSpec
  readonly state: ServiceState
  /** True if the running instance has been ready, so it may get requests. */
  readonly wasReady: boolean
  /**
   * True for a service that a configuration change has added or replaced, until it is ready.
   */
  readonly hasNewConfig: boolean
  /** True if an operator has asked for a new instance. */
  readonly mustRestart: boolean
  /** Set if the instance is being replaced because it is unhealthy. */
  readonly replaceCause?: ReplaceCause | undefined
  /** True if it has written data outside of its volumes, which its successor will get. */
  readonly holdsData?: boolean
  /** True while nobody knows whether an earlier agent has left it running. */
  readonly isUnknown?: boolean
  /** True for a replica that the cluster no longer needs. */
  readonly isSurplus?: boolean
  /**
   * The reason why the image for the next instance could not be pulled. Undefined if the pull has
   * worked, or was not tried.
   */
  readonly successorProblem?: string | undefined
}

/**
 * One step towards the wanted services. `key` is the `ManagedService.key` of the instance that the step
 * applies to.
 */
export type Step =
  | { readonly kind: 'start' | 'stop' | 'remove'; readonly key: string }
  /** Starts a new instance beside the outdated one, which has another port. */
  | { readonly kind: 'start-beside'; readonly key: string }
  /** The service starts when the outdated service `holder` has released the port. */
  | {
      readonly kind: 'wait-for-port'
      readonly key: string
      readonly port: number
      readonly holder: string
    }
  /** The service starts when `holder`, which it replaces on a volume, has ended. */
  | { readonly kind: 'wait-for-volume'; readonly key: string; readonly holder: string }
  /** The outdated service keeps running, at least until the `unready` services are ready. */
  | { readonly kind: 'wait-for-ready'; readonly key: string; readonly unready: readonly string[] }

/** The reason why a service is outdated. `gone` means that it is no longer wanted. */
export type Difference = 'changed' | 'gone'

/**
 * Compares the managed services with the wanted ones, and returns the next steps.
 * - A service does not start while an outdated service uses the same port. Otherwise the
 *   readiness probe could reach the outdated service.
 * - A service does not start while one that it replaces on a volume runs. That one stops at once.
 * - Outdated services without traffic are stopped immediately. So are surplus replicas.
 * - With `port: auto`, a new instance starts first. The outdated one stops when that is ready.
 * - An unhealthy instance waits only for its own successor.
 * - Changed services with traffic are replaced one at a time. After that, services that are no
 *   longer wanted are stopped. Before each step, all new services must be ready. So a broken
 *   configuration stops at most one service.
 * @param canStopSafely if false, outdated services with traffic keep running
 * @param keepsRemoved if true, services that are no longer wanted keep running, unless another needs their port
 * @param writerFor see `replacedWriterOf`
 */
export function nextSteps(
  wanted: readonly ServiceSpec[],
  managed: readonly ManagedService[],
  canStopSafely: boolean,
  keepsRemoved = false,
  writerFor: (spec: ServiceSpec) => ManagedService | undefined = () => undefined,
): Step[] {
  const wantedByName = new Map(wanted.map(spec => [spec.name, spec]))
  const differenceOf = (service: ManagedService) =>
    differenceFrom(wantedByName.get(service.spec.name), service)
  const current = managed.filter(service => differenceOf(service) === undefined)
  const outdated = managed.filter(service => differenceOf(service) !== undefined)
  const withTraffic = outdated.filter(({ wasReady, state }) => wasReady && state !== 'stopping')
  const withoutTraffic = outdated.filter(({ wasReady, state }) => !wasReady && state !== 'stopping')

  const stopped = current.filter(({ state }) => state === 'stopped')
  const startSteps = stopped.flatMap((service): Step[] => {
    const writer = writerFor(service.spec)
    if (writer === undefined) return [startOrWait(service, outdated)]
    const wait = { kind: 'wait-for-volume', key: service.key, holder: writer.spec.name } as const
    const mustStop = canStopSafely && writer.state !== 'stopping' && !writer.isUnknown
    return mustStop ? [wait, { kind: 'stop', key: writer.key }] : [wait]
  })
  const waiting = startSteps.filter(({ kind }) => kind === 'wait-for-port').map(({ key }) => key)
  // Excludes services that wait for a port. Otherwise the outdated service on that port would
  // wait for them, and never stop.
  const unready = current
    .filter(({ key, hasNewConfig }) => hasNewConfig && !waiting.includes(key))
    .filter(({ state }) => state !== 'ready')
    .map(({ spec }) => spec.name)

  // To replace a service, the supervisor removes it. It is missing until it is added again.
  const isOneMissing = wanted.some(({ name }) => !managed.some(({ spec }) => spec.name === name))
  // Outdated services outside `withTraffic` are stopping, or a step below stops or removes
  // them. The long drain of a hung instance holds up nobody if its successor runs beside it.
  const isOneStopping = outdated
    .filter(({ replaceCause, spec }) => replaceCause === undefined || !startsFirst(spec))
    .some(service => !withTraffic.includes(service) && service.isSurplus !== true)
  const isStepRunning = unready.length > 0 || isOneStopping || isOneMissing
  // One without an image must not hold up the others.
  const changed = withTraffic
    .filter(service => differenceOf(service) === 'changed')
    .toSorted(
      (a, b) => Number(a.successorProblem !== undefined) - Number(b.successorProblem !== undefined),
    )
  const holders = startSteps.flatMap(step => (step.kind === 'wait-for-port' ? step.holder : []))
  const removed = withTraffic.filter(({ spec }) => !keepsRemoved || holders.includes(spec.name))
  const nextToStop = changed.length > 0 ? changed.slice(0, 1) : removed

  const stopOrRemove = ({ key, state }: ManagedService): Step => {
    return { kind: state === 'stopped' ? 'remove' : 'stop', key }
  }
  const stopOrWait = (service: ManagedService): Step => {
    const { key, spec } = service
    if (canStopSafely && service.isSurplus === true) return stopOrRemove(service)
    const successor = current.find(other => other.spec.name === spec.name)
    const isNext =
      service.replaceCause === undefined
        ? !isStepRunning && nextToStop.includes(service)
        : successor === undefined || successor.state === 'ready'
    if (!canStopSafely || !isNext) return { kind: 'wait-for-ready', key, unready }
    const next = wantedByName.get(spec.name)
    const startsBeside =
      next !== undefined && startsFirst(next) && successor === undefined && !service.holdsData
    return startsBeside ? { kind: 'start-beside', key } : stopOrRemove(service)
  }
  return [...startSteps, ...withoutTraffic.map(stopOrRemove), ...withTraffic.map(stopOrWait)]
}

/**
 * Finds an instance that a service replaces on one of its volumes, under whatever name. A service that will go on
 * using the volume only shares it, as a worker shares SQLite with its server.
 * @param all the instances of this host
 */
export function replacedWriterOf(
  spec: ServiceSpec,
  all: readonly ManagedService[],
  wanted: ReadonlyMap<string, ServiceSpec>,
): ManagedService | undefined {
  const volumes = writtenVolumesOf(spec)
  return all.find(({ spec: old, state, isUnknown, isSurplus }) => {
    const next = wanted.get(old.name)
    if (volumes.length === 0 || isUnknown) return volumes.length > 0 && next === undefined
    const isSibling = (old.replicaOf ?? old.name) === (spec.replicaOf ?? spec.name)
    if (state === 'stopped' || (isSibling && isSurplus)) return false
    const kept = next === undefined || old.name === spec.name ? [] : writtenVolumesOf(next)
    return writtenVolumesOf(old).some(volume => volumes.includes(volume) && !kept.includes(volume))
  })
}

/** Returns why an instance is outdated, or undefined if it can keep running. */
export function differenceFrom(
  wanted: ServiceSpec | undefined,
  service: Pick<ManagedService, 'spec' | 'mustRestart' | 'replaceCause'>,
): Difference | undefined {
  if (wanted === undefined) return 'gone'
  const { spec, mustRestart, replaceCause } = service
  const isSame = wanted.keepWhenChanged === true || canKeepRunning(spec, wanted)
  return isSame && !mustRestart && replaceCause === undefined ? undefined : 'changed'
}

function startOrWait(
  { key, spec: { port } }: ManagedService,
  outdated: readonly ManagedService[],
): Step {
  if (port === undefined) return { kind: 'start', key }
  const holder = outdated.find(
    ({ spec, state }) => STATES_WITH_PROCESS.has(state) && spec.port === port,
  )
  if (holder === undefined) return { kind: 'start', key }
  return { kind: 'wait-for-port', key, port, holder: holder.spec.name }
}

const STATES_WITH_PROCESS: ReadonlySet<ServiceState> = new Set(['starting', 'ready', 'stopping'])
