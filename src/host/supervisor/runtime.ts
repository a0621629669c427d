import type { ServiceReason } from './reason.ts'
import type { ServiceOwner, ServiceSpec } from './spec.ts'
import type { ManagedService } from './steps.ts'
import type { Deps } from '../../base/tools/index.ts'
import type { KeptLines } from '../logs/index.ts'

export interface RuntimeDeps extends Deps {
  /** Reports which lines of a log haven't been shipped to the log sinks yet. */
  readonly keptLines?: KeptLines | undefined
  /** The owner of the service. The runtime saves it in the service's record, for the next agent. */
  readonly owner: ServiceOwner
}

/** One run of a service: a process or a container. */
export interface Instance {
  /** The instance's ID, which is unique across all runs and agents. */
  readonly id: string
  /** The ID of the main process on this host. */
  readonly pid: number
  /**
   * A marker that all of the instance's processes inherit, by which they can be identified. Undefined
   * for containers.
   */
  readonly mark?: number | undefined
  /** The instance's own IP address, or undefined if it uses the host's address. */
  readonly ip?: string
  /**
   * The container's IP address, which readiness probes connect to. Undefined if the agent cannot reach
   * that address.
   */
  readonly containerIp?: string
  readonly isContainer?: true
  readonly containerId?: string
}

/** The part of an instance's state that is saved for the next agent. */
export type RecordedState = Pick<ManagedService, 'wasReady' | 'mustRestart'>

/** A running instance that a previous agent started. */
export interface FoundInstance extends RecordedState {
  readonly instance: Instance
  /**
   * The spec with which the instance was started. Only set if the service's spec has changed since
   * then.
   */
  readonly outdatedSpec: ServiceSpec | undefined
  /** The port that was assigned to the instance if the service has `port: auto`. */
  readonly port: number | undefined
  readonly published?: ServiceSpec['published']
}

export interface ReleaseOptions {
  /**
   * If true, also deletes the files in which the supervisor tracks the instance. Stopped containers are
   * removed too, unless they hold data or `startsAgain` is set.
   */
  readonly remove: boolean
  /**
   * If true, the containers are kept so that they can be reused by the next instance or after a reboot.
   */
  readonly startsAgain?: boolean
}

/** Starts, signals and watches the instances of one service, one at a time. */
export interface Runtime {
  /**
   * How the last instance exited, if that happened while no agent was running. Set by `adoptRunningInstance` if the
   * reason can be determined.
   */
  readonly missedEnd?: ServiceReason | undefined
  /** Finds the instance that a previous agent left running, if any, and starts watching it. */
  adoptRunningInstance(): Promise<FoundInstance | undefined>
  /**
   * Makes the image available for the next `start`, and looks for an existing container that can be
   * reused.
   * @param hasNewConfig false after a crash or a reboot, in which case the image isn't updated
   * @returns the ports of the reusable container, or undefined if there is none
   */
  prepare?(
    spec: ServiceSpec,
    hasNewConfig: boolean,
    signal: AbortSignal,
  ): Promise<Pick<ServiceSpec, 'port' | 'published'> | undefined>
  /**
   * Returns true if the running instance must stop before its successor starts, because it has written
   * data that the successor inherits.
   */
  mustStopFirst?(next: ServiceSpec, hasNewConfig: boolean): Promise<boolean>
  /**
   * Starts an instance and watches it.
   * @param signal aborts lengthy preparations, such as the `before` steps
   * @throws LaunchError if the instance can't be started. No new process is left running.
   */
  start(spec: ServiceSpec, signal: AbortSignal): Promise<Instance>
  /**
   * Checks whether the instance reports itself as ready, either by writing to the file descriptor
   * `ready.fd` or by passing its own health check. Never rejects.
   * @returns why the instance isn't ready, or undefined if it is
   */
  findReadinessProblem(): Promise<string | undefined>
  /**
   * Sends a signal to the instance's main process, or to all of its processes.
   * @returns false if the instance isn't running
   */
  signal(signal: NodeJS.Signals, to: 'main' | 'all'): boolean
  /**
   * Runs the service's `finish` command after the service has exited. Never rejects.
   * @param signal kills the command when aborted
   * @returns the command's exit status, or undefined if it was killed or didn't start
   */
  runFinishCommand(
    spec: ServiceSpec,
    reason: ServiceReason,
    signal: AbortSignal,
  ): Promise<number | undefined>
  /** Saves a record of the running instance for the next agent. */
  saveRecord(state: RecordedState): void
  /** Stops watching the instance, but leaves it running. */
  release(options: ReleaseOptions): Promise<void>
}

/** The events that a runtime reports until it is released. */
export interface RuntimeEvents {
  /**
   * Called as soon as the instance has died and can't serve requests anymore. `ended` is called later,
   * once the exit status is known.
   */
  ending(): void
  /** Called when the instance has exited and all of its output has been reported. */
  ended(reason: ServiceReason): void
  /**
   * Called for each line that the instance wrote, including lines written while no agent was running.
   */
  output(line: string): void
}
