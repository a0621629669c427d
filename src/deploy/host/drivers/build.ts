/** Runs the build commands of an application on this host, as a user that the running application cannot touch. */
import { chownSync, existsSync, mkdirSync, statSync, writeFileSync } from 'node:fs'
import { posix } from 'node:path'
import type { BuildCommand } from '../../../application/index.ts'
import {
  type Account,
  commandAs,
  OOM_SCORES,
  poll,
  shellQuote,
  systemClock,
  waitForLock,
} from '../../../base/tools/index.ts'
import { commandFor, makeServiceSpec } from '../../../host/supervisor/index.ts'
import { killProcessesOf } from '../../../replicas/applications/index.ts'
import { scriptCommand, scriptText } from '../../protocol/drivers/own-files.ts'
import { type Disk, remove } from './disk.ts'
import { ProgramError, run, type RunOptions, succeeds } from '../../protocol/drivers/programs.ts'

interface BuildOptions extends Pick<RunOptions, 'onLine'> {
  /** The folder of the build's layer. It is at the same path as the running application, because builds note their path. */
  readonly layer: string
  readonly user: Account
  readonly disk: Disk
  readonly signal: AbortSignal
}

const LOCK_WAIT_MS = 3_600_000
/** The caches in HOME never shrink by themselves, so HOME begins anew after this time. */
const HOME_MS = 30 * 86_400_000
const KILL_MS = 60_000
const KILLED = [137, null]
const IN_SCOPE = ['systemd-run', '--scope', '--quiet', '--collect', '--slice=-.slice', '-pCPUWeight=10']

/** Waits until no other build of this application runs here. */
export async function lockBuild(layer: string, signal: AbortSignal): Promise<Disposable> {
  const lock = await waitForLock(`${layer}.lock`, LOCK_WAIT_MS, systemClock, signal)
  if (lock === undefined) throw new Error('another build has been running here for an hour')
  return lock
}

/**
 * Builds in a copy of the code. Only HOME stays for the next build.
 * @param onBuilt gets a folder with the result, which only root has ever reached
 * @throws ProgramError, or the errors of `Disk.watch`
 */
export async function runBuild<T>(
  code: string,
  commands: readonly BuildCommand[],
  options: BuildOptions,
  onBuilt: (folder: string) => Promise<T>,
): Promise<T> {
  const { layer, user, disk } = options
  const [app, home] = [`${layer}/current/app`, `${layer}/current/home`]
  const scratch = [app, `${layer}/current/tmp`, `${layer}/data`]
  const result = `${layer}/result`
  await killAll(user) // those of a deploy that was killed
  const isOld =
    existsSync(`${layer}/since`) && Date.now() > statSync(`${layer}/since`).mtimeMs + HOME_MS
  await remove(...scratch, result, ...(isOld ? [layer] : []))
  let isFull = false
  try {
    for (const folder of [home, ...scratch.slice(1)]) {
      mkdirSync(folder, { recursive: true })
      chownSync(folder, user.uid, user.gid)
    }
    chownSync(layer, 0, user.gid)
    mkdirSync(`${layer}/since`, { recursive: true })
    await disk.watch(options.signal, async signal => {
      signal.addEventListener('abort', () => (isFull = !options.signal.aborted))
      await run(['cp', '-a', '--reflink=auto', code, app], { signal })
      await run(['chown', '-hR', `${user.uid}:${user.gid}`, app])
      for (const command of commands) await runCommand(command, { ...options, signal })
      await takeResult(result, { ...options, signal })
    })
    await remove(...scratch)
    return await onBuilt(`${result}/files`)
  } finally {
    await remove(...scratch, result, ...(isFull ? [layer] : []))
  }
}

/**
 * Kills all processes of a user. A `kill -1` as that user reaches them all at once, so none escapes by a fork. But
 * they can kill that command first. So root also kills them one by one, until the command has run and none is left.
 * @throws if new processes keep coming
 */
export async function killAll(user: Account): Promise<void> {
  const attempt = async () => {
    killProcessesOf(user.uid)
    // During a fork bomb, even the start of the command can fail. The next attempt follows.
    const hasRun = await succeeds(killCommandOf(user)).catch(() => false)
    return killProcessesOf(user.uid) === 0 && hasRun
  }
  if (!(await poll(attempt, { pauseMs: 20, timeoutMs: KILL_MS })))
    throw new Error(`processes of the user ${user.name} do not end. Reboot this host`)
}

/** A build can pass an open folder to a process of another user. That one can put a link into a path at any time. */
async function takeResult(folder: string, { layer, user, signal }: BuildOptions): Promise<void> {
  const spec = { cwd: posix.resolve(layer, '../../current/app'), user: user.name, writableLayer: layer }
  const { file, args, options } = commandFor(makeServiceSpec('build', ['tar', '-c', '.'], spec))
  const failure = 'the user of the build cannot read its result:'
  await run(scriptCommand('take-build.sh', folder, file, ...args), {
    env: options.env,
    signal,
    failure,
  })
}

function killCommandOf(user: Account): string[] {
  return [
    'timeout',
    '-s',
    'KILL',
    '5',
    ...commandAs(user),
    '/bin/sh',
    '-c',
    'kill -KILL -1 2>/dev/null; :',
  ]
}

async function runCommand({ command, cwd, env }: BuildCommand, options: BuildOptions): Promise<void> {
  const { layer, user, signal, onLine } = options
  // Python then checks its compiled files by hash, so they stay equal from build to build.
  const epoch = { SOURCE_DATE_EPOCH: String(Math.floor(Date.now() / 1_000)) }
  const spec = { command, cwd, env: { ...epoch, ...env }, user: user.name, writableLayer: layer }
  const {
    file,
    args,
    options: spawn,
  } = commandFor(makeServiceSpec('build', [], spec), OOM_SCORES.build)
  const words = (argv: readonly string[]) => argv.map(shellQuote).join(' ')
  // It is a file, because systemd would replace variables in arguments.
  const lines = [
    `build() { nice -n 10 ${words([file, ...args])}; }`,
    `kill_leftovers() { ${words(killCommandOf(user))}; }`,
    scriptText('run-build.sh'),
  ]
  writeFileSync(`${layer}/build.sh`, lines.join('\n'))
  const scope = (await succeeds([...IN_SCOPE, 'true'])) ? IN_SCOPE : []
  const stop = () => void killAll(user).catch(() => undefined) // `finally` tries again, and throws
  signal.addEventListener('abort', stop)
  try {
    const failure = `the build has failed: ${command}`
    await run([...scope, '/bin/sh', `${layer}/build.sh`], { env: spawn.env, signal, onLine, failure })
  } catch (failure) {
    if (!(failure instanceof ProgramError) || !KILLED.includes(failure.status)) throw failure
    const advice =
      'It was killed. If memory is short, the kernel ends the build first: add swap, or build with a Dockerfile'
    throw new Error(`${failure.message}\n${advice}`, { cause: failure })
  } finally {
    signal.removeEventListener('abort', stop)
    await killAll(user)
  }
}
