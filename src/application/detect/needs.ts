/** Finds what an application needs besides its framework: databases, files that must last, variables, a port. */
import { posix } from 'node:path'
import { joinNames, parseEnvFile } from '../../base/tools/index.ts'
import type { Project } from './project.ts'
import type { Draft } from './draft.ts'
import type { Plan } from './frameworks.ts'

export interface Needs {
  readonly env: Record<string, string>
  /** The value of `data`, and the reason for it. */
  readonly data: { readonly paths: readonly string[]; readonly reason: string } | undefined
  /** The reason why only one replica may run. */
  readonly single: string | undefined
  /** The port, if the code does not read the variable PORT. */
  readonly port: number | undefined
}

interface Database {
  readonly libraries: RegExp
  readonly image: string
  readonly port: number
  readonly folder: string
  readonly scheme: string
  readonly env: (password: string) => Record<string, string>
  readonly phpPackage: string
}

const DATABASES: Readonly<Record<'postgres' | 'mysql', Database>> = {
  postgres: {
    libraries: /^(pg|postgres|pg-promise|psycopg.*|asyncpg|pq|pgx|@prisma\/adapter-pg)$/,
    image: 'postgres:17',
    port: 5432,
    folder: '/var/lib/postgresql/data',
    scheme: 'postgresql',
    env: password => ({ POSTGRES_USER: 'app', POSTGRES_PASSWORD: password }),
    phpPackage: 'php-pgsql',
  },
  mysql: {
    libraries: /^(mysql2?|mysqlclient|pymysql|mariadb)$/,
    image: 'mariadb:11',
    port: 3306,
    folder: '/var/lib/mysql',
    scheme: 'mysql',
    env: password => ({
      MARIADB_DATABASE: 'app',
      MARIADB_USER: 'app',
      MARIADB_PASSWORD: password,
      MARIADB_RANDOM_ROOT_PASSWORD: '1',
    }),
    phpPackage: 'php-mysql',
  },
}

/** Matches the ways in which JavaScript, Python, Ruby, PHP and Go read a variable. */
const VARIABLE = /(?:\benv\.|(?:env\w*|config)(?:\.\w+)?[[(]\s*["'])([A-Z][A-Z0-9_]+)\b/i
const EXAMPLES = ['.env.example', '.env.sample', '.env.template', '.env.dist']
/** Nobody else needs to know these, so a random value is right. */
export const OWN_SECRET =
  /^((DJANGO|FLASK|APP|JWT|SESSION|COOKIE|AUTH|NEXTAUTH|BETTER_AUTH|(ACCESS_|REFRESH_)?TOKEN)_)?SECRET(_KEY)?$/
const OWN_ORIGIN = /^((NEXTAUTH|BETTER_AUTH|APP|SITE)_URL|ORIGIN|(DJANGO_)?CSRF_TRUSTED_ORIGINS)$/
const WRITES =
  /\b(writeFile(Sync)?|createWriteStream|appendFile(Sync)?|multer|file_put_contents|move_uploaded_file|write_(text|bytes))\(|\bopen\(.*["'][wa]b?["']|\bos\.Create\(|UPLOAD_FOLDER/i
/** Matches a line that is about a path, and its last text that can be a folder. */
const FOLDER_LINE =
  /^(?=.*(?:dir|path|folder|dest|join\(|resolve\(|cb\(null)).*["'](?:\.\/)?(\w[\w/-]*?)\/?["'].*$/im
const DATA_FOLDER = /(^|[/_-])(data|uploads?|storage|media|attachments)$/
/** Matches a path that begins with a folder from another line. */
const JOINS_VARIABLE =
  /(join|resolve)\((?!["'`]|__dirname|import\.meta|process\.cwd|os\.|base_?dir|\w+\.instance_path)/i
const SQLITE_LIBRARIES = /sqlite|^@libsql\/client$/
const SQLITE_FILE = /^.*["'`:]\/{0,3}(?:\.\/)?([\w./-]+\.(?:sqlite3?|db3?))["'`?].*$/m

/** Adds the databases to the draft. @param libraries the names of the application's libraries */
export function needsOf(
  project: Project,
  libraries: readonly string[],
  plan: Plan,
  draft: Draft,
): Needs {
  const examples = Object.keys(parseEnvFile(project.text(...EXAMPLES)))
  const read = project.search(VARIABLE).map(({ match }) => match[1] ?? '')
  const names = [...new Set([...examples, ...read])].filter(name => name === name.toUpperCase())
  const ofPrisma = project.search(/provider\s*=\s*"(postgres|mysql|sqlite)/)[0]?.match[1]
  const kind = plan.database ?? (ofPrisma as Plan['database']) ?? databaseOf(project, libraries, names)
  const sqlite =
    kind === 'sqlite' && plan.data === undefined
      ? sqliteOf(project, names, ofPrisma !== undefined, draft)
      : undefined
  const given = Object.entries(plan.env ?? {}).filter(
    (entry): entry is [string, string] => entry[1] !== undefined,
  )
  const env: Record<string, string> = {
    ...Object.fromEntries(given),
    ...ownVariablesOf(project, names, draft),
    ...(kind !== undefined &&
      kind !== 'sqlite' &&
      addDatabase(DATABASES[kind], project, names, plan, draft)),
    ...addRedis(libraries, names, draft),
    ...sqlite?.env,
  }
  if (libraries.some(name => /^(mongoose|mongodb|pymongo|motor)$/.test(name)))
    draft.problems.add(
      'Muster does not know where your MongoDB is. Add its address to env. To run it here, see "Add a database" in the manual of Muster',
    )
  const unknown = examples.filter(name => !(name in env) && !/^(PORT|HOST|NODE_ENV)$/.test(name))
  if (unknown.length > 0)
    draft.notes.add(
      `${project.first(...EXAMPLES)} also names ${joinNames(unknown.slice(0, 12))}${unknown.length > 12 ? ', and more' : ''}. Add those that it needs to env.`,
    )
  const written = plan.data === undefined ? writtenFoldersOf(project) : undefined
  const paths = [...new Set([...(plan.data ?? []), ...(sqlite?.paths ?? []), ...(written ?? [])])]
  const what = kind === 'sqlite' ? 'SQLite is a file on one host' : 'The application writes files'
  const hasData = paths.length > 0 || kind === 'sqlite'
  if (written?.length === 0 && !hasData)
    draft.notes.add(
      'The code writes files, but Muster has not found where. If no volume keeps them, the next deploy names them.',
    )
  return {
    env,
    data: hasData
      ? {
          paths,
          reason: `${what}. So one replica runs, and stays there. Only these paths and DATA_DIR outlast a deploy.`,
        }
      : undefined,
    single: singleReasonOf(project, libraries),
    port:
      names.includes('PORT') || project.search(/\bPORT\b.*=\s*(process\.)?env\b/).length > 0
        ? undefined
        : fixedPortOf(project),
  }
}

function databaseOf(
  project: Project,
  libraries: readonly string[],
  names: readonly string[],
): Plan['database'] {
  const server = (['postgres', 'mysql'] as const).find(kind =>
    libraries.some(name => DATABASES[kind].libraries.test(name)),
  )
  const hasSqlite =
    libraries.some(name => SQLITE_LIBRARIES.test(name)) ||
    project.search(/node:sqlite|import sqlite3|["']sqlite:|new SQLite3/).length > 0
  // An application that lets a variable choose has SQLite as its default. Muster does not know the other values.
  const mayChoose = names.some(name =>
    /^(DB|DATABASE)_(CLIENT|TYPE|DIALECT|CONNECTION|DRIVER|ENGINE)$/.test(name),
  )
  return hasSqlite && (mayChoose || server === undefined) ? 'sqlite' : server
}

function ownVariablesOf(
  project: Project,
  names: readonly string[],
  draft: Draft,
): Record<string, string> {
  const valueOf = (name: string) => {
    // A secret that is empty by default may switch a login on.
    const isOptional = () =>
      project.search(new RegExp(`\\b${name}\\b["'\\])]*\\s*(,|\\|\\||\\?\\?)\\s*(''|"")`)).length > 0
    if (OWN_SECRET.test(name)) return isOptional() ? undefined : draft.secret(name)
    if (OWN_ORIGIN.test(name)) return draft.site.origin
    if (/^(DJANGO_)?ALLOWED_HOSTS$/.test(name)) return draft.site.hostname
    if (name === 'HOST') return '0.0.0.0'
    const line = project.search(new RegExp(`^DEBUG\\s*=.*["']${name}["'].*`, 'm'))[0]?.match[0]
    // Python takes each text but the empty one for true.
    return (
      line &&
      (/\bint\b/.test(line)
        ? '0'
        : /[=!]=| in |cast|env(\.bool)?\(/.test(line.replace('getenv', ''))
          ? 'False'
          : '')
    )
  }
  const pairs = names.map(name => [name, valueOf(name)])
  return Object.fromEntries(pairs.filter(([, value]) => value !== undefined))
}

/** @returns the variables that lead the application to the database */
function addDatabase(
  database: Database,
  project: Project,
  names: readonly string[],
  plan: Plan,
  draft: Draft,
) {
  const password = draft.secret('DB_PASSWORD')
  const [host, port] = ['${DB_SERVICE_HOST}', '${DB_SERVICE_PORT}']
  const isRails = plan.env?.['RAILS_ENV'] !== undefined
  const scheme = isRails && database.scheme === 'mysql' ? 'mysql2' : database.scheme
  const parts: Readonly<Record<string, string>> = {
    HOST: host,
    PORT: port,
    USER: 'app',
    USERNAME: 'app',
    PASS: password,
    PASSWORD: password,
    NAME: 'app',
    DB: 'app',
    DATABASE: 'app',
  }
  const single = names.flatMap(name => {
    const value = parts[/^(?:DB|DATABASE|POSTGRES|PG|MYSQL|SQL)_?([A-Z]+)$/.exec(name)?.[1] ?? '']
    return value === undefined ? [] : [[name, value] as const]
  })
  const readsUrl = isRails || project.search(/dj_database_url|django_heroku|env\.db\(/).length > 0
  const urls = [
    ...(readsUrl ? ['DATABASE_URL'] : []),
    ...names.filter(name => /^(SQLALCHEMY_)?(DATABASE|POSTGRES|DB)_UR[LI]$/.test(name)),
  ]
  const hasParts = single.some(([, value]) => value === host)
  const env = Object.fromEntries(
    hasParts ? single : urls.map(name => [name, `${scheme}://app:${password}@${host}:${port}/app`]),
  )
  if (Object.keys(env).length === 0) {
    env['DATABASE_URL'] = `${scheme}://app:${password}@${host}:${port}/app`
    draft.problems.add(
      'Let the application take the address of its database from the variable DATABASE_URL',
    )
  }
  if ('php' in plan.web) draft.packages.add(database.phpPackage)
  draft.services['db'] = {
    image: database.image,
    port: database.port,
    volumes: [`db:${database.folder}`],
    env: database.env(password),
  }
  draft.comment(
    'db',
    'image',
    'A new, empty database. For one that you have, remove this service. The manual of Muster has a guide to backups',
  )
  return env
}

function addRedis(
  libraries: readonly string[],
  names: readonly string[],
  draft: Draft,
): Record<string, string> {
  if (!libraries.some(name => /^((io|go-|django-)?redis|bullmq|bull|sidekiq|rq)$/.test(name))) return {}
  const urls = [
    ...(libraries.includes('sidekiq') ? ['REDIS_URL'] : []),
    ...names.filter(name => /^(REDIS|(CELERY_)?BROKER)_URL$/.test(name)),
  ]
  if (urls.length === 0) {
    draft.notes.add('Muster has found a library for Redis, but no REDIS_URL. So it runs no Redis.')
    return {}
  }
  const password = draft.secret('REDIS_PASSWORD')
  const command = [
    'sh',
    '-c',
    'exec docker-entrypoint.sh redis-server --appendonly yes --requirepass "$PASSWORD"',
  ]
  draft.services['redis'] = {
    image: 'redis:7',
    command,
    port: 6379,
    volumes: ['redis:/data'],
    env: { PASSWORD: password },
  }
  return Object.fromEntries(
    urls.map(name => [name, `redis://:${password}@\${REDIS_SERVICE_HOST}:\${REDIS_SERVICE_PORT}`]),
  )
}

/** Finds SQLite's files. A variable is better than a path, because the code may join the path with others. */
function sqliteOf(project: Project, names: readonly string[], hasPrisma: boolean, draft: Draft) {
  const env: Record<string, string> = {}
  const paths: string[] = []
  let isUnknown = false
  for (const { file, match } of project.search(SQLITE_FILE)) {
    const [line, name = ''] = match
    if (/^\s*(#|\/\/|\*)/.test(line)) continue
    const variable = VARIABLE.exec(line)?.[1]
    const scheme = /\b(sqlite[\w+]*:\/\/\/|file:)/.exec(line)?.[1] ?? ''
    if (variable !== undefined)
      env[variable] =
        `${scheme}\${DATA_DIR}${variable.endsWith('DIR') ? '' : `/${posix.basename(name)}`}`
    else if (JOINS_VARIABLE.test(line)) isUnknown = true
    else paths.push(...pathsMeantBy(project, file, line, name))
  }
  for (const name of names.filter(each => /^(DB|DATABASE|SQLITE)_(FILE(NAME)?|PATH)$/.test(each)))
    env[name] ??= '${DATA_DIR}/app.db'
  if (hasPrisma && paths.length === 0) env['DATABASE_URL'] ??= 'file:${DATA_DIR}/app.db'
  const inside = [...new Set(paths)].filter(path => !/^(\/|\.\.)/.test(path))
  if (isUnknown || inside.length < new Set(paths).size || inside.length + Object.keys(env).length === 0)
    draft.problems.add(
      'Muster has not found the file of SQLite in this folder. Name it in "data", or keep it in the folder that the variable DATA_DIR names',
    )
  return { env, paths: inside }
}

/** Returns the places that a line of code can mean. A link at a place that it does not mean does no harm. */
function pathsMeantBy(project: Project, file: string, line: string, name: string): string[] {
  const folders = [
    ...line.slice(0, line.lastIndexOf(name)).matchAll(/["']([\w./-]+)["']\s*[,/]\s*/g),
  ].map(([, folder = '']) => folder)
  const isJoined = /join\(|resolve\(|Path\(|["']\s*\/\s*["']/.test(line)
  const isBeside =
    /__dirname|import\.meta|__file__|__DIR__|base_?dir/i.test(line) || file.endsWith('.prisma')
  const path = posix.join(
    ...(isJoined ? folders : []),
    line.includes('__DIR__') ? name.replace(/^\//, '') : name,
  )
  // Flask-SQLAlchemy puts a relative path into the folder `instance`.
  const hasInstance = line.includes('SQLALCHEMY_DATABASE_URI') || line.includes('instance_path')
  if (!isBeside) return hasInstance ? [path, `instance/${path}`] : [path]
  const isCompiled = file.endsWith('.ts') && project.manifest.scripts?.['build'] !== undefined
  const beside = posix.dirname(file)
  return [beside, ...(isCompiled ? [beside.replace(/^src\b/, 'dist')] : [])].map(folder =>
    posix.join(folder, path),
  )
}

/** Finds the folders in which an application keeps files. Undefined if it writes none. */
function writtenFoldersOf(project: Project): string[] | undefined {
  const writers = project
    .search(WRITES)
    .flatMap(({ file }) => (/^(scripts|tools|bin)\/|\.config\./.test(file) ? [] : file))
  if (writers.length === 0) return undefined
  const isEmpty = (folder: string) => project.list(folder).every(name => /^(\.|readme)/i.test(name))
  return project.search(FOLDER_LINE).flatMap(({ file, match: [line, name = ''] }) =>
    pathsMeantBy(project, file, line, name).filter(path => {
      // A folder with files of the repository may be content, which each deploy must renew.
      const isForData = DATA_FOLDER.test(name)
        ? isEmpty(path) || writers.includes(file)
        : project.list(path).length > 0 && isEmpty(path) && !/log|cache/.test(name)
      return (
        isForData &&
        !/^(\/|\.)/.test(path) &&
        !project.list(path).some(each => /\.(m?[jt]sx?|py|php|go|rb|sql)$/.test(each))
      )
    }),
  )
}

function singleReasonOf(project: Project, libraries: readonly string[]): string | undefined {
  const has = (pattern: RegExp) => libraries.find(name => pattern.test(name))
  const sockets = has(/^(socket\.io|flask-socketio|python-socketio|ws|express-ws)$/)
  if (sockets && !has(/^@socket\.io\/.*adapter$/))
    return `With ${sockets}, clients reach each other only within one process. So one replica runs.`
  if (has(/^express-session$/) && !has(/^connect-(?!flash)|session-store/))
    return 'express-session keeps its sessions in one process. So one replica runs, until they have a store.'
  if (project.search(/\bsession_start\(/).length > 0)
    return 'PHP keeps its sessions on one host. So one replica runs.'
  if (has(/^(node-cron|node-schedule|cron|apscheduler)$/))
    return 'Each replica would run the timed jobs. So one replica runs.'
  return undefined
}

function fixedPortOf(project: Project): number | undefined {
  const [found] = project.search(
    /(?:\blisten\((?:\{\s*port:)?|\b(?:const|let|var) port(?:: number)?\s*=|(?:ListenAndServe|Run|Start|Listen|Addr:|flag\.String\("\w+",)\W{1,3}[\d.]*:)\s*(\d{4,5})\b/i,
  )
  return found && Number(found.match[1])
}
