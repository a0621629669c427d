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
  findLockHolders,
  messageOf,
  type ProcessIdentity,
  readProcessStat,
  readRegularFile,
  waitForLock,
} from '../../../../base/tools/index.ts'
import { needsExitStatus } from '../../exit-policy.ts'
import { LaunchError } from '../../errors.ts'
import { buildArgv, type ServiceSpec } from '../../spec.ts'
import { buildSpawnCommand } from './command.ts'
import { computeSystemdScopeLabel, buildProcessMarkPrefix } from './leftovers.ts'
import { shimCommand, completeShimHandshake } from './shim.ts'
import { runsInScope } from './slices.ts'

export interface ServicePaths {
  readonly record: string
  readonly lock: string
  /** The file that is locked while a `before` step runs. */
  readonly stepLock: string
  /** The path of the service's `ExitFile`. */
  readonly end: string
  readonly log: string
  readonly fifo: string
  /**
   * The file that is passed to the service as the file descriptor `ready.fd`. The service writes a line
   * to it when it is ready.
   */
  readonly ready: string
  /** The file into which a shim writes the exit status. */
  readonly status: string
  /**
   * The file that stores Docker's timestamp of the last line copied from a container. It is created
   * before the container starts.
   */
  readonly dockerTime: string
}

interface Launched {
  /** The agent's direct child: the shim if there is one, or else the service's process. */
  readonly child: ChildProcess
  readonly identity: ProcessIdentity
  readonly shim?: ProcessIdentity
}

/** How long to wait for the lock, which killed child processes of the previous run may still hold. */
const LOCK_WAIT_MS = 1000
const SCRIPT_BYTES_MAX = 2 ** 20

const runCommand = promisify(execFile)

/**
 * Starts a service's process in its own session and process group. The process inherits three open
 * files:
 * - The log file, which receives its output. Standard output can optionally go to a separate log.
 * - A FIFO, which closes when the process exits, so that any agent can detect the exit.
 * - The lock file, which stays locked while the process runs, so that no agent starts a second process.
 * @throws LaunchError if the start fails, in which case no new process is left running
 */
export async function launch(spec: ServiceSpec, paths: ServicePaths, clock: Clock): Promise<Launched> {
  const opened: number[] = []
  const open = (path: string, flags: string) => {
    const fd = openSync(path, flags, 0o600)
    opened.push(fd)
    return fd
  }
  try {
    const { file, args, options, uid } = buildSpawnCommand(spec, {
      label: computeSystemdScopeLabel(paths.lock),
    })
    const hasShim = needsExitStatus(spec.restart)
    // Check that the program can run before starting it, because the wrapper commands that launch it
    // would only exit with status 127, which explains little. Skip this if the service has a `user`,
    // because root must not read that user's files.
    if (spec.user === undefined) await assertCanRun(spec, options.env['PATH'])
    await makeFifo(paths.fifo)
    using lock = await takeLock(paths.lock, clock)
    const log = open(paths.log, 'a')
    // nginx and PHP open /dev/stderr by name, which requires permission to access the log file. The log
    // directory stays inaccessible to the user.
    if (uid !== undefined && isRoot()) fchownSync(log, uid, -1)
    const stdout = open(stdoutPath(spec, paths), 'a')
    // HAProxy turns off `O_APPEND` on its standard output, so it would write from the start of the file
    // and overwrite the oldest lines. Writing one byte now moves the file offset to the end.
    if (spec.stdoutLog !== undefined) writeSync(stdout, '\n')
    const fifo = open(paths.fifo, 'r+') // Opening it write-only would block until there is a reader.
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
    // Inserting the readiness file at `fd` may shift the FIFO and the lock to higher descriptor
    // numbers, which is harmless.
    if (fd !== undefined) stdio.splice(fd, 0, open(paths.ready, 'w'))
    const [program = file, ...programArgs] = [
      ...(hasShim ? shimCommand(paths.status) : []),
      ...(spec.keepWhenChanged === true || runsInScope(spec) ? [] : buildProcessMarkPrefix(paths.lock)),
      file,
      ...args,
    ]
    const child = spawn(program, programArgs, { ...options, stdio })
    if (child.pid === undefined) throw (await once(child, 'error'))[0] // `spawn` failed.
    // The process can be read from /proc even if it has already exited, because it remains a zombie
    // until Node reaps it.
    const stat = readProcessStat(child.pid)
    if (stat === undefined) {
      await once(child, 'exit') // Wait, because no new process may be running after a `LaunchError`.
      throw new Error('cannot read its state in /proc')
    }
    const identity = { pid: stat.pid, startTime: stat.startTime, bootId: bootId() }
    return hasShim
      ? { child, identity: await completeShimHandshake(child), shim: identity }
      : { child, identity }
  } catch (cause) {
    if (cause instanceof LaunchError) throw cause
    const directory = spec.cwd === undefined ? '' : ` (in ${spec.cwd})`
    throw new LaunchError(`cannot start ${buildArgv(spec)[0]}${directory}: ${messageOf(cause)}`, {
      cause,
    })
  } finally {
    for (const fd of opened) closeSync(fd) // The child process has its own copies.
  }
}

/**
 * Returns the path of the file that receives a service's standard output, which is its main log unless
 * `stdoutLog` is set.
 */
export function stdoutPath({ stdoutLog }: ServiceSpec, { log }: ServicePaths): string {
  return stdoutLog === undefined ? log : join(dirname(log), `${stdoutLog.name}.log`)
}

/**
 * Throws unless both the service's program and the interpreter in its `#!` line exist. This gives a
 * clearer message than the kernel, which reports "no such file" in both cases.
 */
async function assertCanRun(spec: ServiceSpec, searchPath = '/usr/bin:/bin'): Promise<void> {
  const [name] = buildArgv(spec)
  const cwd = spec.cwd ?? '.'
  const directories = name.includes('/') ? [''] : searchPath.split(':')
  const candidates = directories
    .map(directory => resolve(cwd, directory, name))
    .filter(path => existsSync(path))
  const [program] = candidates
  if (program === undefined) throw new Error('there is no such program (ENOENT)')
  // If the program exists in several PATH directories, the first match may not be the one that runs (it
  // may not be executable), so skip the remaining checks.
  if (candidates.length > 1) return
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
  const holders = findLockHolders(path).join(', ') || 'a process owned by another user'
  throw new LaunchError(
    `the service is already running: ${holders} holds the lock ${path}. Stop that process, and the agent will start the service`,
  )
}
