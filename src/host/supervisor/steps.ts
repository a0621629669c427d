import type { ReplaceCause } from './replacement.ts'
import type { ServiceState } from './service-core.ts'
import {
  canChangeWithoutRestart,
  type ServiceSpec,
  canStartBeforeOldStops,
  listWritableVolumes,
} from './spec.ts'

/** The properties of an instance on which `planNextSteps` bases its decisions. */
export interface ManagedService {
  /** The service's name, or `NAME.b` for a second instance with another port. */
  readonly key: string
  /** The specification of the running instance, or of the next one. */
  readonly spec: ServiceSpec
  readonly state: ServiceState
  /** True if the running instance has been ready, so it may get requests. */
  readonly wasReady: boolean
  /**
   * True if a configuration change has added or replaced this service, and the new instance has not
   * become ready yet.
   */
  readonly hasNewConfig: boolean
  /** True if an operator has requested a restart. */
  readonly mustRestart: boolean
  /** Set if the instance is being replaced because it is unhealthy. */
  readonly replaceCause?: ReplaceCause | undefined
  /** True if the instance has written data outside of its volumes, which its successor will inherit. */
  readonly holdsData?: boolean
  /** True while it is still unknown whether a previous agent left this instance running. */
  readonly isUnknown?: boolean
  /** True for a replica that the cluster no longer needs. */
  readonly isSurplus?: boolean
  /**
   * Why the image for the next instance could not be pulled. Undefined if the pull succeeded or wasn't
   * attempted.
   */
  readonly successorProblem?: string | undefined
}

/**
 * One step that brings the running services closer to the desired ones. `key` is the
 * `ManagedService.key` of the instance that the step applies to.
 */
export type Step =
  | { readonly kind: 'start' | 'stop' | 'remove'; readonly key: string }
  /** Starts a new instance alongside the outdated one, on a different port. */
  | { readonly kind: 'start-beside'; readonly key: string }
  /** The service can't start until the outdated service `holder` has released the port. */
  | {
      readonly kind: 'wait-for-port'
      readonly key: string
      readonly port: number
      readonly holder: string
    }
  /**
   * The service can't start until `holder` has exited, because it replaces `holder` and uses the same
   * volume.
   */
  | { readonly kind: 'wait-for-volume'; readonly key: string; readonly holder: string }
  /** The outdated service keeps running, at least until the `unready` services are ready. */
  | { readonly kind: 'wait-for-ready'; readonly key: string; readonly unready: readonly string[] }

/** The reason why a service is outdated. `gone` means that it is no longer wanted. */
export type OutdatedReason = 'changed' | 'gone'

/**
 * Compares the managed services with the desired ones, and returns the next steps to take. A service is
 * "outdated" here if it has to be replaced or is no longer wanted.
 * - A service doesn't start while an outdated service uses the same port, because the readiness probe
 *   could otherwise reach the outdated service.
 * - A service doesn't start while an instance that it replaces is still using one of its volumes. That
 *   instance is stopped immediately.
 * - Outdated services that get no traffic are stopped immediately, as are surplus replicas.
 * - With `port: auto`, the new instance starts first, and the outdated instance stops once the new one
 *   is ready.
 * - Changed services that get traffic are replaced one at a time, and then the services that are no
 *   longer wanted are stopped. All new services must be ready before each of these steps, so that a
 *   broken configuration stops at most one service.
 * - An unhealthy instance is replaced without waiting for its turn. It only waits for its own
 *   successor to be ready.
 * @param canStopSafely if false, outdated services that get traffic keep running
 * @param keepsRemoved if true, services that are no longer wanted keep running, unless another service
 *   needs their port
 * @param findWriter finds the instance that must exit before a service can use its volumes (see
 *   `findOutgoingVolumeWriter`)
 */
export function planNextSteps(
  wanted: readonly ServiceSpec[],
  managed: readonly ManagedService[],
  canStopSafely: boolean,
  keepsRemoved = false,
  findWriter: (spec: ServiceSpec) => ManagedService | undefined = () => undefined,
): Step[] {
  const wantedByName = new Map(wanted.map(spec => [spec.name, spec]))
  const differenceOf = (service: ManagedService) =>
    findOutdatedReason(wantedByName.get(service.spec.name), service)
  const current = managed.filter(service => differenceOf(service) === undefined)
  const outdated = managed.filter(service => differenceOf(service) !== undefined)
  const withTraffic = outdated.filter(({ wasReady, state }) => wasReady && state !== 'stopping')
  const withoutTraffic = outdated.filter(({ wasReady, state }) => !wasReady && state !== 'stopping')

  const stopped = current.filter(({ state }) => state === 'stopped')
  const startSteps = stopped.flatMap((service): Step[] => {
    const writer = findWriter(service.spec)
    if (writer === undefined) return [planStartOrWaitForPort(service, outdated)]
    const wait = { kind: 'wait-for-volume', key: service.key, holder: writer.spec.name } as const
    const mustStop = canStopSafely && writer.state !== 'stopping' && !writer.isUnknown
    return mustStop ? [wait, { kind: 'stop', key: writer.key }] : [wait]
  })
  const waiting = startSteps.filter(({ kind }) => kind === 'wait-for-port').map(({ key }) => key)
  // Leave out new services that are waiting for an outdated service to release their port. The outdated
  // service only stops once `unready` is empty, so the two would otherwise wait for each other forever.
  const unready = current
    .filter(({ key, hasNewConfig }) => hasNewConfig && !waiting.includes(key))
    .filter(({ state }) => state !== 'ready')
    .map(({ spec }) => spec.name)

  // The supervisor replaces a service by removing it and adding it again. If a wanted service isn't in
  // `managed`, its replacement is therefore still in progress.
  const isOneMissing = wanted.some(({ name }) => !managed.some(({ spec }) => spec.name === name))
  // Check whether any outdated service is stopping, or is about to be stopped or removed below. This
  // applies to all outdated services that get no traffic. Ignore an unhealthy instance if its
  // replacement can run alongside it, because waiting for its long drain would delay other services.
  const isOneStopping = outdated
    .filter(({ replaceCause, spec }) => replaceCause === undefined || !canStartBeforeOldStops(spec))
    .some(service => !withTraffic.includes(service) && service.isSurplus !== true)
  const isStepRunning = unready.length > 0 || isOneStopping || isOneMissing
  // If a service's new image could not be pulled, replace that service last, so that it doesn't delay
  // the others.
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
      next !== undefined &&
      canStartBeforeOldStops(next) &&
      successor === undefined &&
      !service.holdsData
    return startsBeside ? { kind: 'start-beside', key } : stopOrRemove(service)
  }
  return [...startSteps, ...withoutTraffic.map(stopOrRemove), ...withTraffic.map(stopOrWait)]
}

/**
 * Finds an instance that must exit before `spec` can start, because `spec` takes over one of its
 * volumes. The instance may have a different name than `spec`.
 *
 * A service that will keep using the volume doesn't count, because it merely shares the volume, as a
 * worker shares a SQLite database with its server.
 * @param all all instances on this host
 */
export function findOutgoingVolumeWriter(
  spec: ServiceSpec,
  all: readonly ManagedService[],
  wanted: ReadonlyMap<string, ServiceSpec>,
): ManagedService | undefined {
  const volumes = listWritableVolumes(spec)
  return all.find(({ spec: old, state, isUnknown, isSurplus }) => {
    const next = wanted.get(old.name)
    if (volumes.length === 0 || isUnknown) return volumes.length > 0 && next === undefined
    const isSibling = (old.replicaOf ?? old.name) === (spec.replicaOf ?? spec.name)
    if (state === 'stopped' || (isSibling && isSurplus)) return false
    const kept = next === undefined || old.name === spec.name ? [] : listWritableVolumes(next)
    return listWritableVolumes(old).some(volume => volumes.includes(volume) && !kept.includes(volume))
  })
}

/** Returns why an instance is outdated, or undefined if it can keep running. */
export function findOutdatedReason(
  wanted: ServiceSpec | undefined,
  service: Pick<ManagedService, 'spec' | 'mustRestart' | 'replaceCause'>,
): OutdatedReason | undefined {
  if (wanted === undefined) return 'gone'
  const { spec, mustRestart, replaceCause } = service
  const isSame = wanted.keepWhenChanged === true || canChangeWithoutRestart(spec, wanted)
  return isSame && !mustRestart && replaceCause === undefined ? undefined : 'changed'
}

function planStartOrWaitForPort(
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
