/** Collects the files that a deploy sends: the code from git, and the images. */
import { cpSync, existsSync, lstatSync, mkdirSync, rmSync } from 'node:fs'
import { join, relative } from 'node:path'
import { joinNames } from '../../base/tools/index.ts'
import type { dockerBuildOf, ApplicationSpec } from '../../config/application.ts'
import { UsageError } from '../output/usage-error.ts'
import { run, type RunOptions } from './programs.ts'
import { LocalTree } from './tree.ts'

export interface Source {
  /** A temporary folder with the code. */
  readonly folder: string
  readonly code: LocalTree
  /** Such as `3f9c2a7`, or `3f9c2a7-dirty` with uncommitted changes. */
  readonly commit: string
  /** Sentences about what is not sent. */
  readonly notes: readonly string[]
}

/**
 * Copies the last commit of the current folder, and `include`. The application's own files are left out, so a
 * new host or a new number of replicas needs no build.
 * @param isDirty true takes the files as they are now, except those that git ignores
 * @throws UsageError, ProgramError
 */
export async function collectSource(
  application: ApplicationSpec,
  {
    folder,
    applicationFiles,
    isDirty,
  }: { folder: string; applicationFiles: readonly string[]; isDirty: boolean },
): Promise<Source> {
  const git = (...args: string[]) => run(['git', ...args])
  const list = async (...args: string[]) => (await git(...args)).split('\0').filter(Boolean)
  const failure = 'muster deploy sends the last commit, but git finds none here:'
  const commit = (await run(['git', 'rev-parse', '--short', 'HEAD'], { failure })).trim()
  const own = applicationFiles.map(path => relative('.', path))
  const changed = [
    ...(await list('diff', '-z', '--name-only', '--relative', 'HEAD')),
    ...(await list('ls-files', '-z', '--others', '--exclude-standard')),
  ].filter(path => !own.includes(path))
  const copy = (path: string) =>
    cpSync(path, join(folder, path), {
      recursive: true,
      verbatimSymlinks: true,
      filter: name => !/(^|\/)\.git$/.test(name),
    })
  mkdirSync(folder)
  await git('-c', 'tar.umask=022', 'archive', '-o', `${folder}.tar`, 'HEAD')
  await run(['tar', '-xf', `${folder}.tar`, '-C', folder])
  // `git archive` leaves submodules empty.
  for (const entry of (await list('ls-files', '-z', '--stage')).filter(line =>
    line.startsWith('160000'),
  )) {
    const path = entry.slice(entry.indexOf('\t') + 1)
    if (!existsSync(join(path, '.git')))
      throw new UsageError(
        `the submodule ${path} is empty. Run: git submodule update --init --recursive`,
      )
    for (const file of await list('-C', path, 'ls-files', '-z', '--recurse-submodules'))
      copy(join(path, file))
  }
  for (const path of isDirty ? changed : []) {
    rmSync(join(folder, path), { recursive: true, force: true })
    if (lstatSync(path, { throwIfNoEntry: false }) !== undefined) copy(path)
  }
  for (const path of application.include) {
    if (!existsSync(path))
      throw new UsageError(`include: there is no ${path}. Make it before the deploy`)
    copy(path)
  }
  for (const path of own.filter(name => !name.startsWith('..')))
    rmSync(join(folder, path), { force: true })
  const names = changed.length > 5 ? [...changed.slice(0, 4), `${changed.length - 4} more`] : changed
  const isLeftOut = changed.length > 0 && !isDirty
  return {
    folder,
    code: new LocalTree(folder),
    commit: isDirty && changed.length > 0 ? `${commit}-dirty` : commit,
    notes: isLeftOut
      ? [`not committed, so not sent: ${joinNames(names)}. To send them, too: --dirty`]
      : [],
  }
}

/**
 * Builds an image, and unpacks it into a folder. Its layers keep their file names there, so only new
 * ones travel. The local engine keeps only the last image of each platform under a name, for its cache.
 * @param platform such as `linux/arm64`
 * @throws ProgramError
 */
export async function buildImage(
  {
    name,
    builtAs,
    dockerfile,
    context,
    target,
    args,
  }: NonNullable<ReturnType<typeof dockerBuildOf>> & { name: string },
  { source, platform, folder }: { source: Source; platform: string; folder: string },
  options: Pick<RunOptions, 'onLine' | 'signal'>,
): Promise<void> {
  const latest = name.replace(/:\w+$/, `:${platform.replace('/', '-')}`)
  const command = [
    'docker',
    'build',
    '--platform',
    platform,
    '--tag',
    name,
    '--tag',
    latest,
    '--file',
    dockerfile,
    ...(target === undefined ? [] : ['--target', target]),
    ...Object.entries(args).flatMap(([key, value]) => ['--build-arg', `${key}=${value}`]),
    context,
  ]
  await run(command, {
    ...options,
    cwd: source.folder,
    failure: `the image of ${builtAs} does not build for ${platform}:`,
  })
  mkdirSync(folder, { recursive: true })
  await run(['docker', 'save', '--output', `${folder}.tar`, name], options)
  await run(['docker', 'rmi', name], options)
  await run(['tar', '-xf', `${folder}.tar`, '-C', folder], options)
  rmSync(`${folder}.tar`)
}
