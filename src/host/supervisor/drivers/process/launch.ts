import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  accessSync,
  closeSync,
  constants,
  existsSync,
  fchownSync,
  lstatSync,
  openSync,
  rmSync,
  writeFileSync,
  writeSync,
} from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { promisify } from 'node:util'
import {
  bootId,
  type Clock,
  type FileLock,
  isRoot,
  lockHolders,
  messageOf,
  type ProcessIdentity,
  readProcess,
  readRegularFile,
  waitForLock,
} from '../../../../base/tools/index.ts'
import { needsStatus } from '../../ends.ts'
import { LaunchError } from '../../errors.ts'
import { argvOf, type ServiceSpec } from '../../spec.ts'
import { commandFor } from './command.ts'
import { scopeLabelFor, withMark } from './leftovers.ts'
import { shimCommand, startUnderShim } from './shim.ts'
import { getsScope } from './slices.ts'

export interface ServicePaths {
  readonly record: string
  readonly lock: string
  /** The file that is locked while a step of `before` runs. */
  readonly stepLock: string
  /** The path of the service's `EndFile`. */
  readonly end: string
  readonly log: string
  readonly fifo: string
  /**
   * The file that the service gets as file descriptor `ready.fd`. It writes a line there when it is
   * ready.
   */
  readonly ready: string
  /** The file into which a shim writes the exit status. */
  readonly status: string
  /**
   * The file with the engine's timestamp of the last line from a container. It is created before the
   * container starts.
   */
  readonly engineTime: string
}

interface Launched {
  /** The agent's direct child: the shim if there is one, or else the service's process. */
  readonly child: ChildProcess
  readonly identity: ProcessIdentity
  readonly shim?: ProcessIdentity
}

/** Maximum wait for the lock. Killed children of the last run may still hold it. */
const LOCK_WAIT_MS = 1000
const SCRIPT_BYTES_MAX = 2 ** 20

const runCommand = promisify(execFile)

/**
 * Starts a process in its own session and process group. The process has three files open:
 * - the log file gets the output. The standard output can have a log of its own.
 * - the FIFO closes when the process dies, so any agent notices the death.
 * - the lock file stays locked while the process runs, so no agent starts a second process.
 * @throws LaunchError. Then no new process runs
 */
export async function launch(spec: ServiceSpec, paths: ServicePaths, clock: Clock): Promise<Launched> {
  const opened: number[] = []
  const open = (path: string, flags: string) => {
    const fd = openSync(path, flags, 0o600)
    opened.push(fd)
    return fd
  }
  try {
    const { file, args, options, uid } = commandFor(spec, { label: scopeLabelFor(paths.lock) })
    const hasShim = needsStatus(spec.restart)
    // The wrappers before the program would only end with the status 127. Root does not read a user's file.
    if (spec.user === undefined) await assertCanRun(spec, options.env['PATH'])
    await makeFifo(paths.fifo)
    using lock = await takeLock(paths.lock, clock)
    const log = open(paths.log, 'a')
    // nginx and PHP open /dev/stderr by its name, which needs rights on the file. Its directory stays closed.
    if (uid !== undefined && isRoot()) fchownSync(log, uid, -1)
    const stdout = open(stdoutPath(spec, paths), 'a')
    // HAProxy clears O_APPEND, and would write over the oldest lines. A written byte puts it at the end.
    if (spec.stdoutLog !== undefined) writeSync(stdout, '\n')
    const fifo = open(paths.fifo, 'r+') // opening it only for writing would wait for a reader
    if (hasShim) writeFileSync(paths.status, '', { mode: 0o600 })
    const stdio: (number | 'ignore' | 'pipe')[] = [
      'ignore',
      stdout,
      hasShim ? 'pipe' : log,
      fifo,
      lock.fd,
    ]
    const { fd } = spec.ready
    while (fd !== undefined && stdio.length < fd) stdio.push('ignore')
    // The FIFO and the lock can have any number.
    if (fd !== undefined) stdio.splice(fd, 0, open(paths.ready, 'w'))
    const [program = file, ...words] = [
      ...(hasShim ? shimCommand(paths.status) : []),
      ...(spec.keepWhenChanged === true || getsScope(spec) ? [] : withMark(paths.lock)),
      file,
      ...args,
    ]
    const child = spawn(program, words, { ...options, stdio })
    if (child.pid === undefined) throw (await once(child, 'error'))[0] // `spawn` has failed
    const stat = readProcess(child.pid) // a process that has died is still a zombie here
    if (stat === undefined) {
      await once(child, 'exit') // after a LaunchError, no new process may run
      throw new Error('cannot read its state in /proc')
    }
    const identity = { pid: stat.pid, startTime: stat.startTime, bootId: bootId() }
    return hasShim
      ? { child, identity: await startUnderShim(child), shim: identity }
      : { child, identity }
  } catch (cause) {
    if (cause instanceof LaunchError) throw cause
    const directory = spec.cwd === undefined ? '' : ` (in ${spec.cwd})`
    throw new LaunchError(`cannot start ${argvOf(spec)[0]}${directory}: ${messageOf(cause)}`, { cause })
  } finally {
    for (const fd of opened) closeSync(fd) // the process has its own copies
  }
}

/** The file for the standard output: the log, or a log of its own. */
export function stdoutPath({ stdoutLog }: ServiceSpec, { log }: ServicePaths): string {
  return stdoutLog === undefined ? log : join(dirname(log), `${stdoutLog.name}.log`)
}

/**
 * Checks that the service's program exists, and the interpreter in its `#!` line. The kernel reports "no such file"
 * for both.
 */
async function assertCanRun(spec: ServiceSpec, searchPath = '/usr/bin:/bin'): Promise<void> {
  const [name] = argvOf(spec)
  const cwd = spec.cwd ?? '.'
  const folders = name.includes('/') ? [''] : searchPath.split(':')
  const found = folders.map(folder => resolve(cwd, folder, name)).filter(path => existsSync(path))
  const [program] = found
  if (program === undefined) throw new Error('there is no such program (ENOENT)')
  if (found.length > 1) return // the first one that may be executed runs
  accessSync(program, constants.X_OK)
  const text = await readRegularFile(program, SCRIPT_BYTES_MAX).catch(() => '')
  const [, interpreter] = /^#![ \t]*([^ \t\n]{1,255})/.exec(text) ?? []
  if (interpreter === undefined || existsSync(resolve(cwd, interpreter))) return
  throw new Error(
    interpreter.endsWith('\r')
      ? 'the script has Windows line endings. Convert it, for example with dos2unix'
      : `its first line names the interpreter ${interpreter}, which is missing`,
  )
}

async function makeFifo(path: string): Promise<void> {
  if (lstatSync(path, { throwIfNoEntry: false })?.isFIFO() === true) return
  rmSync(path, { force: true })
  await runCommand('mkfifo', ['-m', '600', '--', path])
}

async function takeLock(path: string, clock: Clock): Promise<FileLock> {
  const lock = await waitForLock(path, LOCK_WAIT_MS, clock)
  if (lock !== undefined) return lock
  const holders = lockHolders(path).join(', ') || 'a process owned by another user'
  throw new LaunchError(
    `the service is already running: ${holders} holds the lock ${path}. Stop that process, and the agent will start the service`,
  )
}
