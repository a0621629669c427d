/** Collects the files that a deploy sends: the code from git, and the secret files. */
import {
  copyFileSync,
  existsSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  type Stats,
  symlinkSync,
  unlinkSync,
} from 'node:fs'
import { dirname, isAbsolute, join, relative } from 'node:path'
import { run, commandSucceeds } from '../../base/tools/index.ts'
import {
  type ApplicationSpec,
  isStoredInSecretsPart,
  listVersionDeclarations,
  listRepositoryPaths,
  listProcessDirectories,
  Project,
  chooseReleasePartForSecrets,
  choosePartForMountedFiles,
  listSitePaths,
} from '../../application/index.ts'
import type { Facts, Source } from '../plan/facts.ts'
import { DeployRefusedError } from '../plan/sentences.ts'
import { selectEntries, isFile, LocalTree } from '../protocol/drivers/tree.ts'

const SUBJECT_LENGTH_MAX = 120

/** The Git LFS specification requires pointer files to be smaller than this. */
const POINTER_BYTES_MAX = 1_024
const POINTER = /^version https:\/\/git-lfs\S+\r?\n(.+\r?\n)*oid sha256:/

interface SourceFiles {
  /** The application's code, without the files that settings refer to as secrets. */
  readonly code: LocalTree
  /**
   * The sets of files that are sent separately from the code, by name. They hold the secret files that
   * hosts need, such as certificates. The map also includes the databases' configuration files and the
   * static sites that `listCodeParts` returns.
   */
  readonly secrets: ReadonlyMap<string, LocalTree>
  readonly source: Source
}

/**
 * Copies the current directory's last commit, plus the paths in the `include` setting, to a temporary
 * directory. `applicationFiles` such as `muster.yaml` are left out, so that adding a host or changing
 * the number of replicas doesn't require a build. Symlinks are never followed when a path is read,
 * written or removed.
 * @param isDirty True to include uncommitted changes, except for files that git ignores.
 * @throws DeployRefusedError, ProgramError
 */
export async function collectSource(
  application: ApplicationSpec,
  {
    directory,
    applicationFiles,
    isDirty,
  }: { directory: string; applicationFiles: readonly string[]; isDirty: boolean },
): Promise<SourceFiles> {
  const excludedPaths = applicationFiles.map(path => relative('.', path))
  const { commit, changed } = await exportCommit(directory, isDirty, excludedPaths)
  for (const path of application.include) {
    assertNoSymlink('include', findSymlink('.', dirname(path)))
    if (!existsSync(path)) throw new DeployRefusedError({ code: 'include-missing', path })
    copyPath('.', directory, path)
  }
  for (const path of excludedPaths) removePath(directory, path)
  for (const { setting, path } of listRepositoryPaths(application))
    assertNoSymlink(setting.join('.'), findSymlink(directory, path))
  const secretTrees = extractSecretFiles(application, directory)
  const code = new LocalTree(directory)
  const secrets = new Map([...secretTrees, ...listCodeParts(application, code)])
  // Don't report `.gitignore` as uncommitted, because the first deploy adds a line to it and the hosts
  // don't need it.
  const isUnsent = (path: string) =>
    path !== '.gitignore' && application.include.every(sent => relative(sent, path).startsWith('..'))
  const source = {
    ...collectFileFacts(application, code, secrets),
    subject: (await git('log', '-1', '--no-show-signature', '--format=%s'))
      .trim()
      .slice(0, SUBJECT_LENGTH_MAX),
    commit: isDirty && changed.length > 0 ? `${commit}-dirty` : commit,
    uncommitted: isDirty ? [] : changed.filter(isUnsent),
  }
  return { code, secrets, source }
}

/**
 * Copies the current directory's last commit to a new directory, omitting the paths that
 * `.gitattributes` marks as `export-ignore`.
 * @param isDirty True to also copy uncommitted changes.
 * @param ignoredPaths Paths to leave out of the list of changed paths.
 * @returns The commit's short hash, and the paths that have changed since that commit.
 * @throws DeployRefusedError, ProgramError
 */
export async function exportCommit(
  directory: string,
  isDirty: boolean,
  ignoredPaths: readonly string[] = [],
) {
  const list = async (...args: string[]) => (await git(...args)).split('\0').filter(Boolean)
  const failure = 'muster deploy sends the last commit, but git found no commit in this directory:'
  const commit = (await run(['git', 'rev-parse', '--short', 'HEAD'], { failure })).trim()
  const changed = [
    ...(await list('diff', '-z', '--name-only', '--relative', 'HEAD')),
    ...(await list('ls-files', '-z', '--others', '--exclude-standard')),
  ].filter(path => !ignoredPaths.includes(path))
  mkdirSync(directory)
  await git('-c', 'tar.umask=022', 'archive', '-o', `${directory}.tar`, 'HEAD')
  await run(['tar', '-xf', `${directory}.tar`, '-C', directory])
  // Copy the submodules' files separately, because `git archive` leaves their directories empty.
  // Submodules have mode 160000.
  for (const entry of (await list('ls-files', '-z', '--stage')).filter(line =>
    line.startsWith('160000'),
  )) {
    const path = entry.slice(entry.indexOf('\t') + 1)
    if (!existsSync(join(path, '.git'))) throw new DeployRefusedError({ code: 'submodule-empty', path })
    for (const file of await list('-C', path, 'ls-files', '-z', '--recurse-submodules'))
      copyPath('.', directory, join(path, file))
  }
  for (const path of isDirty ? changed : []) {
    removePath(directory, path)
    copyPath('.', directory, path)
  }
  return { commit, changed }
}

function git(...args: string[]): Promise<string> {
  return run(['git', ...args])
}

/**
 * Asks git how the commit that is running on the hosts relates to the local `HEAD`.
 * @returns `included` if it is an ancestor of `HEAD` or no commit is running, `newer` if it is a
 *   descendant, and `diverged` if it is neither. If the repository doesn't have the commit, returns
 *   `cut-off` for a shallow clone and `unknown` otherwise.
 */
export async function compareCommitWithHead(
  running: string | undefined,
): Promise<Facts['runningCommit']> {
  const commit = /^[0-9a-f]+/.exec(running ?? '')?.[0]
  const isAncestor = (older: string, newer: string) =>
    commandSucceeds(['git', 'merge-base', '--is-ancestor', older, newer])
  if (commit === undefined || (await isAncestor(commit, 'HEAD'))) return 'included'
  if (await isAncestor('HEAD', commit)) return 'newer'
  if (await commandSucceeds(['git', 'cat-file', '-e', `${commit}^{commit}`])) return 'diverged'
  return (await run(['git', 'rev-parse', '--is-shallow-repository'])).trim() === 'true'
    ? 'cut-off'
    : 'unknown'
}

/**
 * Returns a `Project` that reads the files under `root`. It treats `.git`, and paths that pass through
 * a symlink, as missing.
 */
export function openProject(root: string): Project {
  return new Project({
    read: path => readFileSync(join(root, path)),
    list: path => readdirSync(join(root, path)),
    stat(path) {
      // Hide `.git`, because it can contain the user's credentials. Files in the repository decide
      // which paths are read here, so a malicious repository could otherwise get at them.
      if (/(^|\/)\.git(\/|$)/i.test(path)) return undefined
      try {
        return lstatInside(root, path)
      } catch {
        return undefined
      }
    },
  })
}

/**
 * Copies the secret files and the load balancer's files to separate directories, and removes the secret
 * files from the code. Each `env_file` is removed too, but isn't copied.
 * @returns The new directories, keyed by the part of the release that each one holds.
 */
function extractSecretFiles(application: ApplicationSpec, directory: string): SourceFiles['secrets'] {
  const secrets = listRepositoryPaths(application)
    .filter(isStoredInSecretsPart)
    .map(({ setting, path, isSecret }) => ({
      setting: setting.join('.'),
      path,
      isSecret,
      part: chooseReleasePartForSecrets(setting[0]),
    }))
  const parts = new Set(secrets.map(({ part }) => part))
  for (const part of parts) mkdirSync(`${directory}-${part}`)
  for (const { setting, path, part } of secrets) {
    const stats = lstatInside(directory, path)
    if (stats === undefined) throw new DeployRefusedError({ code: 'file-not-sent', setting, path })
    const inside = stats.isDirectory()
      ? readdirSync(join(directory, path), { recursive: true, withFileTypes: true })
      : []
    const link = inside.find(entry => entry.isSymbolicLink())
    assertNoSymlink(setting, link && relative(directory, join(link.parentPath, link.name)))
    copyPath(directory, `${directory}-${part}`, path)
  }
  // An `env_file` may be outside the repository, but only if `muster.yaml` says so explicitly. If its
  // path is inside the repository, refuse symlinks, which could point to any file on the user's
  // machine.
  for (const path of application.envFiles.filter(name => !isAbsolute(name) && !name.startsWith('../')))
    assertNoSymlink('env_file', findSymlink('.', path))
  for (const path of [
    ...secrets.filter(({ isSecret }) => isSecret).map(({ path }) => path),
    ...application.envFiles,
  ])
    removePath(directory, path)
  return new Map([...parts].map(part => [part, new LocalTree(`${directory}-${part}`)]))
}

/**
 * Yields the parts of the code that are also sent as separate file trees, each with its name. These are
 * each database's configuration files and, if no service has a build command, the static sites.
 */
function* listCodeParts(
  application: ApplicationSpec,
  { directory, entries }: LocalTree,
): Generator<[string, LocalTree]> {
  const treeOf = (paths: readonly string[]) => new LocalTree(directory, selectEntries(entries, paths))
  for (const service of application.services.filter(each => each.hasSettingsPart)) {
    const servicePaths = listRepositoryPaths({ ...application, sections: {}, services: [service] })
    for (const { setting, path } of servicePaths)
      if (lstatInside(directory, path) === undefined)
        throw new DeployRefusedError({ code: 'file-not-sent', setting: setting.join('.'), path })
    yield [choosePartForMountedFiles(service), treeOf(servicePaths.map(({ path }) => path))]
  }
  const sites = listSitePaths(application)
  if (sites.length > 0 && application.services.every(({ build }) => typeof build !== 'string'))
    yield ['site', treeOf(sites)]
}

function collectFileFacts(
  application: ApplicationSpec,
  { directory, entries, digest }: LocalTree,
  secrets: SourceFiles['secrets'],
) {
  const files = entries.filter(isFile)
  const read = (path: string) => readFileSync(join(directory, path), 'utf8')
  const projects = listProcessDirectories(application, openProject(directory))
  const hooks = listRepositoryPaths(application).filter(({ setting }) =>
    String(setting.at(-1)).endsWith('hook'),
  )
  return {
    digest,
    secretDigests: Object.fromEntries([...secrets].map(([part, tree]) => [part, tree.digest])),
    files: files.map(({ path }) => path),
    lfsPointers: files.flatMap(({ path, bytes }) =>
      bytes < POINTER_BYTES_MAX && POINTER.test(read(path)) ? path : [],
    ),
    hooks: hooks.map(({ setting, path }) => ({
      setting: setting.join('.'),
      path,
      isExecutable: (lstatSync(join(directory, path)).mode & 0o100) !== 0,
      readsAction: read(path).includes('MUSTER_ACTION'),
    })),
    declarations: listVersionDeclarations(projects),
  }
}

/**
 * Copies a file, symlink or directory from `from` to `to`, if it exists. A file or symlink that is in
 * the way is replaced.
 */
function copyPath(from: string, to: string, path: string): void {
  const names = relative('.', path).split('/')
  const stats = lstatInside(from, path)
  if (stats === undefined || names.at(-1) === '.git') return
  let target = to
  for (const name of stats.isDirectory() ? names : names.slice(0, -1)) {
    target = join(target, name)
    if (lstatSync(target, { throwIfNoEntry: false })?.isDirectory()) continue
    removePath(to, relative(to, target))
    mkdirSync(target)
  }
  const source = join(from, ...names)
  if (stats.isDirectory()) {
    for (const name of readdirSync(source)) copyPath(from, to, join(path, name))
    return
  }
  removePath(to, path)
  if (stats.isSymbolicLink()) symlinkSync(readlinkSync(source), join(to, ...names))
  else if (stats.isFile()) copyFileSync(source, join(to, ...names))
}

function removePath(directory: string, path: string): void {
  const stats = lstatInside(directory, path)
  const target = join(directory, relative('.', path))
  if (stats?.isDirectory()) rmSync(target, { recursive: true })
  else if (stats !== undefined) unlinkSync(target) // in some versions of Node, `rmSync` follows symlinks
}

/**
 * Returns the `lstat` result for a path inside a directory. Returns undefined if the path doesn't
 * exist, leads outside the directory, or passes through a symlink.
 */
function lstatInside(directory: string, path: string): Stats | undefined {
  const names = relative('.', path).split('/')
  const isMissing = (_: string, index: number) =>
    !lstatSync(join(directory, ...names.slice(0, index)), { throwIfNoEntry: false })?.isDirectory()
  if (names[0] === '..' || names.some(isMissing)) return undefined
  return lstatSync(join(directory, ...names), { throwIfNoEntry: false })
}

/**
 * Returns the first symlink along a relative path, which may be the path itself, or undefined if there
 * is none.
 */
function findSymlink(directory: string, path: string): string | undefined {
  const prefixes = path.split('/').map((_, index, names) => join(...names.slice(0, index + 1)))
  return prefixes.find(prefix => lstatInside(directory, prefix)?.isSymbolicLink())
}

function assertNoSymlink(setting: string, link: string | undefined): void {
  if (link !== undefined) throw new DeployRefusedError({ code: 'path-is-link', setting, path: link })
}
