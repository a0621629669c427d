import type { ServiceReason } from './reason.ts'
import type { Owner, ServiceSpec } from './spec.ts'
import type { ManagedService } from './steps.ts'
import type { Deps } from '../../base/tools/index.ts'
import type { KeptLines } from '../logs/index.ts'

export interface RuntimeDeps extends Deps {
  /** Tells which lines of a log are not shipped yet. */
  readonly keptLines?: KeptLines | undefined
  /** The owner of the service. The runtime saves it in the service's record, for the next agent. */
  readonly owner: Owner
}

/** One run of a service: a process or a container. */
export interface Instance {
  /** The id of the instance. It is unique across all runs and agents. */
  readonly id: string
  /** The id of the main process on this host. */
  readonly pid: number
  /** The mark that all processes of the instance inherit. A container has none. */
  readonly mark?: number | undefined
  /** Undefined if the instance uses the host's address. */
  readonly ip?: string
  /** The address of a container, for readiness probes. Undefined if this agent cannot reach it. */
  readonly containerIp?: string
  readonly isContainer?: true
  readonly containerId?: string
}

/** The state of an instance that the next agent must know. */
export type RecordedState = Pick<ManagedService, 'wasReady' | 'mustRestart'>

/** An instance that an earlier agent started. */
export interface FoundInstance extends RecordedState {
  readonly instance: Instance
  /** The specification that the instance started with. It is set only if that has changed since. */
  readonly outdatedSpec: ServiceSpec | undefined
  /** The port that the instance got for `port: auto`. */
  readonly port: number | undefined
  readonly published?: ServiceSpec['published']
}

export interface ReleaseOptions {
  /** Also deletes the service's files, and its containers that hold no data. */
  readonly remove: boolean
  /** Keeps each container, for the next instance or the next boot. */
  readonly startsAgain?: boolean
}

/** Starts, signals and watches the instances of one service, one at a time. */
export interface Runtime {
  /**
   * How the last instance ended, if it ended while no agent ran. `find` sets it, if it can find that
   * out.
   */
  readonly missedEnd?: ServiceReason | undefined
  /** Finds the instance that an earlier agent left running, and watches it. */
  find(): Promise<FoundInstance | undefined>
  /**
   * Gets the image for the next `start`, and finds the container that can start again.
   * @param hasNewConfig false after a crash or a boot. Then no newer image is used
   * @returns the ports of that container
   */
  prepare?(
    spec: ServiceSpec,
    hasNewConfig: boolean,
    signal: AbortSignal,
  ): Promise<Pick<ServiceSpec, 'port' | 'published'> | undefined>
  /** True if the running instance has written data that its successor will get. */
  mustStopFirst?(next: ServiceSpec, hasNewConfig: boolean): Promise<boolean>
  /**
   * Starts an instance, and watches it.
   * @param signal ends long preparations, such as the steps of `before`
   * @throws LaunchError. Then no new process runs
   */
  start(spec: ServiceSpec, signal: AbortSignal): Promise<Instance>
  /**
   * Asks the instance itself whether it is ready: it has written to the file descriptor `ready.fd`, or its
   * health check succeeds. Never rejects.
   * @returns undefined if it is ready
   */
  readyProblem(): Promise<string | undefined>
  /**
   * Signals the main process, or all processes.
   * @returns false if the instance does not run
   */
  signal(signal: NodeJS.Signals, to: 'main' | 'all'): boolean
  /**
   * Runs the command `finish` of a service that has ended. Never rejects.
   * @param signal kills the command
   * @returns its exit status, or undefined if it was killed or did not start
   */
  finish(spec: ServiceSpec, reason: ServiceReason, signal: AbortSignal): Promise<number | undefined>
  /** Saves a record of the running instance for the next agent. */
  saveRecord(state: RecordedState): void
  /** Ends the watch, but not the instance. */
  release(options: ReleaseOptions): Promise<void>
}

/** The events that a runtime reports until it is released. */
export interface RuntimeEvents {
  /**
   * The instance has died, so it serves no more requests. `ended` follows when its exit status is known.
   */
  ending(): void
  /** The instance has ended, and its output is complete. */
  ended(reason: ServiceReason): void
  /** The instance has written a line, perhaps while no agent was running. */
  output(line: string): void
}
