/**
 * Finds all processes of an instance, also those that have left its session and lost their parent. They are in its scope.
 * Without one, they carry a mark:
 * the soft value of RLIMIT_LOCKS, which Linux has ignored since 2.4.25. Unlike a variable or an open file, a limit
 * survives all that a daemon does. Unlike a cgroup, it needs no rights (docs/decisions/0063).
 */
import { createHash } from 'node:crypto'
import { closeSync, constants, existsSync, openSync, readFileSync, readSync, statSync } from 'node:fs'
import { basename } from 'node:path'
import {
  identify,
  isWorkingPrefix,
  lockHolders,
  processIds,
  readProc,
  signalProcess,
  systemProgram,
} from '../../../../base/tools/index.ts'
import type { ServiceSpec } from '../../spec.ts'
import { findScopes, hasSlices, killScopes } from './slices.ts'

/** A process can fork during a search, so the search repeats until it finds nothing new. */
const SEARCHES_MAX = 10

/** Returns the label of the scopes of the service with this lock file. Two agents of one host have different ones. */
export function scopeLabelFor(lockPath: string): string {
  return `${basename(lockPath, '.lock')}-${createHash('sha256').update(lockPath).digest('hex').slice(0, 6)}`
}

/** Returns the mark of the service with this lock file. It is the same for each agent. Undefined if the file is missing. */
export function markFor(lockPath: string): number | undefined {
  const file = statSync(lockPath, { throwIfNoEntry: false })
  if (file === undefined) return undefined
  return createHash('sha256').update(`${file.dev} ${file.ino} ${lockPath}`).digest().readUIntBE(0, 6)
}

/** Returns a command prefix that marks a command. It is empty where `prlimit` does not work. */
export function withMark(lockPath: string): string[] {
  const prefix = [systemProgram('prlimit'), `--locks=${markFor(lockPath)}:`, '--']
  return isWorkingPrefix(prefix) ? prefix : []
}

export function markOf(pid: number): number | undefined {
  const limits = readProc('', () => readFileSync(`/proc/${pid}/limits`, 'utf8'))
  const digits = /^Max file locks +(\d+)/m.exec(limits)?.[1]
  return digits === undefined ? undefined : Number(digits)
}

/** Kills the processes that an ended instance has left. */
export function killLeftovers(
  { application }: ServiceSpec,
  paths: { readonly lock: string; readonly fifo: string },
): void {
  killScopes(findScopes({ application, label: scopeLabelFor(paths.lock) }))
  if (application === undefined || !hasSlices()) killMarked(markFor(paths.lock))
  if (existsSync(paths.lock)) killLockHolders(paths) // `su` and `sudo` can reset the limits
}

/** Reads a file of each process on this host. */
function killMarked(mark: number | undefined): void {
  if (mark === undefined) return
  const killed = new Set<number>()
  for (let search = 0; search < SEARCHES_MAX; search++) {
    const found = processIds().filter(pid => !killed.has(pid) && markOf(pid) === mark)
    if (found.length === 0) break
    for (const pid of found) killed.add(pid)
    kill(found)
  }
}

/** Kills the processes that hold the service's lock, which children inherit. @returns their pids */
export function killLockHolders(paths: { readonly lock: string; readonly fifo: string }): number[] {
  // The search reads all open files of this host. Whoever has inherited the lock has the FIFO, too.
  const pids = hasWriter(paths.fifo) ? lockHolders(paths.lock) : []
  kill(pids)
  return pids
}

function kill(pids: readonly number[]): void {
  for (const identity of pids.map(identify))
    if (identity !== undefined) signalProcess(identity, 'SIGKILL')
}

/** False only if the FIFO is known to have no writer. */
function hasWriter(fifo: string): boolean {
  try {
    const fd = openSync(fifo, constants.O_RDONLY | constants.O_NONBLOCK)
    using _ = { [Symbol.dispose]: () => closeSync(fd) }
    return readSync(fd, Buffer.alloc(1)) > 0
  } catch {
    return true // EAGAIN, or the FIFO was deleted
  }
}
