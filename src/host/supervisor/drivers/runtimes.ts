import { accessSync, constants, existsSync, mkdirSync } from 'node:fs'
import { HOST_REPLICAS_MAX, messageOf } from '../../../base/tools/index.ts'
import { DockerClient } from '../../../base/docker/index.ts'
import { VolumeGuard, type VolumeUser } from '../../volumes/index.ts'
import { LaunchError, StateDirError } from '../errors.ts'
import type { Runtime, RuntimeDeps, RuntimeEvents } from '../runtime.ts'
import { PRE_DEPLOY_SUFFIX, replicaName, RUN_SUFFIX, SECOND_SUFFIX, type ServiceSpec } from '../spec.ts'
import { ContainerRuntime } from './container/container-runtime.ts'
import type { ServicePaths } from './process/launch.ts'
import { buildServicePaths, ProcessRuntime } from './process/process-runtime.ts'
import { isContainerRunning } from './process/record.ts'
import { toVolumeUser } from './volume-user.ts'

export interface SupervisorConfig {
  /** Directory for records, locks and logs. The next agent must use the same directory. */
  readonly stateDir: string
  /** Directory for the services' FIFOs. */
  readonly runDir: string
  /** The path of Docker's socket. Defaults to `/var/run/docker.sock`. */
  readonly dockerSocket?: string
}

/**
 * Creates the `Runtime` of each instance, for a process or for a container, and provides the paths of
 * its files.
 */
export class Runtimes {
  readonly docker: DockerClient
  readonly guard: VolumeGuard
  readonly volumeUserOf: (spec: ServiceSpec) => VolumeUser
  readonly #config: SupervisorConfig

  constructor(config: SupervisorConfig) {
    this.#config = config
    const { dockerSocket = '/var/run/docker.sock' } = config
    this.docker = new DockerClient(dockerSocket)
    this.guard = new VolumeGuard(this.docker)
    this.volumeUserOf = spec => toVolumeUser(spec, dockerSocket)
  }

  /**
   * Creates the runtime for one instance.
   * @param isWanted false if the service is no longer configured, in which case `spec` may only be a
   *   placeholder
   */
  create(
    key: string,
    spec: ServiceSpec,
    isWanted: boolean,
    deps: RuntimeDeps,
    events: RuntimeEvents,
  ): Runtime {
    const paths = this.pathsOf(key)
    // Prefer the record over `spec`, because a running instance may have been started with a different
    // configuration.
    const isContainer =
      isContainerRunning(paths.record) ??
      (spec.image !== undefined || (!isWanted && existsSync(paths.dockerTime)))
    return isContainer
      ? new ContainerRuntime(key, spec, paths, this, deps, events)
      : new ProcessRuntime(spec, paths, deps, events, next => this.#assertVolumesAreUsable(next))
  }

  /**
   * Checks that a process may start with the service's volumes.
   * @throws LaunchError if a volume is lost
   */
  async #assertVolumesAreUsable(spec: ServiceSpec): Promise<void> {
    await this.guard
      .startServiceIfSafe(this.volumeUserOf(spec), async () => {})
      .catch((cause: unknown) => {
        throw new LaunchError(messageOf(cause), { cause })
      })
  }

  pathsOf(name: string): ServicePaths {
    return buildServicePaths(name, this.#config.stateDir, this.#config.runDir)
  }

  /**
   * Checks that the paths of every service's files are short enough.
   * @throws StateDirError if a service's name makes a path too long
   */
  assertPathsValid(services: readonly ServiceSpec[]): void {
    for (const { name, pre_deploy, scale, schedule } of services) {
      this.pathsOf(pre_deploy === undefined ? name : `${name}${PRE_DEPLOY_SUFFIX}`)
      if (schedule !== undefined) this.pathsOf(`${name}${RUN_SUFFIX}`)
      if (scale !== undefined) this.pathsOf(`${replicaName(name, HOST_REPLICAS_MAX)}${SECOND_SUFFIX}`)
    }
  }
}

/**
 * Creates the state and run directories if they are missing.
 * @throws StateDirError if the agent can't write to them
 */
export function makeDirectories(config: SupervisorConfig): void {
  for (const path of [config.stateDir, config.runDir]) {
    try {
      mkdirSync(path, { recursive: true, mode: 0o700 })
      accessSync(path, constants.R_OK | constants.W_OK | constants.X_OK)
    } catch (cause) {
      const advice =
        "No service was started. Give the agent's user access to the directory, or choose another directory"
      throw new StateDirError(`cannot write to ${path}: ${messageOf(cause)}. ${advice}`, { cause })
    }
  }
}
