/**
 * General-purpose utilities that every module may use, including the clock, logging, errors, addresses,
 * formatting, and helpers for files and processes.
 */
export {
  type Address,
  canonicalIp,
  formatAddress,
  ipFromBytes,
  ipToBytes,
  isLoopback,
  isMetadataAddress,
  METADATA_ADDRESSES,
  isPrivate,
  isWildcard,
  createNetworkMatcher,
  parseHostPort,
  stripIpv4MappedPrefix,
} from './address.ts'
export {
  alertText,
  type AlertType,
  type AlertTypes,
  bySeverity,
  isFault,
  type NextStep,
  POOL_ALERT,
  SEVERITIES,
  type Severity,
  nextStepText,
  renderAlertTexts,
  type Topic,
  UNWRITABLE_DISK,
  NORMAL_START_MS,
  evaluateForFields,
} from './alert-type.ts'
export { type Backoff, backoffMs, computeLargeClusterDelayMs } from './backoff.ts'
export { generateKey } from './drivers/new-key.ts'
export {
  isUnitRestarting,
  enableAndStartMusterUnit,
  stopOwnUnit,
  systemctl,
  readUnitState,
} from './drivers/systemd.ts'
export { isPlausibleTime } from './plausible-time.ts'
export { type Clock, sleep, systemClock, type Timer } from './clock.ts'
export type { Deps } from './deps.ts'
export {
  HOST,
  hostOf,
  isDomain,
  isDomainWithPath,
  normalizeDomain,
  respellDomain,
  PLAIN_HTTP_PREFIX,
  PUBLIC_HOST,
  splitDomain,
} from './domain.ts'
export { parseDuration, formatGoDuration } from './duration.ts'
export { formatEnvLine, parseEnvFile } from './env-file.ts'
export {
  assertSize,
  decodeForSearch,
  decodeText,
  describeReadFailure,
  NotTextError,
  TEXT_BYTES_MAX,
} from './text.ts'
export { assert, hasCode, MusterError, messageOf, UsageError } from './errors.ts'
export { BoundedAsyncQueue } from './async-queue.ts'
export {
  CONTROL_CHARACTERS,
  formatAge,
  formatBytes,
  formatCount,
  formatDuration,
  formatNumber,
  printable,
  printableLine,
  printableLines,
  quote,
  quoteAgentMessage,
  unquoteAgentMessages,
  quoteLine,
  shell,
  shellQuote,
  shorten,
  toOneLine,
} from './format.ts'
export { JobQueue } from './job-queue.ts'
export { createRetryingTrigger } from './retrying-trigger.ts'
export { Listeners } from './listeners.ts'
export { type Log, type LogFields, componentLog, silentLog } from './log.ts'
export { memoize } from './memoize.ts'
export { formatSpellingHint, findClosestMatch } from './closest-match.ts'
export { poll } from './poll.ts'
export { Quota } from './quota.ts'
export { type Random, seededRandom, shuffle, systemRandom } from './random.ts'
export { DOWN_AFTER_MS, HOST_REPLICAS_MAX, REPLICAS_MAX } from './replica-limits.ts'
export {
  age,
  count,
  ifKnown,
  joinNames,
  MISSING,
  say,
  fractionText,
  size,
  utc,
  removeRedundantSentences,
} from './sentences.ts'
export { createSentenceFormatter, type Sentences } from './sentence-formatter.ts'
export { Scope } from './scope.ts'
export {
  hideSecrets,
  hideSecretsInJson,
  hideSecretsInChange,
  hideKnownSecrets,
  isSecretSetting,
  mayContainSecret,
  hasSecretName,
  moveSecretsToEnvironment,
  withoutSecrets,
} from './secrets.ts'
export { sumOf } from './sum-of.ts'
export { TickTimer } from './tick-timer.ts'
export { withTimeout } from './timeout.ts'
export { FORMAT, isNewerVersion, VERSION } from './version.ts'
export {
  canModifyEntry,
  buildRunAsPrefix,
  type Account,
  findAccount,
  listNonRootWritableEntries,
  type PathEntry,
  findSystemProgram,
} from './drivers/user-accounts.ts'
export {
  makeDirectory,
  removeLeftoverTemporaries,
  replaceFile,
  syncDirectory,
  writeFileAtomic,
} from './drivers/atomic-file.ts'
export { limitConnections } from './drivers/connection-limits.ts'
export {
  isDerivedFromHostName,
  isContainerMainProcess,
  isRoot,
  type TemporaryStorage,
  detectTemporaryStorage,
  makeHostNameUnique,
} from './drivers/container.ts'
export {
  isWorkingCommandPrefix,
  OOM_SCORES,
  setOomScore,
  buildOomScorePrefix,
} from './drivers/oom-score.ts'
export { TimeShare } from './time-share.ts'
export { runHook } from './drivers/hook.ts'
export { hasProgram, runProgram } from './drivers/program.ts'
export { type RunningScript, runScript, type ScriptCall, type ScriptResult } from './drivers/script.ts'
export { StateFile } from './drivers/state-file.ts'
export { readRegularFile } from './drivers/regular-file.ts'
export { readTextFile, readTextFileAsync } from './drivers/text-file.ts'
export {
  allocateFreePort,
  describeSocketOwner,
  areBindIpsConflicting,
  findListenerUids,
  findListeningPorts,
  type ListeningSocket,
  readListeningSockets,
  readUdpSockets,
  describeListenFailure,
  describePortHolder,
  listPortHolders,
  processName,
} from './drivers/port-holder.ts'
export { probe, PROBE_FAILURES, type ProbeResult, type ProbeTarget } from './drivers/probe.ts'
export { FileLock, lockFile, findLockHolders, waitForLock } from './drivers/lock.ts'
export {
  bootId,
  listProcessTree,
  identifyProcess,
  isAlive,
  listOpenFiles,
  type ProcessIdentity,
  listProcessIds,
  type ProcessStat,
  tryProcAccess,
  readProcessStat,
  listProcessGroup,
  signalGroup,
  signalProcess,
} from './drivers/process-identity.ts'
export {
  listAllInterfaceIps,
  formatLocalAddresses,
  listStableIpv6Addresses,
  watchAddress,
} from './drivers/own-address.ts'
export { BASH, findInstallDirectory, buildScriptCommand, readScript } from './drivers/own-scripts.ts'
export { ProgramError, run, type RunOptions, commandSucceeds } from './drivers/run.ts'
export { streamInput, streamOutput } from './drivers/streams.ts'
export { measureDiskUsage } from './drivers/disk-usage.ts'
export { probePort } from './drivers/probe-port.ts'
export { renameDurably } from './drivers/rename-durably.ts'
