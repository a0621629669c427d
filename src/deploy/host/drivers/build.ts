/** Runs the build commands of an application on this host, as a user that the running application cannot touch. */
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
  scriptCommand,
  systemClock,
  systemProgram,
  waitForLock,
} from '../../../base/tools/index.ts'
import {
  commandFor,
  findScopes,
  killScopes,
  makeServiceSpec,
  type ServiceSpec,
} from '../../../host/supervisor/index.ts'
import { AppDirectory, renameOrDelete } from '../../../host/volumes/index.ts'
import { killInLayers } from '../../../replicas/applications/index.ts'
import type { LocalTree } from '../../protocol/drivers/tree.ts'
import { adviseOnMissingPackage } from '../missing-packages.ts'
import type { Disk } from './disk.ts'

interface BuildOptions extends Pick<RunOptions, 'onLine'> {
  readonly application: string
  /** The folder of the build's layer. It is at the same path as the running application, because builds note their path. */
  readonly layer: string
  /** The group of that layer. */
  readonly gid: number
  readonly user: Account
  readonly disk: Disk
  readonly signal: AbortSignal
}

/** The label of a build's scopes. */
export const BUILD_LABEL = 'build'

/** The folders in HOME that stay for the next build. None of them has settings. */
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
/** Matches the files that name dependencies. */
const DEPENDENCIES =
  /[.-]lock(b|\.json|\.yaml)?$|requirements.*\.(txt|in)$|(^|\/)((package|composer|npm-shrinkwrap)\.json|(pyproject|Cargo)\.toml|setup\.(py|cfg)|go\.(mod|sum)|pom\.xml|Gemfile|Pipfile)$/
/** Caches never shrink by themselves, so they begin anew after this time. */
const CACHES_MS = 30 * 86_400_000
const LOCK_WAIT_MS = 3_600_000
const KILL_MS = 60_000
const KILLED = [137, null]

/** Waits until no other build of this application runs here. */
export async function lockBuild(layer: string, signal: AbortSignal): Promise<Disposable> {
  const lock = await waitForLock(`${layer}.lock`, LOCK_WAIT_MS, systemClock, signal)
  if (lock === undefined) throw new Error('another build has been running here for an hour')
  return lock
}

/**
 * Builds in a copy of the code. Only caches stay for the next build.
 * @param onBuilt gets a folder with the result, which only root has ever reached
 * @throws ProgramError, or the errors of `Disk.watch`
 */
export async function runBuild<T>(
  code: LocalTree,
  commands: readonly BuildCommand[],
  options: BuildOptions,
  onBuilt: (folder: string) => Promise<T>,
): Promise<T> {
  const { application, layer, user, disk } = options
  const [app, home] = [`${layer}/current/app`, `${layer}/current/home`]
  const scratch = [app, home, `${layer}/current/tmp`, `${layer}/data`]
  const result = `${layer}/result`
  await killAll(application, user, BUILD_LABEL) // those of a deploy that was killed
  const since = `${layer}/since-${cacheKeyOf(code, commands)}`
  const keepsCaches = existsSync(since) && Date.now() < statSync(since).mtimeMs + CACHES_MS
  await (keepsCaches ? removeBuilt(...scratch, result) : removeBuilt(layer))
  let isFull = false
  try {
    for (const folder of [since, ...scratch.slice(1)]) mkdirSync(folder, { recursive: true })
    chownSync(layer, 0, options.gid)
    linkCaches(options)
    await disk.watch(options.signal, async signal => {
      signal.addEventListener('abort', () => (isFull = !options.signal.aborted))
      await run(['cp', '-a', '--reflink=auto', code.folder, app], { signal })
      await run(['chown', '-hR', `${user.uid}:${user.gid}`, ...scratch])
      for (const command of commands) await runCommand(command, { ...options, signal })
      await takeResult(result, { ...options, signal })
    })
    await removeBuilt(...scratch)
    return await onBuilt(`${result}/files`)
  } finally {
    await removeBuilt(...scratch, result, ...(isFull ? [layer] : []))
  }
}

/**
 * Kills the processes of an application, and waits for their end. Its containers run on.
 * @param label only in the scopes with this label
 * @throws if new processes keep coming
 */
export async function killAll(application: string, user: Account, label?: string): Promise<void> {
  const attempt = async () =>
    !killScopes(findScopes({ application, ...(label && { label }) })) && !killInLayers(user.uid)
  if (!(await poll(attempt, { pauseMs: 20, timeoutMs: KILL_MS })))
    throw new Error(`some processes of ${application} could not be killed. Reboot this host`)
}

async function removeBuilt(...paths: readonly string[]): Promise<void> {
  for (const path of paths) await renameOrDelete({ delete: new AppDirectory(path) })
}

/** A dependency can poison a cache, and few tools would notice. So caches end with any change of the dependencies, as a Dockerfile's layers do. */
function cacheKeyOf({ entries }: LocalTree, commands: readonly BuildCommand[]): string {
  const lists = entries.flatMap(({ path, content }) => (DEPENDENCIES.test(path) ? [path, content] : []))
  const input = JSON.stringify([lists, commands.map(({ command }) => command)])
  return createHash('sha256').update(input).digest('hex').slice(0, 16)
}

/** HOME still belongs to root. The caches are beside it, so root never walks through a folder of the build. */
function linkCaches({ layer, user }: BuildOptions): void {
  for (const path of CACHES) {
    const [link, cache] = [`${layer}/current/home/${path}`, `${layer}/current/caches/${path}`]
    for (const folder of [cache, posix.dirname(link)]) mkdirSync(folder, { recursive: true })
    chownSync(cache, user.uid, user.gid)
    symlinkSync(posix.relative(posix.dirname(link), cache), link)
  }
}

/** A build can pass an open folder to a process of another user. That one can put a link into a path at any time. */
async function takeResult(folder: string, options: BuildOptions): Promise<void> {
  const cwd = posix.resolve(options.layer, '../../current/app')
  const { argv, env } = inBuild({ command: ['tar', '-c', '.'], cwd }, options)
  const failure = 'the build user cannot read the build output:'
  await run(scriptCommand('take-build.sh', folder, ...argv), { env, signal: options.signal, failure })
}

/** The application's services get the CPU before its build. */
function inBuild(settings: Partial<ServiceSpec>, { application, layer, user }: BuildOptions) {
  const spec = makeServiceSpec('build', [], {
    ...settings,
    application,
    user: user.name,
    writableLayer: layer,
  })
  const { file, args, options } = commandFor(spec, {
    oomScore: OOM_SCORES.build,
    label: BUILD_LABEL,
    cpuWeight: 10,
  })
  return { argv: [systemProgram('nice'), '-n', '10', file, ...args], env: options.env }
}

async function runCommand(
  { command, cwd, env: own, failure: heading = `the build failed: ${command}` }: BuildCommand,
  options: BuildOptions,
): Promise<void> {
  const { application, user, signal, onLine } = options
  // Python then checks its compiled files by hash, so they stay equal from build to build.
  const epoch = { SOURCE_DATE_EPOCH: String(Math.floor(Date.now() / 1_000)) }
  const { argv, env } = inBuild({ command, cwd, env: { ...epoch, ...own } }, options)
  const onExit = () => killAll(application, user, BUILD_LABEL)
  const stop = () => void onExit().catch(() => undefined) // `run` tries again, and throws
  signal.addEventListener('abort', stop)
  // The line that names the cause often comes long before the last ones, which the error shows.
  let missingPackage: string | undefined
  const readLine = (line: string) => {
    missingPackage = adviseOnMissingPackage(line) ?? missingPackage
    return onLine?.(line)
  }
  try {
    await run(argv, { env, signal, onLine: readLine, onExit, failure: heading })
  } catch (failure) {
    if (!(failure instanceof ProgramError)) throw failure
    const advice = KILLED.includes(failure.status)
      ? 'The build was killed, possibly because the host ran out of memory. Add swap, or build with a Dockerfile'
      : missingPackage
    if (advice === undefined) throw failure
    throw new Error(`${failure.message}\n${advice}`, { cause: failure })
  } finally {
    signal.removeEventListener('abort', stop)
  }
}
