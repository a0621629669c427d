/**
 * Inspects the files in one directory of an application's code. It never runs any code or follows
 * symlinks.
 */
import { posix } from 'node:path'
import { DockerfileParser } from 'dockerfile-ast'
import {
  assertSize,
  decodeForSearch,
  decodeText,
  describeReadFailure,
  TEXT_BYTES_MAX,
  messageOf,
  UsageError,
} from '../../base/tools/index.ts'

/** A version requirement that a file in the repository declares. */
export interface VersionRequirement {
  /** The file's path in the repository. */
  readonly from: string
  /** The range of versions, exactly as that file writes it. */
  readonly range: string
}

/** The part of `package.json` that Muster reads. */
export interface Manifest {
  readonly name?: string
  readonly main?: string
  readonly packageManager?: string
  readonly volta?: { readonly node?: string }
  readonly engines?: Readonly<Record<string, string>>
  readonly scripts?: Readonly<Record<string, string>>
  readonly dependencies?: Readonly<Record<string, string>>
  readonly devDependencies?: Readonly<Record<string, string>>
}

/**
 * Size limits for reading files. A source file that is larger than `source` is assumed to be data or
 * generated code. `any` is the limit for all files, and is much higher because lock files can be very
 * large.
 */
const BYTES_MAX = { source: 256 * 1024, any: 32 * 2 ** 20 }
const PATHS_MAX = 20_000
const SOURCE = /(?<![._](test|spec|min|config))\.([cm]?[jt]s|py|go)$|^bin\/www$/
const IGNORED_PATHS =
  /(^|\/)(\.(?!(git)?keep$)[^/]*|node_modules|vendor|venv|env|dist|build|target|tests?|__tests__|spec|e2e)$|^(docs?|examples?)$/
/** Maps each lock file to its package manager, in order of precedence. */
const LOCK_FILES = {
  'pnpm-lock.yaml': 'pnpm',
  'yarn.lock': 'yarn',
  'package-lock.json': 'npm',
  'bun.lock': 'bun',
  'bun.lockb': 'bun',
} as const

/** Reads the files of a repository. All paths are relative to the repository's root. */
export interface ProjectFiles {
  /** Returns undefined if the path doesn't exist. Doesn't follow symlinks. */
  stat(
    path: string,
  ): { isFile(): boolean; isDirectory(): boolean; isSymbolicLink(): boolean; size: number } | undefined
  read(path: string): Buffer
  list(path: string): string[]
}

export class Project {
  /** The path of this directory within the repository, or `.` for the root. */
  readonly path: string
  readonly #files: ProjectFiles
  #paths: readonly string[] | undefined

  constructor(files: ProjectFiles, path = '.') {
    this.#files = files
    this.path = path
  }

  forDirectory(directory: string): Project {
    return new Project(this.#files, posix.join(this.path, directory))
  }

  get root(): Project {
    return new Project(this.#files)
  }

  has(name: string): boolean {
    return this.#stats(name) !== undefined
  }

  isLink(name: string): boolean {
    return this.#stats(name)?.isSymbolicLink() === true
  }

  /** Returns the first of these files or directories that exists. */
  findFirstExisting(...names: string[]): string | undefined {
    return names.find(name => this.has(name))
  }

  /**
   * Returns the closest directory that contains one of these files, searching from this directory up to
   * the repository's root.
   */
  findNearestDirectoryWith(...names: string[]): Project | undefined {
    if (this.findFirstExisting(...names) !== undefined) return this
    return /^[./]/.test(this.path)
      ? undefined
      : this.forDirectory('..').findNearestDirectoryWith(...names)
  }

  /**
   * Returns the contents of the given files, joined by newlines, for searching them. Missing files are
   * skipped, and invalid bytes are replaced, because a source file may have any encoding.
   */
  readText(...names: string[]): string {
    const read = (name: string) => {
      const text = this.#search(name)
      // Nothing would be found in a file such as UTF-16 without a byte order mark, so refuse it.
      return text?.includes('\0') ? this.readExactly(name) : (text ?? [])
    }
    return names.flatMap(read).join('\n')
  }

  /**
   * Reads a file from which values are copied, such as an env file. A missing file is empty.
   * @throws UsageError if the file is too large or isn't text, or if `parse` throws
   */
  readExactly(name: string): string
  readExactly<T>(name: string, parse: (text: string, path: string) => T): T
  readExactly(name: string, parse = (text: string, _path: string): unknown => text): unknown {
    const stats = this.#stats(name)
    const path = posix.join(this.path, name)
    try {
      if (!stats?.isFile()) return parse('', path)
      assertSize(stats.size, TEXT_BYTES_MAX, path)
      return parse(decodeText(this.#files.read(path), path), path)
    } catch (failure) {
      throw new UsageError(describeReadFailure(path, failure))
    }
  }

  /**
   * Parses a JSON file, or returns an empty object if the file is missing.
   * @throws UsageError if the file isn't valid JSON.
   */
  readJson<T extends object>(name: string): Partial<T> {
    try {
      return JSON.parse(this.readText(name) || '{}') ?? {}
    } catch (failure) {
      throw new UsageError(`${posix.join(this.path, name)} is not valid JSON: ${messageOf(failure)}`)
    }
  }

  /** Returns the sorted names of a directory's entries. */
  list(directory = '.'): string[] {
    return this.#stats(directory)?.isDirectory()
      ? this.#files.list(posix.join(this.path, directory)).sort()
      : []
  }

  /**
   * Returns the paths of the files and directories that match `pattern`, with the shallowest first.
   * Dependencies, build output, tests and hidden files are skipped.
   */
  findPaths(pattern: RegExp): string[] {
    this.#paths ??= this.#walk()
    return this.#paths.filter(path => pattern.test(path))
  }

  /**
   * Returns the first match of `pattern` in each source file. Use this only to find an entry point.
   * Everything else should come from declarations or from asking the user.
   */
  searchSourceFiles(pattern: RegExp): { readonly file: string; readonly match: RegExpExecArray }[] {
    return this.findPaths(SOURCE).flatMap(file => {
      const match =
        Number(this.#stats(file)?.size) < BYTES_MAX.source && pattern.exec(this.#search(file) ?? '')
      return match ? { file, match } : []
    })
  }

  get manifest(): Manifest {
    return this.readJson<Manifest>('package.json')
  }

  /**
   * Returns the Node version that the project requires, which applies if `muster.yaml` doesn't set
   * `runtimes.node`. `.nvmrc` and `.node-version` take precedence over `engines` in `package.json`.
   */
  nodeVersion(): VersionRequirement | undefined {
    const files = ['.nvmrc', '.node-version']
    const own = this.findNearestDirectoryWith(...files)
    const name = own?.findFirstExisting(...files) ?? ''
    const pinned = /^\s*([^#\s]+)/m.exec(own?.readText(name) ?? '')?.[1]
    if (own && pinned) return { from: posix.join(own.path, name), range: pinned }
    const range = this.manifest.engines?.['node']
    if (typeof range === 'string') return { from: posix.join(this.path, 'package.json'), range }
    return /^[./]/.test(this.path) ? undefined : this.forDirectory('..').nodeVersion()
  }

  /**
   * Returns the project's package manager, and the directory that contains its lock file (`locked`).
   * `range` is empty if any version will do.
   */
  packageManager(): VersionRequirement & {
    readonly name: 'npm' | 'pnpm' | 'yarn' | 'bun'
    readonly locked: Project | undefined
  } {
    const directory = this.findNearestDirectoryWith(...Object.keys(LOCK_FILES)) ?? this
    const [, named, exact = ''] =
      /^(npm|pnpm|yarn|bun)@(\d+\.\d+\.\d+)/.exec(String(directory.manifest.packageManager)) ?? []
    const [file = '', byLock = 'npm'] =
      Object.entries(LOCK_FILES).find(
        ([lock, name]) => directory.has(lock) && (named ?? name) === name,
      ) ?? []
    const name = (named ?? byLock) as typeof byLock
    const locked = file === '' ? undefined : directory
    const range = exact || (name !== 'npm' && directory.manifest.engines?.[name])
    if (range) return { name, locked, range, from: posix.join(directory.path, 'package.json') }
    return {
      name,
      locked,
      from: posix.join(directory.path, file),
      range: inferVersionFromLockFile(name, directory.#search(file) ?? ''),
    }
  }

  #search(name: string): string | undefined {
    const stats = this.#stats(name)
    if (!stats?.isFile() || stats.size > BYTES_MAX.any) return undefined
    return decodeForSearch(this.#files.read(posix.join(this.path, name)))
  }

  #stats(name: string) {
    return this.#files.stat(posix.join(this.path, name))
  }

  #walk(): string[] {
    const paths = ['.']
    for (const directory of paths)
      for (const path of this.list(directory).map(name => posix.join(directory, name)))
        if (!IGNORED_PATHS.test(path) && paths.length < PATHS_MAX) paths.push(path)
    return paths.slice(1)
  }
}

/**
 * Returns the Dockerfile's instructions that have one of the given keywords, each as a single line.
 * @param names The keywords, separated by `|`, such as `CMD|ENTRYPOINT`.
 */
export function extractInstructions(dockerfile: string, names: string): string[] {
  return DockerfileParser.parse(dockerfile)
    .getInstructions()
    .filter(instruction => names.split('|').includes(instruction.getKeyword()))
    .map(instruction => `${instruction.getKeyword()} ${instruction.getArgumentsContent() ?? ''}`)
    .map(line => line.replaceAll('\n', ' '))
}

/**
 * Returns the version range of a package manager that can read the given lock file without rewriting
 * it, or an empty string if any version can.
 */
function inferVersionFromLockFile(name: string, lock: string): string {
  if (name === 'yarn') {
    const format = /^__metadata:\n +version: (\d+)/m.exec(lock)?.[1]
    return format === undefined ? '1.22' : Number(format) >= 8 ? '4' : '3'
  }
  const format = /^lockfileVersion: '?(\d+)/m.exec(lock)?.[1] ?? ''
  return name === 'pnpm' ? ({ 5: '7', 6: '8' }[format] ?? '10') : ''
}
