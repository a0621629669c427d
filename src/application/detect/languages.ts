/** Defines how each language installs an application's libraries into the application's directory. */
import { posix } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { shell } from '../../base/tools/index.ts'
import type { RuntimeName } from '../file/runtimes.ts'
import type { Manifest, Project } from './project.ts'

export interface Language {
  readonly runtime?: RuntimeName
  /** Returns true if the directory contains a project in this language. */
  readonly isUsed: (project: Project) => boolean
  /** Returns the names of the libraries that the application depends on, in lowercase. */
  readonly libraries: (project: Project) => string[]
  /**
   * Returns the command that installs the application's libraries, or undefined if none is needed.
   * @param more Additional libraries that are needed to run the application, such as a web server.
   */
  readonly install: (project: Project, more: readonly string[]) => string | undefined
  /** Returns the apt packages that the project needs. */
  readonly packages: (project: Project) => readonly string[]
  /**
   * Maps each library that has native code to the additional apt packages that it needs on the host.
   */
  readonly native: Readonly<Record<string, readonly string[]>>
  /** Rewrites a Procfile command so that it finds the programs that Heroku would have on the PATH. */
  readonly inProcfile?: (command: string) => string
  readonly env?: Readonly<Record<string, string>>
}

export const GUNICORN = 'gunicorn --bind 0.0.0.0:$PORT --workers 2 --threads 16'

const PHP_EXTENSIONS = ['bcmath', 'gmp', 'imagick', 'redis', 'soap']
const GYP = ['build-essential', 'python3']
const PYTHON_C = ['build-essential', 'python3-dev']
const REQUIREMENTS = ['requirements/production.txt', 'requirements/prod.txt', 'requirements.txt']

export const node: Language = {
  // Muster supervises the process itself, and two copies of pm2 would share their list of processes.
  inProcfile: command =>
    command.replace(
      /^(?:npx )?pm2(?:-runtime)?(?: start)? (?!\S*(?:ecosystem|config))(\S+\.[cm]?js)(?: --no-daemon| -i \S+| --name \S+)*$/,
      'node $1',
    ),
  runtime: 'node',
  isUsed: project => project.has('package.json'),
  libraries: ({ manifest }) => Object.keys({ ...manifest.dependencies, ...manifest.devDependencies }),
  install(project) {
    const { name, range, locked } = project.packageManager()
    const frozen = locked?.path === project.path ? ' --frozen-lockfile' : ''
    // Install the development dependencies explicitly, because the build needs them but runs with
    // NODE_ENV=production.
    return {
      npm: shell`npm ${isNpmLockCurrent(project) ? 'ci' : 'install'} --include=dev`,
      pnpm: `NODE_ENV= pnpm install${frozen}`,
      yarn: isModernYarn(range) ? 'yarn install --immutable' : `NODE_ENV= yarn install${frozen}`,
      bun: `bun install${frozen}`,
    }[name]
  },
  packages: () => [],
  // These libraries need build tools, because they must be compiled if the Node version is newer than
  // their prebuilt binaries. Prisma needs OpenSSL.
  native: { 'better-sqlite3': GYP, sqlite3: GYP, bcrypt: GYP, argon2: GYP, prisma: ['openssl'] },
  env: { NODE_ENV: 'production' },
}

/**
 * Returns the command that runs a script from `package.json`. Modern Yarn projects must use `yarn`,
 * because only Yarn's loader can find their libraries.
 */
export function scriptCommand(project: Project, script: string): string {
  const { name, range } = project.packageManager()
  if (name === 'yarn' && isModernYarn(range)) return `yarn ${script}`
  if (name === 'bun') return shell`bun run ${script}`
  return script === 'start' ? 'npm start' : shell`npm run ${script}`
}

/**
 * Returns the root of the workspace that a package belongs to, or undefined if the repository isn't a
 * workspace.
 */
export function findWorkspaceRoot({ root }: Project): Project | undefined {
  return /^packages:/m.test(root.readText('pnpm-workspace.yaml')) || 'workspaces' in root.manifest
    ? root
    : undefined
}

/**
 * Returns the workspace packages whose `build` scripts must run to build `project`, in dependency
 * order. If the root has a `build` script, returns only the root, because that script builds all
 * packages.
 */
export function listWorkspaceBuilds(project: Project): Project[] {
  const { root } = project
  const builds = ({ manifest }: Project) => manifest.scripts?.['build'] !== undefined
  if (builds(root)) return [root]
  const unvisited = new Map(
    root
      .findPaths(/\/package\.json$/)
      .map(path => root.forDirectory(posix.dirname(path)))
      .map(each => [each.manifest.name, each]),
  )
  const withDependencies = (own: Project): Project[] => {
    unvisited.delete(own.manifest.name)
    return [
      ...node
        .libraries(own)
        .flatMap(name => (unvisited.has(name) ? withDependencies(unvisited.get(name) as Project) : [])),
      own,
    ]
  }
  return withDependencies(project).filter(builds)
}

function isModernYarn(range: string): boolean {
  return !/^\D*1\b/.test(range)
}

/**
 * Returns true if `package-lock.json` matches `package.json`. `npm ci` rejects a stale lock file, such
 * as one left over from a switch to another package manager.
 */
function isNpmLockCurrent(project: Project): boolean {
  const locked = project.readJson<{ packages: Record<string, Manifest> }>('package-lock.json')
    .packages?.['']
  const wanted = ({ dependencies, devDependencies }: Manifest) => ({
    ...dependencies,
    ...devDependencies,
  })
  return locked !== undefined && isDeepStrictEqual(wanted(locked), wanted(project.manifest))
}

export const python: Language = {
  runtime: 'python',
  isUsed: project =>
    project.findFirstExisting(...REQUIREMENTS, 'pyproject.toml', 'Pipfile', 'setup.py') !== undefined ||
    project.list().some(name => /^(main|app|manage|server|bot)\.py$/.test(name)),
  libraries: project =>
    [
      ...project
        .readText(
          ...REQUIREMENTS,
          'requirements/base.txt',
          'requirements/common.txt',
          'pyproject.toml',
          'Pipfile',
          'setup.py',
        )
        .matchAll(/(?:^|["'])([A-Za-z][\w.-]*)/gm),
    ].map(([, name = '']) => name.toLowerCase().replaceAll('_', '-')),
  install(project, more) {
    const requirements = project.findFirstExisting(...REQUIREMENTS)
    const [, tool, command] =
      [
        [
          'uv.lock',
          'uv',
          'uv sync --frozen --no-dev --all-packages --inexact --python .venv/bin/python',
        ],
        ['poetry.lock', 'poetry', 'poetry install --only main --no-root'],
        ['pdm.lock', 'pdm', 'pdm export --prod -o .requirements && pip install -r .requirements'],
        [
          'Pipfile.lock',
          'pipenv',
          'pipenv requirements >.requirements && pip install -r .requirements',
        ],
        ['Pipfile', 'pipenv', 'pipenv install'],
        ['setup.py', '.'],
        ['pyproject.toml', 'uv', 'uv pip install --python .venv/bin/python -r pyproject.toml'],
      ].find(
        ([file = '']) => (requirements === undefined || file === 'uv.lock') && project.has(file),
      ) ?? []
    // Install the requirements file separately, because pip can't combine a file that has hashes with
    // other package names. The file is installed last, so that its versions take precedence.
    const lists = [[tool ?? [], more].flat().join(' '), !tool && requirements && `-r ${requirements}`]
    return ['python3 -m venv .venv', ...lists.map(list => list && `pip install ${list}`), command]
      .filter(Boolean)
      .join(' && ')
  },
  packages: project =>
    /\bgit(\+| =)/.test(project.readText(...REQUIREMENTS, 'pyproject.toml')) ? ['git'] : [],
  native: {
    psycopg2: [...PYTHON_C, 'libpq-dev'],
    psycopg: ['libpq5'],
    mysqlclient: [...PYTHON_C, 'default-libmysqlclient-dev', 'pkg-config'],
    uwsgi: PYTHON_C,
    'flask-mysqldb': [...PYTHON_C, 'default-libmysqlclient-dev', 'pkg-config'],
    'python-magic': ['libmagic1'],
  },
}

/**
 * Returns the command for a Celery worker, if the project defines a Celery app. Because only one
 * replica of the worker runs, it can also schedule the periodic tasks with `--beat`. The schedule's
 * file is kept in memory, because a database anywhere else would count as data that has no backup.
 */
export function findCeleryWorker(project: Project): Record<string, string> {
  const [app] = project.searchSourceFiles(/^\w+\s*=\s*Celery\(/m)
  return app
    ? {
        worker: shell`celery --app ${toPythonModule(app.file)} worker --beat --schedule /dev/shm/celerybeat`,
      }
    : {}
}

export function toPythonModule(file: string): string {
  return file.replace(/(\/__init__)?\.py$/, '').replaceAll('/', '.')
}

export const ruby: Language = {
  runtime: 'ruby',
  isUsed: project => project.has('Gemfile'),
  libraries: project =>
    [...project.readText('Gemfile').matchAll(/^\s*gem\s+["']([\w-]+)/gm)].map(([, name = '']) => name),
  install: () => 'bundle install',
  packages: () => ['build-essential', 'libyaml-dev', 'libssl-dev', 'git'],
  native: {
    pg: ['libpq-dev'],
    mysql2: ['default-libmysqlclient-dev'],
    sqlite3: ['libsqlite3-dev', 'pkg-config'],
    image_processing: ['libvips42'],
  },
  inProcfile: command => command.replace(/(^|&& )(?!bundle |cd )(?=[\w./-]+( |$))/g, '$1bundle exec '),
  env: { BUNDLE_PATH: 'vendor/bundle', BUNDLE_WITHOUT: 'development:test' },
}

export const php: Language = {
  isUsed: project =>
    project.has('composer.json') || project.findPaths(/^[^/]+\.php$|^[^/]+\/index\.php$/).length > 0,
  libraries: project =>
    Object.keys(project.readJson<{ require: object }>('composer.json').require ?? {}),
  install: project =>
    project.has('composer.json')
      ? 'composer install --no-dev --no-interaction --optimize-autoloader'
      : undefined,
  packages: project => [
    ...(project.has('composer.json') ? ['composer', 'unzip'] : []),
    // Shared hosting providers install these extensions, so applications often rely on them without
    // declaring them.
    ...['curl', 'gd', 'intl', 'mbstring', 'sqlite3', 'xml', 'zip'].map(name => `php-${name}`),
  ],
  native: Object.fromEntries(PHP_EXTENSIONS.map(name => [`ext-${name}`, [`php-${name}`]])),
}

export const go: Language = {
  runtime: 'go',
  isUsed: project => project.findFirstExisting('go.mod', 'go.work') !== undefined,
  libraries: project =>
    [...project.readText('go.mod').matchAll(/([\w-]+)(?:\/v\d+)? v\d[^/\n]*$/gm)].map(
      ([, name = '']) => name,
    ),
  install: () => undefined,
  inProcfile: command => `env PATH="$PWD/bin:$PATH" ${command}`,
  // Without a C compiler, go-sqlite3 still builds, but fails when it is first used.
  packages: project => (project.readText('go.mod').includes('go-sqlite3') ? ['build-essential'] : []),
  native: {},
}

export const java: Language = {
  runtime: 'java',
  isUsed: project => project.has('pom.xml'),
  libraries: project =>
    [
      ...project
        .readText('pom.xml')
        .replace(/<!--[^]*?-->/g, '')
        .matchAll(/<artifactId>([\w.-]+)<\/artifactId>(?!\s*<scope>test)/g),
    ].map(([, name = '']) => name),
  install: () => 'mvn --batch-mode --no-transfer-progress -Dmaven.test.skip package',
  packages: () => ['maven'],
  native: {},
}

/** A directory of static files that need no build. */
export const html: Language = {
  isUsed: project => project.findFirstExisting('index.html', 'public/index.html') !== undefined,
  libraries: () => [],
  install: () => undefined,
  packages: () => [],
  native: {},
}
