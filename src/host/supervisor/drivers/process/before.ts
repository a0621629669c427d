import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, openSync } from 'node:fs'
import {
  canModifyEntry,
  type Clock,
  type FileLock,
  findAccount,
  listNonRootWritableEntries,
  identifyProcess,
  findLockHolders,
  messageOf,
  signalGroup,
  signalProcess,
  type Timer,
  waitForLock,
} from '../../../../base/tools/index.ts'
import { listRootStepPaths } from '../../command-paths.ts'
import { LaunchError } from '../../errors.ts'
import { type BeforeStep, type ServiceSpec, buildBeforeStepSpec } from '../../spec.ts'
import { buildSpawnCommand } from './command.ts'
import type { ServicePaths } from './launch.ts'

/** The delay between SIGTERM and SIGKILL for a step that timed out or was aborted. */
const KILL_MS = 5_000

/**
 * Runs the service's `before` steps in order. Their output goes to the service's log.
 * @param signal stops the running step
 * @throws LaunchError if a step fails or is aborted. No step is left running in that case
 */
export async function runBeforeSteps(
  spec: ServiceSpec,
  paths: ServicePaths,
  clock: Clock,
  signal: AbortSignal,
): Promise<void> {
  for (const [index, step] of (spec.before ?? []).entries()) {
    const problem = await runStep(spec, step, paths, clock, signal).catch(
      (failure: unknown) => `cannot start: ${messageOf(failure)}`,
    )
    if (signal.aborted) throw new LaunchError('it was stopped before it started')
    if (problem !== undefined) throw new LaunchError(`step ${index + 1} of \`before\` ${problem}`)
  }
}

/**
 * Runs one step. Returns the reason why it failed, or undefined if the service may continue to start.
 */
async function runStep(
  spec: ServiceSpec,
  step: BeforeStep,
  paths: ServicePaths,
  clock: Clock,
  signal: AbortSignal,
): Promise<string | undefined> {
  const { file, args, options, killScope } = buildSpawnCommand(buildBeforeStepSpec(spec, step))
  const lock = await acquireStepLock(paths.stepLock, step, clock, signal)
  using _ = { [Symbol.dispose]: () => lock.release({ remove: true }) }
  signal.throwIfAborted()
  const danger = findPrivilegeEscalation(spec, step)
  if (danger !== undefined) return danger
  const log = openSync(paths.log, 'a', 0o600)
  using _log = { [Symbol.dispose]: () => closeSync(log) }
  const child = spawn(file, args, { ...options, stdio: ['ignore', log, log, lock.fd] })
  const identity = child.pid === undefined ? undefined : identifyProcess(child.pid)
  let killTimer: Timer | undefined
  const terminate = () => {
    if (identity === undefined || killTimer !== undefined) return
    signalGroup(identity, 'SIGTERM')
    killTimer = clock.after(KILL_MS, () => void signalGroup(identity, 'SIGKILL'))
  }
  const timer = clock.after(step.timeout, terminate)
  signal.addEventListener('abort', terminate, { once: true })
  try {
    const [status, killedBy] = (await once(child, 'exit')) as [number | null, string | null]
    if (killTimer !== undefined)
      return `was stopped after ${step.timeout / 1000} s. If it needs more time, raise its \`timeout\``
    if (status === 0 || step.may_fail) return undefined
    return status === null ? `was killed by ${killedBy}` : `failed with exit status ${status}`
  } catch (failure) {
    if (step.may_fail) return undefined // `may_fail` also covers a missing program.
    throw failure
  } finally {
    timer.cancel()
    killTimer?.cancel()
    signal.removeEventListener('abort', terminate)
    // Kill any processes that the step left in the background.
    if (identity !== undefined) signalGroup(identity, 'SIGKILL')
    killScope()
  }
}

/**
 * Returns an error message if a step with `as_root` uses a path that the service's user can change.
 * This check already ran when the configuration was loaded, but an earlier step may have changed the
 * owner of a directory since then.
 */
function findPrivilegeEscalation(
  { user }: ServiceSpec,
  { command, as_root }: BeforeStep,
): string | undefined {
  const account = as_root && user !== undefined ? findAccount(user) : undefined
  if (account === undefined || account.uid === 0) return undefined
  const entry = listRootStepPaths(command)
    .flatMap(listNonRootWritableEntries)
    .find(foreign => canModifyEntry(account, foreign))
  return (
    entry &&
    `was not run: user ${user} can change ${entry.path}, and so could become root. Remove \`as_root\` from this step`
  )
}

/**
 * Acquires the lock that is held while a step runs. A step that was started by an agent that has since
 * been killed may still hold the lock. That step gets up to `timeout` to finish, because two migrations
 * must not run at once.
 * @throws if the earlier step doesn't finish in time, after killing it
 */
async function acquireStepLock(
  path: string,
  { timeout }: BeforeStep,
  clock: Clock,
  signal: AbortSignal,
): Promise<FileLock> {
  const lock = await waitForLock(path, timeout, clock, signal)
  if (lock !== undefined) return lock
  for (const holder of findLockHolders(path).map(identifyProcess))
    if (holder) signalProcess(holder, 'SIGKILL')
  throw new Error('a step that was started by a previous agent did not finish, and was killed')
}
