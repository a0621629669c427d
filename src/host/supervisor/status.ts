import type { ServiceFailure } from './failure.ts'
import type { CheckLimit, ServiceReason } from './reason.ts'
import type { MemoryUse, ReplaceCause } from './replacement.ts'
import type { Instance } from './runtime.ts'
import type { ServiceState } from './service-core.ts'
import type { Owner, ServiceEndpoint, ServiceSpec } from './spec.ts'
import type { Difference } from './steps.ts'

export interface ServiceStatus {
  /**
   * The unique key of the instance, such as `web` or `web.b`. Two instances have the same `name` while
   * they run side by side during a replacement.
   */
  readonly key: string
  readonly name: string
  readonly owner: Owner
  readonly state: ServiceState
  /** Undefined if nothing runs. */
  readonly instance: Instance | undefined
  readonly pid: number | undefined
  /** Time of the last change of `state`, in milliseconds since 1970. */
  readonly since: number
  readonly reason: ServiceReason | undefined
  /** Number of restarts by the restart policy. */
  readonly restarts: number
  /** Number of restarts since the service last ran for ten minutes. */
  readonly recentRestarts: number
  /** Number of runs in a row that were shorter than `restart.stable`. At least 1. */
  readonly failures?: number
  /** True for a replica that stops because the cluster no longer needs it. */
  readonly isSurplus?: boolean
  /**
   * Set if the instance's stop is not urgent. The longer timeouts of `gracefulStopOf` apply until this
   * signal aborts.
   */
  readonly gracePeriod?: AbortSignal | undefined
  /** Set if the drain may wait for uploads and downloads after `stop.drain`, until this signal aborts. */
  readonly transferPeriod?: AbortSignal | undefined
  /**
   * True for a surplus replica that Muster stops on its own (urgency `unasked`). It becomes false when
   * the stop is hurried.
   */
  readonly isUnasked?: boolean
  /** True if an earlier agent started this instance. */
  readonly adopted: boolean
  /** True if this instance has been ready, perhaps under an earlier agent. */
  readonly wasReady?: boolean
  /** Set if the instance is outdated. It will be replaced (`changed`) or stopped (`gone`). */
  readonly difference: Difference | undefined
  /** Set while this instance is being replaced because it is unhealthy. */
  readonly replaceCause?: ReplaceCause | undefined
  /** The reason why the previous instance was replaced, if it was unhealthy. */
  readonly replaced?: ReplaceCause | undefined
  /**
   * The memory use, if `mem_limit` looks too low: the instance has been near the limit since its start,
   * or instances reach the limit repeatedly.
   */
  readonly tooLarge?: MemoryUse | undefined
  /** The specification of the running instance, or of the next one. */
  readonly spec: ServiceSpec
  /** Undefined if the service is not announced to balancers. */
  readonly endpoint: ServiceEndpoint | undefined
  /** The reason why the image for the next instance could not be pulled. */
  readonly successorProblem: string | undefined
  /** The last 20 lines of this instance, or of the last one if none runs. */
  readonly lastLines: readonly string[]
  /** Searches this instance's last lines for an error. It is a function because most readers don't need the search. */
  readonly findLoggedError?: (() => string | undefined) | undefined
  /** The last failure, also if the service runs again. */
  readonly failure: ServiceFailure | undefined
  /** Set if the last readiness check has passed, but proves little, for example because it got a redirect. */
  readonly checkLimit?: CheckLimit | undefined
  readonly foreignListener?: ForeignListener | undefined
}

/** A process that listens on the port of an instance, but does not belong to it. */
export interface ForeignListener {
  readonly port: number
  /** For example `nginx (pid 812)`. */
  readonly holder: string
}

/** Takes services out of traffic. Both functions never reject, and end early if `signal` aborts. */
export interface Drainer {
  /** Waits until the service's pool has enough servers without it. */
  waitForBudget(service: ServiceStatus, signal: AbortSignal): Promise<void>
  drain(service: ServiceStatus, signal: AbortSignal): Promise<void>
}
