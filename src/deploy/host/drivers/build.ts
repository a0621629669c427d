/**
 * Runs an application's build commands on this host, as a separate user so that the running application
 * can't interfere with the build.
 */
import { createHash } from 'node:crypto'
import { chownSync, existsSync, mkdirSync, statSync, symlinkSync } from 'node:fs'
import { posix } from 'node:path'
import { type BuildCommand, DOWNLOADS_CACHE } from '../../../application/index.ts'
import {
  type Account,
  OOM_SCORES,
  poll,
  ProgramError,
  run,
  type RunOptions,
  buildScriptCommand,
  systemClock,
  findSystemProgram,
  waitForLock,
} from '../../../base/tools/index.ts'
import {
  buildSpawnCommand,
  findSystemdScopes,
  killScopes,
  makeServiceSpec,
  type ServiceSpec,
} from '../../../host/supervisor/index.ts'
import { AppDirectory, renameOrDelete } from '../../../host/volumes/index.ts'
import { killProcessesInLayers } from '../../../replicas/applications/index.ts'
import type { LocalTree } from '../../protocol/drivers/tree.ts'
import { adviseOnMissingPackage } from '../missing-packages.ts'
import type { Disk } from './disk.ts'

interface BuildOptions extends Pick<RunOptions, 'onLine'> {
  readonly application: string
  /**
   * The directory of the build's writable layer. During the build, the files are mounted at the path
   * where the running application will later see them, because build tools often record absolute paths.
   */
  readonly layer: string
  /** The ID of the group that owns the layer's directory. */
  readonly gid: number
  readonly user: Account
  readonly disk: Disk
  readonly signal: AbortSignal
}

/** The label of the systemd scopes in which build processes run. */
export const BUILD_LABEL = 'build'

/**
 * The cache directories in `HOME` that are kept for the next build. None of them contains configuration
 * files.
 */
const CACHES = [
  '.npm/_cacache',
  '.local/share/pnpm/store',
  '.yarn/berry/cache',
  '.cache/yarn',
  '.cache/pip',
  '.cache/uv',
  '.cache/composer',
  '.cache/go-build',
  'go/pkg/mod',
  '.cargo/registry',
  '.m2/repository',
  '.bun/install/cache',
  DOWNLOADS_CACHE,
]
/** Matches the names of files that list dependencies, such as lock files. */
const DEPENDENCY_FILE =
  /[.-]lock(b|\.json|\.yaml)?$|requirements.*\.(txt|in)$|(^|\/)((package|composer|npm-shrinkwrap)\.json|(pyproject|Cargo)\.toml|setup\.(py|cfg)|go\.(mod|sum)|pom\.xml|Gemfile|Pipfile)$/
/** The age after which the build caches are discarded, because they never shrink on their own. */
const CACHE_AGE_MAX_MS = 30 * 86_400_000
const LOCK_WAIT_MS = 3_600_000
const KILL_TIMEOUT_MS = 60_000
const KILLED_STATUSES = [137, null]

/**
 * Takes the application's build lock on this host, waiting up to an hour for another build to finish.
 * Dispose of the result to release the lock.
 */
export async function lockBuild(layer: string, signal: AbortSignal): Promise<Disposable> {
  const lock = await waitForLock(`${layer}.lock`, LOCK_WAIT_MS, systemClock, signal)
  if (lock === undefined) throw new Error('another build has been running here for an hour')
  return lock
}

/**
 * Runs the build commands in a copy of the code. Only the caches are kept for the next build.
 * @param onBuilt Called with a directory that contains the build output, and that only root has ever
 *   had access to.
 * @throws ProgramError, or any error of `Disk.runWithSpaceCheck`.
 */
export async function runBuild<T>(
  code: LocalTree,
  commands: readonly BuildCommand[],
  options: BuildOptions,
  onBuilt: (directory: string) => Promise<T>,
): Promise<T> {
  const { application, layer, user, disk } = options
  const app = `${layer}/current/app`
  const home = `${layer}/current/home`
  const scratch = [app, home, `${layer}/current/tmp`, `${layer}/data`]
  const result = `${layer}/result`
  await killApplicationProcesses(application, user, BUILD_LABEL) // left over from a deploy that was killed
  const since = `${layer}/since-${computeCacheKey(code, commands)}`
  const keepsCaches = existsSync(since) && Date.now() < statSync(since).mtimeMs + CACHE_AGE_MAX_MS
  await (keepsCaches ? removeBuildFiles(...scratch, result) : removeBuildFiles(layer))
  let isFull = false
  try {
    for (const directory of [since, ...scratch.slice(1)]) mkdirSync(directory, { recursive: true })
    chownSync(layer, 0, options.gid)
    linkCaches(options)
    await disk.runWithSpaceCheck(options.signal, async signal => {
      signal.addEventListener('abort', () => (isFull = !options.signal.aborted))
      await run(['cp', '-a', '--reflink=auto', code.directory, app], { signal })
      await run(['chown', '-hR', `${user.uid}:${user.gid}`, ...scratch])
      for (const command of commands) await runCommand(command, { ...options, signal })
      await copyBuildOutput(result, { ...options, signal })
    })
    await removeBuildFiles(...scratch)
    return await onBuilt(`${result}/files`)
  } finally {
    await removeBuildFiles(...scratch, result, ...(isFull ? [layer] : []))
  }
}

/**
 * Kills an application's processes and waits for them to exit. Its containers keep running.
 * @param label If given, only the processes in systemd scopes with this label are killed.
 * @throws Error if processes are still running after `KILL_TIMEOUT_MS`.
 */
export async function killApplicationProcesses(
  application: string,
  user: Account,
  label?: string,
): Promise<void> {
  const attempt = async () =>
    !killScopes(findSystemdScopes({ application, ...(label && { label }) })) &&
    !killProcessesInLayers(user.uid)
  if (!(await poll(attempt, { pauseMs: 20, timeoutMs: KILL_TIMEOUT_MS })))
    throw new Error(`some processes of ${application} could not be killed. Reboot this host`)
}

async function removeBuildFiles(...paths: readonly string[]): Promise<void> {
  for (const path of paths) await renameOrDelete({ delete: new AppDirectory(path) })
}

/**
 * Computes a cache key from the dependency files and the build commands. A malicious dependency could
 * poison a cache without most tools noticing, so the caches are discarded whenever the dependencies
 * change, like the layers of a Dockerfile.
 */
function computeCacheKey({ entries }: LocalTree, commands: readonly BuildCommand[]): string {
  const lists = entries.flatMap(({ path, content }) =>
    DEPENDENCY_FILE.test(path) ? [path, content] : [],
  )
  const input = JSON.stringify([lists, commands.map(({ command }) => command)])
  return createHash('sha256').update(input).digest('hex').slice(0, 16)
}

/**
 * Symlinks the cache directories into the build's `HOME`, which root still owns at this point. The
 * caches are stored next to `HOME`, so that root never has to traverse a directory that the build
 * controls.
 */
function linkCaches({ layer, user }: BuildOptions): void {
  for (const path of CACHES) {
    const link = `${layer}/current/home/${path}`
    const cache = `${layer}/current/caches/${path}`
    for (const directory of [cache, posix.dirname(link)]) mkdirSync(directory, { recursive: true })
    chownSync(cache, user.uid, user.gid)
    symlinkSync(posix.relative(posix.dirname(link), cache), link)
  }
}

/**
 * Copies the build output to a directory, reading it as the build user. Reading it as root would be
 * unsafe even after the build has exited. A malicious build could pass an open directory to another
 * user's process, which could later insert a symlink to a file that only root may read.
 */
async function copyBuildOutput(directory: string, options: BuildOptions): Promise<void> {
  const cwd = posix.resolve(options.layer, '../../current/app')
  const { argv, env } = wrapBuildCommand({ command: ['tar', '-c', '.'], cwd }, options)
  const failure = 'the build user cannot read the build output:'
  await run(buildScriptCommand('take-build.sh', directory, ...argv), {
    env,
    signal: options.signal,
    failure,
  })
}

/**
 * Returns the arguments and environment that run a command in the build's layer as the build user. The
 * command gets a low CPU priority, so that it doesn't slow down the application's services.
 */
function wrapBuildCommand(settings: Partial<ServiceSpec>, { application, layer, user }: BuildOptions) {
  const spec = makeServiceSpec('build', [], {
    host_paths: [],
    ...settings,
    application,
    user: user.name,
    writableLayer: layer,
  })
  const { file, args, options } = buildSpawnCommand(spec, {
    oomScore: OOM_SCORES.build,
    label: BUILD_LABEL,
    cpuWeight: 10,
    // This process belongs to the SSH session, not to the agent. Its environment has the host's proxy and
    // package mirrors from /etc/environment.
    inherited: process.env,
  })
  return { argv: [findSystemProgram('nice'), '-n', '10', file, ...args], env: options.env }
}

async function runCommand(
  {
    command,
    cwd,
    env: commandEnv,
    hostPaths = [],
    failure: heading = `the build failed: ${command}`,
  }: BuildCommand,
  options: BuildOptions,
): Promise<void> {
  const { application, user, signal, onLine } = options
  // With `SOURCE_DATE_EPOCH` set, Python validates its compiled files by hash instead of by timestamp,
  // so they are identical from build to build.
  const epoch = { SOURCE_DATE_EPOCH: String(Math.floor(Date.now() / 1_000)) }
  const { argv, env } = wrapBuildCommand(
    { command, cwd, env: { ...epoch, ...commandEnv }, host_paths: hostPaths },
    options,
  )
  const onExit = () => killApplicationProcesses(application, user, BUILD_LABEL)
  const stop = () => void onExit().catch(() => undefined) // `run` calls `onExit` again and reports any error
  signal.addEventListener('abort', stop)
  // Scan every line for a missing package, because the error only shows the last lines of output and
  // the cause often comes much earlier.
  let missingPackage: string | undefined
  const readLine = (line: string) => {
    missingPackage = adviseOnMissingPackage(line) ?? missingPackage
    return onLine?.(line)
  }
  try {
    await run(argv, { env, signal, onLine: readLine, onExit, failure: heading })
  } catch (failure) {
    if (!(failure instanceof ProgramError)) throw failure
    const advice = KILLED_STATUSES.includes(failure.status)
      ? 'The build was killed, possibly because the host ran out of memory. Add swap, or build with a Dockerfile'
      : missingPackage
    if (advice === undefined) throw failure
    throw new Error(`${failure.message}\n${advice}`, { cause: failure })
  } finally {
    signal.removeEventListener('abort', stop)
  }
}
