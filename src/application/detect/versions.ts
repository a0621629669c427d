/**
 * Reads the language versions that a repository declares, and converts each version range to npm's
 * semver notation.
 */
import { posix } from 'node:path'
import minVersion from 'semver/ranges/min-version.js'
import validRange from 'semver/ranges/valid.js'
import { isContainer } from '../../replicas/applications/index.ts'
import type { ApplicationSpec } from '../file/file.ts'
import {
  intersectRanges,
  chooseNearestVersionSeries,
  RUNTIME_NAMES,
  type RuntimeName,
} from '../file/runtimes.ts'
import type { Manifest, Project, VersionRequirement } from './project.ts'

export type LanguageName = RuntimeName | 'php'

export interface Declaration extends VersionRequirement {
  readonly language: LanguageName
  /**
   * True if the declaration is only a preference, because the file (such as `.nvmrc`) just records the
   * version that the developer uses. Other versions often work too.
   */
  readonly isPreference: boolean
}

/** A file name, and a function that extracts the version ranges from that file. */
type Reader = readonly [string, (text: string, directory: Project) => (string | undefined)[]]

/** The names of Node's LTS lines, from Node 12 on. */
const LTS_NAMES = ['erbium', 'fermium', 'gallium', 'hydrogen', 'iron', 'jod', 'krypton', 'lithium']
const JAVA_LTS = [8, 11, 17, 21, 25]
/**
 * The version ranges to use if a repository declares none. Every supported operating system satisfies
 * these ranges.
 */
const DEFAULT_RANGES = { bun: '1', python: '>=3.11', ruby: '>=3.1', go: '>=1.19', java: '>=17' }
const FIRST_WORD = /^\s*([^#\s]+)/m
const POM = /<(?:java\.version|(?:maven\.compiler\.)?(?:release|target|source))>\s*(?:1\.)?(\d+)\s*</
const REQUIRES_PYTHON = /^(?:requires-)?python\s*=\s*["']([^"']+)/m

/**
 * The readers for strict version requirements, where the language's tools refuse to run with any other
 * version.
 */
const REQUIREMENT_READERS: Readonly<Record<LanguageName, readonly Reader[]>> = {
  node: [['package.json', (_, { manifest }) => [manifest.engines?.['node']]]],
  bun: [['package.json', (_, { manifest }) => [manifest.engines?.['bun']]]],
  python: [
    createPatternReader('pyproject.toml', REQUIRES_PYTHON, toNpmRange),
    createPatternReader('uv.lock', REQUIRES_PYTHON, toNpmRange),
    ...['.txt', '/base.txt', '/prod.txt', '/production.txt']
      .map(end => `requirements${end}`)
      .concat('pyproject.toml', 'Pipfile')
      .map(file =>
        createPatternReader(file, /(?:^|["'])django(?:\[.*?\])?[ (">=~^]+(6)\b/im, () => '>=3.12'),
      ),
  ],
  ruby: [
    ['Gemfile', readGemfileRubyRanges],
    createPatternReader('Gemfile.lock', /^ {4}railties \((8)\./m, () => '>=3.2'),
  ],
  go: ['go.work', 'go.mod'].map(file =>
    createPatternReader(file, /^go\s+([\d.]+)/m, least => `>=${least}`),
  ),
  java: [createPatternReader('pom.xml', POM, least => `>=${least}`)],
  php: [
    [
      'composer.json',
      (_, directory) => readPhpRanges([directory.readJson('composer.json')], directory),
    ],
    [
      'composer.lock',
      (_, directory) =>
        readPhpRanges(directory.readJson<{ packages: [] }>('composer.lock').packages ?? [], directory),
    ],
  ],
}

const PREFERENCE_READERS: Readonly<Record<LanguageName, readonly Reader[]>> = {
  node: [
    ...createVersionFileReaders('node(?:js)?', ['.nvmrc', '.node-version'], text =>
      toMinorVersion(resolveNvmAlias(text)),
    ),
    ['package.json', (_, { manifest }) => [toMinorVersion(manifest.volta?.node)]],
    createImageReader('node'),
    ['package-lock.json', (_, directory) => readDependencyNodeRanges(directory)],
    ['pnpm-lock.yaml', text => text.match(/(?<=engines: \{node: ')>= ?\d+(?=[\d.]*')/g) ?? []],
  ],
  bun: [
    ...createVersionFileReaders('bun', ['.bun-version']),
    createPatternReader('package.json', /"packageManager":\s*"bun@([\d.]+)/),
    createImageReader('bun'),
  ],
  python: [
    ...createVersionFileReaders('python', ['.python-version', 'runtime.txt']),
    createImageReader('python'),
    createPatternReader('Pipfile', /^python_(?:full_)?version\s*=\s*["']([\d.]+)/m),
  ],
  ruby: [
    ...createVersionFileReaders('ruby', ['.ruby-version']),
    createPatternReader('Gemfile.lock', /^RUBY VERSION\s+ruby (\S+)/m),
    createImageReader('ruby'),
  ],
  go: [...createVersionFileReaders('go(?:lang)?', []), createImageReader('golang')],
  java: [
    ...createVersionFileReaders('java', ['.java-version'], parseJavaVersion),
    createPatternReader('.sdkmanrc', /^java\s*=\s*(\S+)/m, parseJavaVersion),
    createPatternReader('system.properties', /^java\.runtime\.version\s*=\s*(\S+)/m, parseJavaVersion),
    createImageReader('eclipse-temurin|openjdk|amazoncorretto', parseJavaVersion),
    // Prefer the oldest LTS version that is new enough, because compiler plugins such as Lombok fail on
    // a Java version that is newer than they are.
    createPatternReader('pom.xml', POM, least =>
      String(JAVA_LTS.find(lts => lts >= Number(least)) ?? least),
    ),
  ],
  php: [],
}

/**
 * Chooses the version range to write into the `runtimes` setting for a language, based on what the
 * repository declares.
 * @param clientNodeVersion The major version of Node on the user's machine. For Node, the allowed version
 *   nearest to it is chosen.
 */
export function chooseRuntimeVersion(
  name: RuntimeName,
  directories: readonly Project[],
  clientNodeVersion: string,
): string {
  const range =
    intersectRanges(listCompatibleVersionDeclarations(name, directories).map(each => each.range)) ?? '*'
  if (name === 'node') return chooseNearestVersionSeries(name, range, clientNodeVersion)
  return range === '*' ? DEFAULT_RANGES[name] : range
}

export function listVersionDeclarations(directories: readonly Project[]): Declaration[] {
  return [...RUNTIME_NAMES, 'php' as const].flatMap(name =>
    listCompatibleVersionDeclarations(name, directories),
  )
}

/** Returns the directories of the repository in which an application's processes run. */
export function listProcessDirectories({ services }: ApplicationSpec, code: Project): Project[] {
  const working = services.filter(
    service => !isContainer(service) && (service.static === undefined || service.build !== undefined),
  )
  return [...new Set(working.map(({ settings }) => settings.cwd ?? '.'))].map(cwd =>
    code.forDirectory(cwd),
  )
}

/**
 * Converts an nvm alias, such as `lts/*` or `lts/iron`, to a version range. Any other string is
 * returned unchanged.
 */
export function resolveNvmAlias(text: string): string {
  const index = LTS_NAMES.indexOf(text.toLowerCase().replace('lts/', ''))
  if (index !== -1) return String(12 + 2 * index)
  return /^(lts(\/\*)?|node|stable|latest|current)$/.test(text) ? '*' : text
}

/**
 * Lists the version declarations for a language, omitting those that conflict, so that one version can
 * satisfy them all. In a conflict, a strict requirement wins over a preference, and after that the file
 * in the nearer directory wins.
 */
function listCompatibleVersionDeclarations(
  language: LanguageName,
  directories: readonly Project[],
): Declaration[] {
  const found: Declaration[] = []
  let common = '*'
  for (const readers of [REQUIREMENT_READERS, PREFERENCE_READERS])
    for (const directory of directories.flatMap(withParentDirectories))
      for (const [file, read] of readers[language])
        for (const range of new Set(read(directory.readText(file), directory))) {
          const narrowed = range && validRange(range) && intersectRanges([common, range])
          if (!narrowed) continue
          common = narrowed
          found.push({
            language,
            range,
            from: posix.join(directory.path, file),
            isPreference: readers === PREFERENCE_READERS,
          })
        }
  return found
}

function withParentDirectories(directory: Project): Project[] {
  return /^[./]/.test(directory.path)
    ? [directory]
    : [directory, ...withParentDirectories(directory.forDirectory('..'))]
}

/** Reads the version in the tag of a Dockerfile's base image. The tag may come from an `ARG`. */
function createImageReader(
  images: string,
  convert: (text: string) => string | undefined = toMinorVersion,
): Reader {
  const from = new RegExp(
    `^FROM\\s+(?:--\\S+\\s+)?(?:\\S+/)?(?:${images}):(?:([\\d.]+)|\\$\\{?(\\w+))`,
    'im',
  )
  const read = (text: string) => {
    const [, written, argument] = from.exec(text) ?? []
    const version = written ?? new RegExp(`^ARG\\s+${argument}=["']?([\\d.]+)`, 'm').exec(text)?.[1]
    return version === undefined ? [] : [convert(version)]
  }
  return ['Dockerfile', read]
}

function createPatternReader(
  file: string,
  pattern: RegExp,
  convert: (text: string) => string | undefined = toMinorVersion,
): Reader {
  return [file, text => pattern.exec(text)?.slice(1).map(convert) ?? []]
}

/**
 * Returns the readers for the version files of mise and asdf, and for the language's own version files.
 * @param tool A regular expression for the language's name in mise and asdf.
 */
function createVersionFileReaders(
  tool: string,
  languageFiles: readonly string[],
  convert?: (text: string) => string | undefined,
): Reader[] {
  const inToml = new RegExp(
    `^\\[tools\\].*\\n(?:(?!\\[).*\\n)*? *"?${tool}"? *=(?:.*\\bversion *=)?[ []*["']([^"']+)`,
    'm',
  )
  return [
    ...['mise.toml', '.mise.toml'].map(file => createPatternReader(file, inToml, convert)),
    createPatternReader('.tool-versions', new RegExp(`^${tool}\\s+(\\S+)`, 'm'), convert),
    ...languageFiles.map(file => createPatternReader(file, FIRST_WORD, convert)),
  ]
}

/**
 * Returns a version without its patch number, so that later security fixes also match. Returns
 * undefined for an alias such as `latest`.
 */
function toMinorVersion(text = ''): string | undefined {
  return /^(?:v|c?python[-@]|ruby-)?(\d+(?:\.\d+)?)/.exec(text)?.[1]
}

/** Extracts the major Java version from a string such as `temurin-21.0.2`, `21.0.2-tem` or `1.8`. */
function parseJavaVersion(text: string): string | undefined {
  return /(?:^|-)(?:1\.)?(\d+)/.exec(text)?.[1]
}

/**
 * Converts a pip, Poetry or Bundler version range to npm's notation. Exclusions with `!=` are ignored.
 */
function toNpmRange(text: string): string {
  return text
    .replace(/!=\s*[\d.*]+|,/g, ' ')
    .replace(/~[=>]\s*(?=\d+\.\d+\.\d)/g, '~')
    .replace(/~[=>]\s*/g, '^')
    .replace(/(>|<=|==)\s*(\d+\.\d+)(?![.\d])/g, '$1$2.0') // npm would read 3.9 as any 3.9.x
    .replace(/==+\s*|\.\*/g, '')
    .replace(/\s+/g, ' ')
    .trim()
}

/**
 * Returns the Node version ranges that the direct dependencies require, according to
 * `package-lock.json`.
 */
function readDependencyNodeRanges(directory: Project): (string | undefined)[] {
  const { packages = {} } = directory.readJson<{ packages: Record<string, Manifest> }>(
    'package-lock.json',
  )
  const { dependencies, devDependencies } = directory.manifest
  // Keep only the major versions, so that `>=20.9` becomes `>=20`. Otherwise, a user who chose Node 20
  // would be told that this contradicts `>=20.9`, although the newest release of Node 20 satisfies it.
  return Object.keys({ ...dependencies, ...devDependencies }).map(name =>
    packages[`node_modules/${name}`]?.engines?.['node']?.replace(/(\d+)\.[\d.x]+/g, '$1'),
  )
}

/**
 * Returns the Ruby version range that a Gemfile requires, either directly or by referring to a file
 * such as `.ruby-version`. The patch number is kept in both cases, because Bundler enforces it.
 */
function readGemfileRubyRanges(text: string, directory: Project): (string | undefined)[] {
  const line = /^ruby[ (]([^#\n]*)/m.exec(text)?.[1] ?? ''
  const [file] = /\.ruby-version|\.tool-versions/.exec(line) ?? []
  if (file !== undefined) return [/^(?:ruby[- ]+)?(\d[\d.]*)/m.exec(directory.readText(file))?.[1]]
  const [quoted = ''] = /^(\s*["'][^"']+["'],?)+/.exec(line) ?? []
  return [toNpmRange(quoted.replace(/["']/g, ''))]
}

/**
 * Returns the PHP version range that each Composer package requires. If `config.platform` sets a PHP
 * version, only the lower bounds are returned, because Composer then checks only those against the
 * installed PHP.
 */
function readPhpRanges(
  packages: readonly { require?: { php?: string } }[],
  directory: Project,
): string[] {
  const { config } = directory.readJson<{ config: { platform?: { php?: string } } }>('composer.json')
  return packages.map(each => {
    const range = toNpmRange((each.require?.php ?? '').replaceAll('~', '~>').replace(/\|+/g, '||'))
    return config?.platform?.php && validRange(range) ? `>=${minVersion(range)?.version}` : range
  })
}
