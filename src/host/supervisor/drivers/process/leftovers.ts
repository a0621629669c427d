/**
 * Finds all processes of an instance, including those that have left its session and lost their parent.
 * If the instance has a systemd scope, they are all in that scope.
 *
 * Otherwise, they are identified by a *mark*: a unique soft limit for RLIMIT_LOCKS, which Linux has
 * ignored since 2.4.25. Unlike an environment variable or an open file, a resource limit survives
 * daemonizing. Unlike a cgroup, it requires no privileges (docs/decisions/0063).
 */
import { createHash } from 'node:crypto'
import { closeSync, constants, existsSync, openSync, readFileSync, readSync, statSync } from 'node:fs'
import { basename } from 'node:path'
import {
  identifyProcess,
  isWorkingCommandPrefix,
  findLockHolders,
  listProcessIds,
  tryProcAccess,
  signalProcess,
  findSystemProgram,
} from '../../../../base/tools/index.ts'
import type { ServiceSpec } from '../../spec.ts'
import { findSystemdScopes, canCreateSystemdScopes, killScopes } from './slices.ts'

/** A process can fork during a search, so the search repeats until it finds nothing new. */
const SEARCHES_MAX = 10

/**
 * Returns the label for the systemd scopes of the service that has this lock file. It includes a hash
 * of the path, so that two agents on one host use different labels.
 */
export function computeSystemdScopeLabel(lockPath: string): string {
  return `${basename(lockPath, '.lock')}-${createHash('sha256').update(lockPath).digest('hex').slice(0, 6)}`
}

/**
 * Returns the RLIMIT_LOCKS value that marks the processes of the service that has this lock file, or
 * undefined if the file is missing. The value stays the same across restarts of the agent.
 */
export function computeProcessMark(lockPath: string): number | undefined {
  const file = statSync(lockPath, { throwIfNoEntry: false })
  if (file === undefined) return undefined
  return createHash('sha256').update(`${file.dev} ${file.ino} ${lockPath}`).digest().readUIntBE(0, 6)
}

/**
 * Returns a `prlimit` command prefix that sets RLIMIT_LOCKS to a value unique to the service, so that
 * the service's processes can be identified later. The prefix is empty if `prlimit` doesn't work on
 * this host.
 */
export function buildProcessMarkPrefix(lockPath: string): string[] {
  const prefix = [findSystemProgram('prlimit'), `--locks=${computeProcessMark(lockPath)}:`, '--']
  return isWorkingCommandPrefix(prefix) ? prefix : []
}

/**
 * Returns a process's soft RLIMIT_LOCKS value, which identifies its service. Returns undefined if the
 * limit is unlimited or the process is gone.
 */
export function readProcessMark(pid: number): number | undefined {
  const limits = tryProcAccess('', () => readFileSync(`/proc/${pid}/limits`, 'utf8'))
  const digits = /^Max file locks +(\d+)/m.exec(limits)?.[1]
  return digits === undefined ? undefined : Number(digits)
}

/** Kills the processes that an instance left behind when it exited. */
export function killLeftovers(
  { application }: ServiceSpec,
  paths: { readonly lock: string; readonly fifo: string },
): void {
  killScopes(findSystemdScopes({ application, label: computeSystemdScopeLabel(paths.lock) }))
  if (application === undefined || !canCreateSystemdScopes())
    killMarkedProcesses(computeProcessMark(paths.lock))
  // Also kill the processes that hold the service's lock, because `su` and `sudo` can reset the
  // RLIMIT_LOCKS value that marks the service's processes.
  if (existsSync(paths.lock)) killLockHolders(paths)
}

/**
 * Kills every process that has the given mark. This is slow, because it reads a /proc file for each
 * process on the host.
 */
function killMarkedProcesses(mark: number | undefined): void {
  if (mark === undefined) return
  const killed = new Set<number>()
  for (let search = 0; search < SEARCHES_MAX; search++) {
    const found = listProcessIds().filter(pid => !killed.has(pid) && readProcessMark(pid) === mark)
    if (found.length === 0) break
    for (const pid of found) killed.add(pid)
    kill(found)
  }
}

/**
 * Kills the processes that hold the service's lock, which child processes inherit. Returns their pids.
 */
export function killLockHolders(paths: { readonly lock: string; readonly fifo: string }): number[] {
  // Searching for lock holders reads every open file on the host, so skip it if the FIFO has no writer.
  // A process that inherited the lock also inherited the FIFO.
  const pids = mayHaveWriter(paths.fifo) ? findLockHolders(paths.lock) : []
  kill(pids)
  return pids
}

function kill(pids: readonly number[]): void {
  for (const identity of pids.map(identifyProcess))
    if (identity !== undefined) signalProcess(identity, 'SIGKILL')
}

/** Returns true unless the FIFO is known to have no writer. */
function mayHaveWriter(fifo: string): boolean {
  try {
    const fd = openSync(fifo, constants.O_RDONLY | constants.O_NONBLOCK)
    using _ = { [Symbol.dispose]: () => closeSync(fd) }
    return readSync(fd, Buffer.alloc(1)) > 0
  } catch {
    return true // EAGAIN, or the FIFO was deleted
  }
}
