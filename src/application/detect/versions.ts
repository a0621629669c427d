/** Reads which versions of a language a repository declares. Each range is turned into npm's notation. */
import { posix } from 'node:path'
import minVersion from 'semver/ranges/min-version.js'
import validRange from 'semver/ranges/valid.js'
import { isContainer } from '../../replicas/applications/index.ts'
import type { ApplicationSpec } from '../file/file.ts'
import { intersection, nearestLine, RUNTIME_NAMES, type RuntimeName } from '../file/runtimes.ts'
import type { Manifest, Project, Requirement } from './project.ts'

export type LanguageName = RuntimeName | 'php'

export interface Declaration extends Requirement {
  readonly language: LanguageName
  /** True if the file only says what the developer has. Another version often works, too. */
  readonly isWish: boolean
}

/** A file, and a function that returns its ranges. */
type Reader = readonly [string, (text: string, folder: Project) => (string | undefined)[]]

/** The names of Node's LTS lines, from Node 12 on. */
const LTS_NAMES = ['erbium', 'fermium', 'gallium', 'hydrogen', 'iron', 'jod', 'krypton', 'lithium']
const JAVA_LTS = [8, 11, 17, 21, 25]
/** Each supported system fits these. */
const UNDECLARED = { bun: '1', python: '>=3.11', ruby: '>=3.1', go: '>=1.19', java: '>=17' }
const FIRST_WORD = /^\s*([^#\s]+)/m
const POM = /<(?:java\.version|(?:maven\.compiler\.)?(?:release|target|source))>\s*(?:1\.)?(\d+)\s*</
const REQUIRES_PYTHON = /^(?:requires-)?python\s*=\s*["']([^"']+)/m

/** A tool refuses to work without these versions. */
const NEEDS: Readonly<Record<LanguageName, readonly Reader[]>> = {
  node: [['package.json', (_, { manifest }) => [manifest.engines?.['node']]]],
  bun: [['package.json', (_, { manifest }) => [manifest.engines?.['bun']]]],
  python: [
    reader('pyproject.toml', REQUIRES_PYTHON, npmRangeOf),
    reader('uv.lock', REQUIRES_PYTHON, npmRangeOf),
    ...['.txt', '/base.txt', '/prod.txt', '/production.txt']
      .map(end => `requirements${end}`)
      .concat('pyproject.toml', 'Pipfile')
      .map(file => reader(file, /(?:^|["'])django(?:\[.*?\])?[ (">=~^]+(6)\b/im, () => '>=3.12')),
  ],
  ruby: [['Gemfile', rubyOfGemfile], reader('Gemfile.lock', /^ {4}railties \((8)\./m, () => '>=3.2')],
  go: ['go.work', 'go.mod'].map(file => reader(file, /^go\s+([\d.]+)/m, least => `>=${least}`)),
  java: [reader('pom.xml', POM, least => `>=${least}`)],
  php: [
    ['composer.json', (_, folder) => phpOf([folder.json('composer.json')], folder)],
    [
      'composer.lock',
      (_, folder) => phpOf(folder.json<{ packages: [] }>('composer.lock').packages ?? [], folder),
    ],
  ],
}

const WISHES: Readonly<Record<LanguageName, readonly Reader[]>> = {
  node: [
    ...versionFiles('node(?:js)?', ['.nvmrc', '.node-version'], text => minorOf(nodeRangeOf(text))),
    ['package.json', (_, { manifest }) => [minorOf(manifest.volta?.node)]],
    ['package-lock.json', (_, folder) => nodeOfLibraries(folder)],
    ['pnpm-lock.yaml', text => text.match(/(?<=engines: \{node: ')>= ?\d+(?=[\d.]*')/g) ?? []],
  ],
  bun: [
    ...versionFiles('bun', ['.bun-version']),
    reader('package.json', /"packageManager":\s*"bun@([\d.]+)/),
  ],
  python: [
    ...versionFiles('python', ['.python-version', 'runtime.txt']),
    reader('Dockerfile', /^FROM\s+python:([\d.]+)/im),
    reader('Pipfile', /^python_(?:full_)?version\s*=\s*["']([\d.]+)/m),
  ],
  ruby: [
    ...versionFiles('ruby', ['.ruby-version']),
    reader('Gemfile.lock', /^RUBY VERSION\s+ruby (\S+)/m),
  ],
  go: versionFiles('go(?:lang)?', []),
  java: [
    ...versionFiles('java', ['.java-version'], javaOf),
    reader('.sdkmanrc', /^java\s*=\s*(\S+)/m, javaOf),
    reader('system.properties', /^java\.runtime\.version\s*=\s*(\S+)/m, javaOf),
    // Plugins of the compiler, such as Lombok, fail on a Java that is newer than they are.
    reader('pom.xml', POM, least => String(JAVA_LTS.find(lts => lts >= Number(least)) ?? least)),
  ],
  php: [],
}

/** Returns the text for `runtimes`. @param laptopNode the major version of this computer's Node */
export function runtimeFor(name: RuntimeName, folders: readonly Project[], laptopNode: string): string {
  const range = intersection(declarationsFor(name, folders).map(each => each.range)) ?? '*'
  if (name === 'node') return nearestLine(name, range, laptopNode)
  return range === '*' ? UNDECLARED[name] : range
}

export function declarationsOf(folders: readonly Project[]): Declaration[] {
  return [...RUNTIME_NAMES, 'php' as const].flatMap(name => declarationsFor(name, folders))
}

/** Returns the folders of the code in which an application's processes run. */
export function processFoldersOf({ services }: ApplicationSpec, code: Project): Project[] {
  const working = services.filter(
    service => !isContainer(service) && (service.static === undefined || service.build !== undefined),
  )
  return [...new Set(working.map(({ settings }) => settings.cwd ?? '.'))].map(cwd => code.in(cwd))
}

/** Replaces nvm's names, such as `lts/*` and `lts/iron`. */
export function nodeRangeOf(text: string): string {
  const index = LTS_NAMES.indexOf(text.toLowerCase().replace('lts/', ''))
  if (index !== -1) return String(12 + 2 * index)
  return /^(lts(\/\*)?|node|stable|latest|current)$/.test(text) ? '*' : text
}

/** One version fits all that are returned. In a conflict, a need beats a wish, and then the nearer file wins. */
function declarationsFor(language: LanguageName, folders: readonly Project[]): Declaration[] {
  const found: Declaration[] = []
  let common = '*'
  for (const readers of [NEEDS, WISHES])
    for (const folder of folders.flatMap(withFoldersAbove))
      for (const [file, read] of readers[language])
        for (const range of new Set(read(folder.text(file), folder))) {
          const narrowed = range && validRange(range) && intersection([common, range])
          if (!narrowed) continue
          common = narrowed
          found.push({
            language,
            range,
            from: posix.join(folder.path, file),
            isWish: readers === WISHES,
          })
        }
  return found
}

function withFoldersAbove(folder: Project): Project[] {
  return /^[./]/.test(folder.path) ? [folder] : [folder, ...withFoldersAbove(folder.in('..'))]
}

function reader(
  file: string,
  pattern: RegExp,
  convert: (text: string) => string | undefined = minorOf,
): Reader {
  return [file, text => pattern.exec(text)?.slice(1).map(convert) ?? []]
}

/** Reads the files of mise and asdf, and the language's own. @param tool a pattern for its name */
function versionFiles(
  tool: string,
  own: readonly string[],
  convert?: (text: string) => string | undefined,
): Reader[] {
  const inToml = new RegExp(
    `^\\[tools\\].*\\n(?:(?!\\[).*\\n)*? *"?${tool}"? *=(?:.*\\bversion *=)?[ []*["']([^"']+)`,
    'm',
  )
  return [
    ...['mise.toml', '.mise.toml'].map(file => reader(file, inToml, convert)),
    reader('.tool-versions', new RegExp(`^${tool}\\s+(\\S+)`, 'm'), convert),
    ...own.map(file => reader(file, FIRST_WORD, convert)),
  ]
}

/** Leaves the patch out, so that a version with security fixes fits. A name such as `latest` gives undefined. */
function minorOf(text = ''): string | undefined {
  return /^(?:v|c?python[-@]|ruby-)?(\d+(?:\.\d+)?)/.exec(text)?.[1]
}

/** Reads texts such as `temurin-21.0.2`, `21.0.2-tem` and `1.8`. */
function javaOf(text: string): string | undefined {
  return /(?:^|-)(?:1\.)?(\d+)/.exec(text)?.[1]
}

/** Converts a range of pip, Poetry or Bundler. Versions that `!=` excludes stay in it. */
function npmRangeOf(text: string): string {
  return text
    .replace(/!=\s*[\d.*]+|,/g, ' ')
    .replace(/~[=>]\s*(?=\d+\.\d+\.\d)/g, '~')
    .replace(/~[=>]\s*/g, '^')
    .replace(/(>|<=|==)\s*(\d+\.\d+)(?![.\d])/g, '$1$2.0') // for npm, 3.9 is each 3.9.x
    .replace(/==+\s*|\.\*/g, '')
    .replace(/\s+/g, ' ')
    .trim()
}

function nodeOfLibraries(folder: Project): (string | undefined)[] {
  const { packages = {} } = folder.json<{ packages: Record<string, Manifest> }>('package-lock.json')
  const { dependencies, devDependencies } = folder.manifest
  // The newest version of a line fits, so its minor version is no reason for a note.
  return Object.keys({ ...dependencies, ...devDependencies }).map(name =>
    packages[`node_modules/${name}`]?.engines?.['node']?.replace(/(\d+)\.[\d.x]+/g, '$1'),
  )
}

/** Bundler insists on the patch, also if the Gemfile takes it from another file. */
function rubyOfGemfile(text: string, folder: Project): (string | undefined)[] {
  const line = /^ruby[ (]([^#\n]*)/m.exec(text)?.[1] ?? ''
  const [file] = /\.ruby-version|\.tool-versions/.exec(line) ?? []
  if (file !== undefined) return [/^(?:ruby[- ]+)?(\d[\d.]*)/m.exec(folder.text(file))?.[1]]
  const [quoted = ''] = /^(\s*["'][^"']+["'],?)+/.exec(line) ?? []
  return [npmRangeOf(quoted.replace(/["']/g, ''))]
}

/** With `config.platform`, Composer checks only the lower bounds against the real PHP. */
function phpOf(packages: readonly { require?: { php?: string } }[], folder: Project): string[] {
  const { config } = folder.json<{ config: { platform?: { php?: string } } }>('composer.json')
  return packages.map(each => {
    const range = npmRangeOf((each.require?.php ?? '').replaceAll('~', '~>').replace(/\|+/g, '||'))
    return config?.platform?.php && validRange(range) ? `>=${minVersion(range)?.version}` : range
  })
}
