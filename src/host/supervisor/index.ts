/**
 * supervisor: starts and stops this host's services, and restarts them when they fail. If the agent is
 * killed, the services keep running. The next agent adopts them, and also reads the output that they
 * wrote in the meantime.
 *
 * The files in this directory make the decisions, and `drivers/` carries them out. `wanted-services.ts`
 * determines what should run, and `steps.ts` determines which service to start or stop next.
 * `service-core.ts` is the state machine of one service. `runtime.ts` is the interface to processes and
 * containers.
 *
 * In `drivers/`, `supervisor.ts` is the interface that other modules call. It relies on `instances.ts` to
 * create and adopt instances, and on `reconciler.ts` to carry out the steps.
 */
export type { ServiceLogPage, LogQuery } from '../logs/index.ts'
export { pairs } from './container-schema.ts'
export { guardHostMemory, watchMemoryLimits } from './drivers/memory-limits.ts'
export { checkReadiness } from './drivers/readiness.ts'
export type { CommandRun } from './drivers/command-run.ts'
export { startSupervisor } from './drivers/start.ts'
export type { Supervisor } from './drivers/supervisor.ts'
export { KILL_REPORTED_MS, StopTimeoutTracker } from './stop-timeouts.ts'
export { computeGracefulStopSettings, type StopUrgency } from './grace-period.ts'
export type { CheckLimit, ReadyAdvice, RunEnd, ServiceReason } from './reason.ts'
export { isFailureCause, type MemoryUse, type ReplaceCause } from './replacement.ts'
export type { HostPort } from './schema.ts'
export {
  toServiceEndpoint,
  hasFixedPort,
  makeServiceSpec,
  toProbeTarget,
  parseReplicaNumber,
  buildReplicaSpecs,
  reportsOwnReadiness,
  buildServiceSpec,
  mergeEnvVariables,
  canStartBeforeOldStops,
  resolveStopDelayMs,
  resolveTransferTimeoutMs,
  type ServiceEndpoint,
  type ServiceSpec,
} from './spec.ts'
export type { Drainer, ServiceStatus } from './status.ts'
export { readEnvFile, readEnvFiles } from './drivers/env-file.ts'
export { buildSpawnCommand } from './drivers/process/command.ts'
export { readProcessMark } from './drivers/process/leftovers.ts'
export { computeMemoryReserveBytes } from './memory-growth.ts'
export { LimitWatch } from './drivers/limit-watch.ts'
export { readCgroupParent } from './drivers/container/cgroup-parent.ts'
export { buildSecurityOptions } from './drivers/container/create-options.ts'
export {
  findSystemdScopes,
  isSliceNearTaskLimit,
  killScopes,
  readScopeMemory,
  readScopePids,
  readSliceUsage,
  readProcessScope,
  setFrozen,
} from './drivers/process/slices.ts'
export {
  LAYER_GIDS,
  mountLayer,
  resolvePhpSessionsDirectory,
  readSharedMemoryUsage,
} from './drivers/process/writable-layer.ts'
export { withFrozen } from './drivers/freezer.ts'
export { computeNextRunMs } from './schedule.ts'
export {
  listAnonymousVolumes,
  ASIDE_PREFIX,
  hasRun,
  isSetAside,
  LABELS,
  removeContainer,
} from './drivers/container/containers.ts'
export {
  findContainerData,
  findScratchLocations,
  findWritableLayer,
  resolveContainerPaths,
} from './drivers/container/container-data.ts'
export { toVolumeUser } from './drivers/volume-user.ts'
export { splitCommandLine } from './shell-words.ts'
export { ensureNetwork } from './drivers/container/networks.ts'
export { APPLICATION_UID_MIN } from './drivers/process/host-view.ts'
