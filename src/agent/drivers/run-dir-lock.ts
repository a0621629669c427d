import { chmodSync, lstatSync, mkdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import {
  type Clock,
  type FileLock,
  findLockHolders,
  messageOf,
  MusterError,
  waitForLock,
} from '../../base/tools/index.ts'

/** Thrown if the agent can't use its run or state directory. Nothing has been started at that point. */
class RunDirError extends MusterError {
  readonly code = 'AGENT_RUN_DIR'
}

/**
 * The permissions of the agent's directories. Other users may enter `run_dir` but not list it. They
 * need that access because HAProxy has a socket there and may run as a different `user`.
 */
const MODES = { run_dir: 0o711, state_dir: 0o700 } as const

/** How long to wait for the lock, in case the previous agent is still stopping. */
const LOCK_WAIT_MS = 5_000

/**
 * Locks the run directory, so that two agents can't control the same HAProxy and services. The lock is
 * held until `release` is called or the process exits.
 * @throws RunDirError, or the abort reason of `signal`
 */
export async function lockRunDir(runDir: string, clock: Clock, signal: AbortSignal): Promise<FileLock> {
  const path = join(runDir, '.agent.lock')
  let lock: FileLock | undefined
  ensureTrustedDirectory('run_dir', runDir)
  try {
    // Create the directory again so that a failure is reported, because `ensureTrustedDirectory`
    // ignores file system errors.
    mkdirSync(runDir, { recursive: true, mode: MODES.run_dir })
    lock = await waitForLock(path, LOCK_WAIT_MS, clock, signal)
  } catch (cause) {
    signal.throwIfAborted() // don't report a canceled startup as a problem with the directory
    const problem = `cannot use the run directory ${runDir}: ${messageOf(cause)}; nothing was started`
    const advice = 'Make the directory writable for this user, or choose another one with -run-dir'
    throw new RunDirError(`${problem}. ${advice}`, { cause })
  }
  if (lock !== undefined) return lock
  const pids = findLockHolders(path).join(', ')
  const who = pids === '' ? 'another agent' : `another agent (pid ${pids})`
  const advice = 'To run two agents on one machine, give each its own -run-dir and -state-dir'
  throw new RunDirError(
    `${who} already uses the run directory ${runDir}; nothing was started. ${advice}`,
  )
}

/**
 * Creates a directory and makes sure that no other user can write to it, because the agent trusts the
 * sockets, keys and PIDs in it. File system errors are ignored here, because the components that write
 * to the directory report them.
 * @throws RunDirError if the directory, or a symlink to it, is owned by someone other than root or the
 *   agent's user.
 */
export function ensureTrustedDirectory(setting: keyof typeof MODES, path: string): void {
  let otherUid: number | undefined
  try {
    mkdirSync(path, { recursive: true, mode: MODES[setting] })
    const { uid, mode } = statSync(path)
    otherUid = [lstatSync(path).uid, uid].find(owner => owner !== 0 && owner !== process.getuid?.())
    if (otherUid === undefined && (mode & 0o022) !== 0) chmodSync(path, mode & 0o7755)
  } catch {
    return
  }
  if (otherUid === undefined) return
  throw new RunDirError(
    `${path} belongs to another user (uid ${otherUid}), who could take over the agent; nothing was started. Remove the directory, chown it to the agent's user, or choose a different ${setting}`,
  )
}
