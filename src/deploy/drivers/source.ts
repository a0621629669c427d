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
import { run, succeeds } from '../../base/tools/index.ts'
import {
  type ApplicationSpec,
  isApartFromCode,
  declarationsOf,
  pathsInCode,
  processFoldersOf,
  Project,
  secretsPartOf,
  settingsPartOf,
  sitePathsOf,
} from '../../application/index.ts'
import type { Facts, Source } from '../plan/facts.ts'
import { DeployRefusedError } from '../plan/sentences.ts'
import { entriesIn, isFile, LocalTree } from '../protocol/drivers/tree.ts'

const SUBJECT_LENGTH_MAX = 120

/** The Git LFS specification requires pointer files to be smaller than this. */
const POINTER_BYTES_MAX = 1_024
const POINTER = /^version https:\/\/git-lfs\S+\r?\n(.+\r?\n)*oid sha256:/

interface SourceFiles {
  /** The application's code, without the files that settings refer to as secrets. */
  readonly code: LocalTree
  /**
   * The file trees that are sent separately from the code, keyed by part name. They are the secret
   * files that hosts need, such as certificates, and the trees from `partsOfCode`.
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
    folder,
    applicationFiles,
    isDirty,
  }: { folder: string; applicationFiles: readonly string[]; isDirty: boolean },
): Promise<SourceFiles> {
  const own = applicationFiles.map(path => relative('.', path))
  const { commit, changed } = await exportCommit(folder, isDirty, own)
  for (const path of application.include) {
    refuseLink('include', linkOn('.', dirname(path)))
    if (!existsSync(path)) throw new DeployRefusedError({ code: 'include-missing', path })
    copy('.', folder, path)
  }
  for (const path of own) remove(folder, path)
  for (const { setting, path } of pathsInCode(application))
    refuseLink(setting.join('.'), linkOn(folder, path))
  const taken = takeSecrets(application, folder)
  const code = new LocalTree(folder)
  const secrets = new Map([...taken, ...partsOfCode(application, code)])
  // Don't report `.gitignore` as uncommitted, because the first deploy adds a line to it and the hosts
  // don't need it.
  const isUnsent = (path: string) =>
    path !== '.gitignore' && application.include.every(sent => relative(sent, path).startsWith('..'))
  const source = {
    ...describeFiles(application, code, secrets),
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
 * @param own Paths to leave out of the list of changed paths.
 * @returns The commit's short hash, and the paths that have changed since that commit.
 * @throws DeployRefusedError, ProgramError
 */
export async function exportCommit(folder: string, isDirty: boolean, own: readonly string[] = []) {
  const list = async (...args: string[]) => (await git(...args)).split('\0').filter(Boolean)
  const failure = 'muster deploy sends the last commit, but git found no commit in this directory:'
  const commit = (await run(['git', 'rev-parse', '--short', 'HEAD'], { failure })).trim()
  const changed = [
    ...(await list('diff', '-z', '--name-only', '--relative', 'HEAD')),
    ...(await list('ls-files', '-z', '--others', '--exclude-standard')),
  ].filter(path => !own.includes(path))
  mkdirSync(folder)
  await git('-c', 'tar.umask=022', 'archive', '-o', `${folder}.tar`, 'HEAD')
  await run(['tar', '-xf', `${folder}.tar`, '-C', folder])
  // Copy the submodules' files separately, because `git archive` leaves their directories empty.
  // Submodules have mode 160000.
  for (const entry of (await list('ls-files', '-z', '--stage')).filter(line =>
    line.startsWith('160000'),
  )) {
    const path = entry.slice(entry.indexOf('\t') + 1)
    if (!existsSync(join(path, '.git'))) throw new DeployRefusedError({ code: 'submodule-empty', path })
    for (const file of await list('-C', path, 'ls-files', '-z', '--recurse-submodules'))
      copy('.', folder, join(path, file))
  }
  for (const path of isDirty ? changed : []) {
    remove(folder, path)
    copy('.', folder, path)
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
export async function compareCommit(running: string | undefined): Promise<Facts['runningCommit']> {
  const commit = /^[0-9a-f]+/.exec(running ?? '')?.[0]
  const isAncestor = (older: string, newer: string) =>
    succeeds(['git', 'merge-base', '--is-ancestor', older, newer])
  if (commit === undefined || (await isAncestor(commit, 'HEAD'))) return 'included'
  if (await isAncestor('HEAD', commit)) return 'newer'
  if (await succeeds(['git', 'cat-file', '-e', `${commit}^{commit}`])) return 'diverged'
  return (await run(['git', 'rev-parse', '--is-shallow-repository'])).trim() === 'true'
    ? 'cut-off'
    : 'unknown'
}

/**
 * Returns a `Project` that reads the files under `root`. It treats `.git`, and paths that pass through
 * a symlink, as missing.
 */
export function projectIn(root: string): Project {
  return new Project({
    read: path => readFileSync(join(root, path)),
    list: path => readdirSync(join(root, path)),
    stat(path) {
      // Hide `.git`, because it can contain the user's credentials, and the repository's files decide
      // which paths are read here.
      if (/(^|\/)\.git(\/|$)/i.test(path)) return undefined
      try {
        return statsOf(root, path)
      } catch {
        return undefined
      }
    },
  })
}

/**
 * Copies the secret files and the load balancer's files to separate trees, and removes the secret files
 * from the code. Each `env_file` is removed too, but isn't copied.
 * @returns The trees that the hosts need, keyed by part name.
 */
function takeSecrets(application: ApplicationSpec, folder: string): SourceFiles['secrets'] {
  const secrets = pathsInCode(application)
    .filter(isApartFromCode)
    .map(({ setting, path, isSecret }) => ({
      setting: setting.join('.'),
      path,
      isSecret,
      part: secretsPartOf(setting[0]),
    }))
  const parts = new Set(secrets.map(({ part }) => part))
  for (const part of parts) mkdirSync(`${folder}-${part}`)
  for (const { setting, path, part } of secrets) {
    const stats = statsOf(folder, path)
    if (stats === undefined) throw new DeployRefusedError({ code: 'file-not-sent', setting, path })
    const inside = stats.isDirectory()
      ? readdirSync(join(folder, path), { recursive: true, withFileTypes: true })
      : []
    const link = inside.find(entry => entry.isSymbolicLink())
    refuseLink(setting, link && relative(folder, join(link.parentPath, link.name)))
    copy(folder, `${folder}-${part}`, path)
  }
  // An `env_file` may be anywhere on the user's machine, but only if `muster.yaml` names that location.
  // A symlink in the repository must not redirect it.
  for (const path of application.envFiles.filter(name => !isAbsolute(name) && !name.startsWith('../')))
    refuseLink('env_file', linkOn('.', path))
  for (const path of [
    ...secrets.filter(({ isSecret }) => isSecret).map(({ path }) => path),
    ...application.envFiles,
  ])
    remove(folder, path)
  return new Map([...parts].map(part => [part, new LocalTree(`${folder}-${part}`)]))
}

/**
 * Yields the parts that consist of a subset of the code: each database's configuration files, and the
 * static sites if no service has a build command.
 */
function* partsOfCode(
  application: ApplicationSpec,
  { folder, entries }: LocalTree,
): Generator<[string, LocalTree]> {
  const treeOf = (paths: readonly string[]) => new LocalTree(folder, entriesIn(entries, paths))
  for (const service of application.services.filter(each => each.hasSettingsPart)) {
    const own = pathsInCode({ ...application, sections: {}, services: [service] })
    for (const { setting, path } of own)
      if (statsOf(folder, path) === undefined)
        throw new DeployRefusedError({ code: 'file-not-sent', setting: setting.join('.'), path })
    yield [settingsPartOf(service), treeOf(own.map(({ path }) => path))]
  }
  const sites = sitePathsOf(application)
  if (sites.length > 0 && application.services.every(({ build }) => typeof build !== 'string'))
    yield ['site', treeOf(sites)]
}

function describeFiles(
  application: ApplicationSpec,
  { folder, entries, digest }: LocalTree,
  secrets: SourceFiles['secrets'],
) {
  const files = entries.filter(isFile)
  const read = (path: string) => readFileSync(join(folder, path), 'utf8')
  const projects = processFoldersOf(application, projectIn(folder))
  const hooks = pathsInCode(application).filter(({ setting }) =>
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
      isExecutable: (lstatSync(join(folder, path)).mode & 0o100) !== 0,
      readsAction: read(path).includes('MUSTER_ACTION'),
    })),
    declarations: declarationsOf(projects),
  }
}

/**
 * Copies a file, symlink or directory from `from` to `to`, if it exists. A file or symlink that is in
 * the way is replaced.
 */
function copy(from: string, to: string, path: string): void {
  const names = relative('.', path).split('/')
  const stats = statsOf(from, path)
  if (stats === undefined || names.at(-1) === '.git') return
  let target = to
  for (const name of stats.isDirectory() ? names : names.slice(0, -1)) {
    target = join(target, name)
    if (lstatSync(target, { throwIfNoEntry: false })?.isDirectory()) continue
    remove(to, relative(to, target))
    mkdirSync(target)
  }
  const source = join(from, ...names)
  if (stats.isDirectory()) {
    for (const name of readdirSync(source)) copy(from, to, join(path, name))
    return
  }
  remove(to, path)
  if (stats.isSymbolicLink()) symlinkSync(readlinkSync(source), join(to, ...names))
  else if (stats.isFile()) copyFileSync(source, join(to, ...names))
}

function remove(folder: string, path: string): void {
  const [stats, target] = [statsOf(folder, path), join(folder, relative('.', path))]
  if (stats?.isDirectory()) rmSync(target, { recursive: true })
  else if (stats !== undefined) unlinkSync(target) // in some versions of Node, `rmSync` follows symlinks
}

/**
 * Returns the `lstat` result for a path inside a directory. Returns undefined if the path doesn't
 * exist, leads outside the directory, or passes through a symlink.
 */
function statsOf(folder: string, path: string): Stats | undefined {
  const names = relative('.', path).split('/')
  const isMissing = (_: string, index: number) =>
    !lstatSync(join(folder, ...names.slice(0, index)), { throwIfNoEntry: false })?.isDirectory()
  if (names[0] === '..' || names.some(isMissing)) return undefined
  return lstatSync(join(folder, ...names), { throwIfNoEntry: false })
}

/**
 * Returns the first symlink along a relative path, which may be the path itself, or undefined if there
 * is none.
 */
function linkOn(folder: string, path: string): string | undefined {
  const ways = path.split('/').map((_, index, names) => join(...names.slice(0, index + 1)))
  return ways.find(way => statsOf(folder, way)?.isSymbolicLink())
}

function refuseLink(setting: string, link: string | undefined): void {
  if (link !== undefined) throw new DeployRefusedError({ code: 'path-is-link', setting, path: link })
}
