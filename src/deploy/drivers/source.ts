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

/** A pointer of Git LFS is smaller than this, by its specification. */
const POINTER_BYTES_MAX = 1_024
const POINTER = /^version https:\/\/git-lfs\S+\r?\n(.+\r?\n)*oid sha256:/

interface SourceFiles {
  /** It has no file that a setting names as a secret. */
  readonly code: LocalTree
  /** The secret files that hosts need, such as certificates, and the results of `partsOfCode`. */
  readonly secrets: ReadonlyMap<string, LocalTree>
  readonly source: Source
}

/**
 * Copies the last commit of the current folder, and `include`. The application's own files are left out, so a
 * new host or a new number of replicas needs no build. No path that is read, written or removed passes through a link.
 * @param isDirty true takes the files as they are now, except those that git ignores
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
  // The first deploy adds a line to `.gitignore`, which no host needs.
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
 * Copies the last commit of the current directory into a new one, without what `.gitattributes` marks as `export-ignore`.
 * @param isDirty true also copies the changes that are not committed
 * @param own paths that don't count as changed
 * @returns the commit's short hash, and the paths that have changed since. @throws DeployRefusedError, ProgramError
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
  // `git archive` leaves submodules empty.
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

/** Asks git how the commit that runs relates to the last one here. */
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

export function projectIn(root: string): Project {
  return new Project({
    read: path => readFileSync(join(root, path)),
    list: path => readdirSync(join(root, path)),
    stat(path) {
      // The repository's files choose these paths, and git's own directory can have the user's credentials.
      if (/(^|\/)\.git(\/|$)/i.test(path)) return undefined
      try {
        return statsOf(root, path)
      } catch {
        return undefined
      }
    },
  })
}

/** Takes the secret files out of the code, and copies the balancer's. @returns those that hosts need. An `env_file` is none of them */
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
  // An `env_file` can be anywhere on this computer. But only the application's file may say so, and no link.
  for (const path of application.envFiles.filter(name => !isAbsolute(name) && !name.startsWith('../')))
    refuseLink('env_file', linkOn('.', path))
  for (const path of [
    ...secrets.filter(({ isSecret }) => isSecret).map(({ path }) => path),
    ...application.envFiles,
  ])
    remove(folder, path)
  return new Map([...parts].map(part => [part, new LocalTree(`${folder}-${part}`)]))
}

/** Returns the parts that have only some files of the code: the settings of each database, and the static sites if nothing is built. */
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

/** Copies a file, a link or a folder, if `from` has it. A link or a file that is in its way is replaced. */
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
  else if (stats !== undefined) unlinkSync(target) // in some versions of Node, `rmSync` follows links
}

/** Looks at a path of the repository in `folder`. It does not exist there if its way leads out, or through a link. */
function statsOf(folder: string, path: string): Stats | undefined {
  const names = relative('.', path).split('/')
  const isMissing = (_: string, index: number) =>
    !lstatSync(join(folder, ...names.slice(0, index)), { throwIfNoEntry: false })?.isDirectory()
  if (names[0] === '..' || names.some(isMissing)) return undefined
  return lstatSync(join(folder, ...names), { throwIfNoEntry: false })
}

/** Returns the first link on the way to a relative path, or the path itself if it is one. */
function linkOn(folder: string, path: string): string | undefined {
  const ways = path.split('/').map((_, index, names) => join(...names.slice(0, index + 1)))
  return ways.find(way => statsOf(folder, way)?.isSymbolicLink())
}

function refuseLink(setting: string, link: string | undefined): void {
  if (link !== undefined) throw new DeployRefusedError({ code: 'path-is-link', setting, path: link })
}
