import type { ServiceFailure } from './failure.ts'
import type { CheckLimit, ServiceReason } from './reason.ts'
import type { MemoryUse, ReplaceCause } from './replacement.ts'
import type { Instance } from './runtime.ts'
import type { ServiceState } from './service-core.ts'
import type { ServiceOwner, ServiceEndpoint, ServiceSpec } from './spec.ts'
import type { OutdatedReason } from './steps.ts'

export interface ServiceStatus {
  /**
   * The unique key of the instance, such as `web` or `web.b`. Two instances have the same `name` while
   * they run side by side during a replacement.
   */
  readonly key: string
  readonly name: string
  readonly owner: ServiceOwner
  readonly state: ServiceState
  /** Undefined if no instance is running. */
  readonly instance: Instance | undefined
  readonly pid: number | undefined
  /** Time of the last change of `state`, in milliseconds since 1970. */
  readonly since: number
  readonly reason: ServiceReason | undefined
  /** The number of times that the service was restarted automatically. */
  readonly restarts: number
  /** Number of restarts since the service last ran for ten minutes. */
  readonly recentRestarts: number
  /**
   * The number of failures in a row, counted as consecutive runs shorter than `restart.stable`. It is
   * at least 1, because a crash after a long run is a failure too.
   */
  readonly failures?: number
  /** True if the replica is being stopped because the cluster no longer needs it. */
  readonly isSurplus?: boolean
  /**
   * Set if the instance's stop is not urgent. The longer timeouts of `computeGracefulStopSettings` apply until this
   * signal aborts.
   */
  readonly gracePeriod?: AbortSignal | undefined
  /**
   * Set if the drain may continue past `stop.drain` to let uploads and downloads finish. That extra
   * wait ends when this signal aborts.
   */
  readonly transferPeriod?: AbortSignal | undefined
  /**
   * True for a surplus replica that Muster is stopping on its own initiative (urgency `unasked`). It
   * becomes false if the stop is later made urgent.
   */
  readonly isUnasked?: boolean
  /** True if a previous agent started this instance. */
  readonly adopted: boolean
  /** True if this instance has been ready at some point, possibly under a previous agent. */
  readonly wasReady?: boolean
  /** Set if the instance is outdated. It will be replaced (`changed`) or stopped (`gone`). */
  readonly difference: OutdatedReason | undefined
  /** Set while this instance is being replaced because it is unhealthy. */
  readonly replaceCause?: ReplaceCause | undefined
  /** The reason why the previous instance was replaced, if it was unhealthy. */
  readonly replaced?: ReplaceCause | undefined
  /**
   * The instance's memory use, set only if `mem_limit` looks too low. That is the case if the instance
   * has been near the limit since it started, or if instances reach the limit repeatedly.
   */
  readonly tooLarge?: MemoryUse | undefined
  /** The specification of the running instance, or of the next one. */
  readonly spec: ServiceSpec
  /** Undefined if the service is not announced to load balancers. */
  readonly endpoint: ServiceEndpoint | undefined
  /** The reason why the image for the next instance could not be pulled. */
  readonly successorProblem: string | undefined
  /**
   * The last 20 lines of output from the running instance, or from the previous instance if none is
   * running.
   */
  readonly lastLines: readonly string[]
  /**
   * Searches the instance's recent output for an error. This is a function rather than a value because
   * most callers don't need the search.
   */
  readonly findLoggedError?: (() => string | undefined) | undefined
  /** The most recent failure, which is kept even after the service is running again. */
  readonly failure: ServiceFailure | undefined
  /**
   * Set if the last readiness check passed but says little about the service, for example because it
   * only received a redirect.
   */
  readonly checkLimit?: CheckLimit | undefined
  readonly foreignListener?: ForeignListener | undefined
}

/** A process that listens on an instance's port, but doesn't belong to that instance. */
export interface ForeignListener {
  readonly port: number
  /** A description of the process, such as `nginx (pid 812)`. */
  readonly holder: string
}

/**
 * Takes services out of rotation. Neither method ever rejects, and both return early if `signal`
 * aborts.
 */
export interface Drainer {
  /** Waits until the load balancers can do without the service. */
  waitForBudget(service: ServiceStatus, signal: AbortSignal): Promise<void>
  drain(service: ServiceStatus, signal: AbortSignal): Promise<void>
}
