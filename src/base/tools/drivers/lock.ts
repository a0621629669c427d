import { spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  closeSync,
  constants,
  fstatSync,
  openSync,
  readdirSync,
  readlinkSync,
  realpathSync,
  rmSync,
  statSync,
} from 'node:fs'
import { basename } from 'node:path'
import { type Clock, sleep } from '../clock.ts'
import { MusterError } from '../errors.ts'
import { listProcessIds, tryProcAccess } from './process-identity.ts'

/** Locking failed, for example because `flock` is missing. Nothing is locked. */
class LockError extends MusterError {
  readonly code = 'BASE_LOCK'
}

/**
 * A lock on a file. The kernel releases the lock once no process has `fd` open. To hand the lock to a
 * child process, let the child inherit `fd`, and then call `release`.
 */
export class FileLock implements Disposable {
  readonly path: string
  readonly fd: number
  #isReleased = false

  constructor(path: string, fd: number) {
    this.path = path
    this.fd = fd
  }

  /** Closes the descriptor. `remove` also deletes the file. A second call has no effect. */
  release(options: { readonly remove?: boolean } = {}): void {
    if (this.#isReleased) return
    this.#isReleased = true
    if (options.remove === true) rmSync(this.path, { force: true })
    closeSync(this.fd)
  }

  [Symbol.dispose](): void {
    this.release()
  }
}

/**
 * Tries once to lock `path`. Creates the file if it is missing.
 * @returns undefined if another process holds the lock
 * @throws LockError, or the system's error if the file cannot be opened
 */
export async function lockFile(path: string): Promise<FileLock | undefined> {
  for (let attempt = 0; attempt < 10; attempt++) {
    const lock = new FileLock(path, openSync(path, constants.O_RDWR | constants.O_CREAT, 0o600))
    const isLocked = await lockDescriptor(lock.fd).catch((failure: unknown) => {
      lock.release()
      throw failure
    })
    if (isLocked && isSameFile(path, lock.fd)) return lock
    lock.release()
    if (!isLocked) return undefined
    // The file was deleted or replaced in the meantime, so other processes can't see this lock. Try
    // again.
  }
  throw new LockError(`cannot lock ${path}: other processes keep replacing the file`)
}

const POLL_MS = 20

/** Like `lockFile`, but waits up to `waitMs` while another process holds the lock. */
export async function waitForLock(
  path: string,
  waitMs: number,
  clock: Clock,
  signal?: AbortSignal,
): Promise<FileLock | undefined> {
  const untilMs = clock.nowMs() + waitMs
  for (;;) {
    const lock = await lockFile(path)
    if (lock !== undefined || clock.nowMs() >= untilMs) return lock
    await sleep(clock, POLL_MS, signal)
  }
}

/**
 * Returns the pids of the other processes that have the file open. Other users' processes may be
 * missing from the result. Files are compared by device and inode, because the same path can refer to a
 * different file in another mount namespace.
 */
export function findLockHolders(path: string): number[] {
  const name = basename(realpathSync(path))
  const { dev, ino } = statSync(path)
  const isFile = (link: string) => {
    // Compare names first, because `stat` can hang on a network file system.
    if (basename(readlinkSync(link)) !== name) return false
    const file = statSync(link)
    return file.dev === dev && file.ino === ino
  }
  const holds = (pid: number) =>
    tryProcAccess([], () => readdirSync(`/proc/${pid}/fd`)).some(fd =>
      tryProcAccess(false, () => isFile(`/proc/${pid}/fd/${fd}`)),
    )
  return listProcessIds().filter(pid => pid !== process.pid && holds(pid))
}

/** `flock` exits with this status if another process holds the lock. */
const BUSY_STATUS = 75

/**
 * Locks an open file. Node can't call flock(2), so the `flock` command inherits the descriptor and
 * locks it. The lock belongs to the open file, so it remains in place after `flock` exits.
 * @returns false if another process holds the lock
 */
async function lockDescriptor(fd: number): Promise<boolean> {
  const args = ['-n', '-E', String(BUSY_STATUS), '3']
  const child = spawn('flock', args, { stdio: ['ignore', 'ignore', 'ignore', fd] })
  const [status] = await once(child, 'exit').catch((cause: unknown) => {
    throw new LockError('cannot run flock; install the package util-linux', { cause })
  })
  if (status !== 0 && status !== BUSY_STATUS) throw new LockError(`flock failed with status ${status}`)
  return status === 0
}

function isSameFile(path: string, fd: number): boolean {
  return statSync(path, { throwIfNoEntry: false })?.ino === fstatSync(fd).ino
}
