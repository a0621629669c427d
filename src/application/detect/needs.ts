/**
 * Determines what an application needs besides its code: a database, environment variables and data
 * directories.
 */
import { posix } from 'node:path'
import { split } from 'shlex'
import {
  addDatabase,
  listHerokuAddons,
  addRedis,
  chooseDatabase,
  findDatabaseField,
  hasDatabaseAddress,
  detectDatabaseKind,
} from './databases.ts'
import type { DraftConfig, Question } from './draft.ts'
import type { DatabaseKind, AppRequirements, DetectedApp } from './plan.ts'
import type { Project } from './project.ts'
import {
  DATA_NAME,
  buildProductionEnv,
  escapeDollarSigns,
  isSecret,
  toEnvValue,
  type Variables,
  readEnvFileVariables,
  readAppJsonVariables,
  readDockerfileVariables,
} from './variables.ts'

/**
 * Matches libraries such as dotenv and jsonwebtoken. An application that uses one probably reads
 * settings or a secret key from environment variables, even if no `.env.example` lists them.
 */
const ENV_READING_LIBRARIES =
  /dotenv$|decouple|environ$|jwt|^(pydantic-settings|viper|envconfig|@nestjs\/config|jsonwebtoken|python-jose|(express|cookie)-session|(next|better)-auth|flask-(login|wtf))$/
/** These libraries usually save uploads on the local disk. */
const UPLOAD_LIBRARIES =
  /^(multer|formidable|busboy|express-fileupload|@fastify\/multipart|flask-(re)?uploads?|pillow)$/
const PATH_INSIDE_PROJECT = /^(?![/-]|\.\/?$)(?!(.*\/)?\.\.(\/|$))/

/**
 * Determines a service's database, environment variables and data paths, and adds any database servers
 * that it needs to the draft.
 * @param imageEnv The environment variables of the service's image, if it has one. They take precedence
 *   over the repository's development values.
 */
export async function resolveDatabaseEnvAndData(
  service: string,
  part: DetectedApp,
  draft: DraftConfig,
  imageEnv?: Record<string, string>,
): Promise<AppRequirements> {
  const { project, plan, libraries } = part
  const { declared, portVariable } = readDeclaredVariables(part, draft)
  const variables: Variables = {
    ...(!imageEnv && readDockerfileVariables(project)),
    ...declared,
  }
  for (const [name, variable] of Object.entries(plan.variables ?? {}))
    if (!variables[name]?.value) variables[name] = variable
  for (const [name, value] of Object.entries(imageEnv ?? {}))
    if (name in variables || (isSecret(name, value) && !/GPG/.test(name))) variables[name] = { value }

  const key =
    plan.keyFile && draft.client.files.forDirectory(project.path).readExactly(plan.keyFile.path).trim()
  if (plan.keyFile && key) {
    const { path, variable } = plan.keyFile
    variables[variable] = { value: key, isPrivate: true }
    if (draft.client.isTracked(posix.join(project.path, path)))
      await draft.warn(
        `${path} is in git, so anyone who can read the repository can decrypt its secrets.`,
      )
  }

  const database = await chooseDatabase(service, part, variables, draft)
  const hasServer = database !== 'file' && database !== 'none'
  for (const [name, value] of Object.entries(plan.databaseVariables?.(database) ?? {}))
    if (!variables[name]?.isPrivate) variables[name] = { value }
  const lacksAddress = hasServer && !hasDatabaseAddress(variables)
  const lacksExample =
    Object.keys(declared).length === 0 && libraries.some(name => ENV_READING_LIBRARIES.test(name))
  const answer = await draft.ask(
    buildVariablesQuestion(service, variables, { lacksAddress, lacksExample }),
    lacksAddress || lacksExample,
  )
  const typed: Record<string, string> = {}
  for (const [name = '', value] of split(answer).map(word => word.split(/=(.*)/))) {
    variables[name] = { value: value ?? '', isRequired: true }
    if (value !== undefined) typed[name] = toEnvValue(name, value, draft)
  }
  for (const addon of listHerokuAddons(part).filter(
    name => !detectDatabaseKind(name) && !name.includes('redis'),
  ))
    draft.notes.add(`The add-on ${addon} in app.json is left out.`)

  const places = findDataLocations(variables, database, part, imageEnv)
  const decided = {
    ...plan.env,
    ...(await addDatabase(database, part, variables, draft)),
    ...(await addRedis(service, part, variables, draft)),
    ...typed,
    ...places.env,
  }
  const env = await buildProductionEnv(service, variables, decided, draft, isIndependentOfServers)
  const paths = [
    ...(plan.data?.(database) ?? []),
    ...places.paths.filter(path => !containsSourceCode(project, path)),
  ].map(path => posix.normalize(path).replace(/\/$/, ''))
  const hasData = paths.length > 0 || Object.values(env).some(text => text.includes('${DATA_DIR}'))
  return { database, env, portVariable, data: hasData ? [...new Set(paths)] : undefined }
}

/** Returns false for a variable that makes the application use the database or Redis that Muster starts. */
function isIndependentOfServers(name: string, value: string): boolean {
  return findDatabaseField(name) === undefined && !/^(database|redis)$/.test(value)
}

/**
 * Returns the environment variables that a part declares, including those in the repository's root.
 * `PORT` is left out, because Muster sets it. `portVariable` is the name of the variable from which the
 * application reads its port.
 */
export function readDeclaredVariables(
  { project, plan }: DetectedApp,
  draft: DraftConfig,
): { declared: Variables; portVariable: string | undefined } {
  const read = (directory: Project) => ({
    ...readEnvFileVariables(directory, '.env', draft),
    ...readEnvFileVariables(directory, '.env.production', draft),
    // Next.js and Vite also load `.env.local`, but it is only part of the release if it is tracked by
    // git.
    ...(draft.client.isTracked(posix.join(directory.path, '.env.local')) &&
      readEnvFileVariables(directory, '.env.local', draft)),
    ...readAppJsonVariables(directory),
  })
  const partVariables = Object.entries(read(project))
  const shared = Object.entries(read(project.root)).filter(
    ([name]) => !('static' in plan.web) || /^(VITE|\w+_APP|\w*PUBLIC)_/.test(name),
  )
  const all = [...shared, ...partVariables]
  const isPort = ([name]: [string, unknown]) =>
    /^((APP|SERVER|HTTP|API|WEB|LISTEN|BACKEND)_)?PORT$/.test(name)
  const isUsable = (name: string) =>
    /^[A-Za-z_]\w*$/.test(name) && !/^(PATH|HOME|MUSTER_.*)$/.test(name)
  for (const [name] of all.filter(([each]) => !isUsable(each)))
    draft.notes.add(`The variable ${name} is left out.`)
  return {
    declared: Object.fromEntries(all.filter(([name]) => name !== 'PORT' && isUsable(name))),
    portVariable: all.some(([name]) => name === 'PORT') ? 'PORT' : all.find(isPort)?.[0],
  }
}

/** Builds the question that asks for the environment variables that the repository doesn't declare. */
function buildVariablesQuestion(
  service: string,
  variables: Variables,
  { lacksAddress, lacksExample }: { lacksAddress: boolean; lacksExample: boolean },
): Question {
  const usualNames = 'DB_PASSWORD' in variables ? 'DB_HOST DB_PORT DB_USER DB_NAME' : 'DATABASE_URL'
  const reason = lacksAddress
    ? `Muster doesn't know which environment variables ${service} uses for the database's address. Enter their names. Muster fills in the values for common names, such as DATABASE_URL or DB_HOST DB_USER DB_PASSWORD DB_NAME. You can add other environment variables too.`
    : `${lacksExample ? `The repository has no .env.example, so Muster doesn't know whether ${service} needs environment variables, such as a secret key. ` : ''}Which environment variables should Muster add to ${service}? Press Enter for none.`
  return {
    text: `${reason} Enter each as NAME=VALUE, or just NAME for a secret, and separate them with spaces.`,
    default: lacksAddress ? usualNames : '',
    isAboutVariables: true,
    check: text =>
      /^(\s*[A-Za-z_]\w*(=([^\s"'\\]|"[^"\\]*"|'[^']*')*)?(\s|$))*$/.test(text.trimEnd())
        ? undefined
        : 'Enter a list such as: DB_HOST JWT_KEY TITLE="My shop"',
  }
}

/**
 * Finds the environment variables that hold data locations, and returns their production values and the
 * paths to preserve. A relative path is left unchanged, because the code may join it with other paths.
 */
function findDataLocations(
  variables: Variables,
  database: DatabaseKind,
  { libraries }: DetectedApp,
  imageEnv: object | undefined,
) {
  const env: Record<string, string> = {}
  const paths: string[] = []
  for (const [name, variable] of Object.entries(variables)) {
    const value = variable.value.includes(':memory:') ? '' : variable.value
    const isUrl = findDatabaseField(name) === 'URL'
    const isFile =
      database === 'file' &&
      (isUrl || /(DB|DATABASE|SQLITE)_(FILE(NAME)?|PATH)$/.test(name) || /\.(db|sqlite3?)$/.test(value))
    const isDirectory =
      (value.startsWith('/') && /DIR|PATH/.test(name) && /\/data\/?$/.test(value)) ||
      /(DATA|UPLOADS?|MEDIA|STORAGE|FILES|ATTACHMENTS)_(DIR(ECTORY)?|PATH|FOLDER|ROOT)$/.test(name)
    if (/TEST/.test(name) || !(isFile || isDirectory)) continue
    const example =
      isUrl && detectDatabaseKind(value) !== 'file'
        ? `${chooseSqliteScheme(libraries)}app.db`
        : value || (isFile ? '/app.db' : '/files')
    const [, scheme = '', path = '', options = ''] =
      /^(sqlite[\w+]*:\/{0,3}|file:|jdbc:(?:sqlite|h2:\w+):)?([^?;]*)(.*)/s.exec(example) ?? []
    const isInside =
      scheme === '' &&
      PATH_INSIDE_PROJECT.test(path) &&
      !(imageEnv && isFile && posix.dirname(path) === '.')
    if (isInside || (imageEnv && value !== '' && path.startsWith('/'))) {
      env[name] = escapeDollarSigns(value)
      paths.push(isFile && DATA_NAME.test(posix.dirname(path)) ? posix.dirname(path) : path)
    } else {
      const isWholeDirectory = !isFile && /DATA|data\/?$/.test(name + value)
      const entry = isFile ? posix.basename(path) : name.toLowerCase()
      const suffix = isWholeDirectory ? '' : escapeDollarSigns(`/${entry}${options}`)
      env[name] = `${scheme}\${DATA_DIR}${suffix}`
    }
  }
  return { env, paths }
}

function chooseSqliteScheme(libraries: readonly string[]): string {
  if (libraries.includes('prisma')) return 'file:'
  return libraries.includes('aiosqlite') ? 'sqlite+aiosqlite:///' : 'sqlite:///'
}

/**
 * Returns true if the directory contains source code. Such a directory can't become a volume, because
 * deploys would no longer update it.
 */
function containsSourceCode(project: Project, directory: string): boolean {
  return (
    project.forDirectory(directory).findPaths(/\.([cm]?[jt]sx?|py|php|go|rb|sql|prisma|html|css)$/)
      .length > 0
  )
}

/**
 * Restricts the scaling of a service that has no volumes but may keep local state. A service that may
 * write files is limited to one host, because each host would write its own files, which can't be
 * merged afterwards. A service that keeps other state, such as sessions in memory, is limited to one
 * replica.
 */
export function limitReplicasIfStateful(
  name: string,
  part: DetectedApp,
  database: DatabaseKind,
  draft: DraftConfig,
): void {
  const service = draft.services[name] ?? {}
  const has = (pattern: RegExp) => part.libraries.find(library => pattern.test(library))
  const mayWriteFiles =
    database === 'file' ||
    has(UPLOAD_LIBRARIES) ||
    (database === 'none' && (part.isBackend || service['php'] !== undefined))
  if (mayWriteFiles && draft.site.hosts.length > 1) {
    service['hosts'] = draft.site.hosts.slice(0, 1)
    const text =
      'This service runs on one host, because it may keep data in local files. Delete this line only if it has no such data.'
    return draft.comment(name, 'hosts', text)
  }
  const sockets =
    !has(/^@socket\.io\/.*adapter$|^channels-redis$/) &&
    has(/^(socket\.io|flask-socketio|python-socketio|ws|express-ws|channels|streamlit)$/)
  const sessions =
    !has(/^connect-(?!flash)|session-store|^spring-session/) &&
    has(/^(express-session|flask-session|scs|spring-boot-starter-(security|thymeleaf))$/)
  const reason =
    (sockets && `${sockets} can only relay messages between clients of the same process`) ||
    (sessions && `${sessions} may keep sessions in memory`) ||
    (has(/^(node-cron|node-schedule|cron|apscheduler)$/) &&
      'each replica would run the scheduled jobs') ||
    (service['php'] !== undefined && 'PHP keeps its sessions on the local disk')
  if (!reason) return
  service['scale'] = 1
  draft.comment(name, 'scale', `Only one replica runs, because ${reason}.`)
}

/**
 * Returns the command that creates or migrates the database tables, and asks the user if the command is
 * unknown. Without a command, offers to initialize the database from a SQL file.
 * @param known The command that the repository or its framework declares.
 */
export async function askMigrationCommand(
  service: string,
  { project }: DetectedApp,
  database: DatabaseKind,
  known: string | undefined,
  draft: DraftConfig,
): Promise<string | undefined> {
  const hasServer = database === 'postgres' || database === 'mysql'
  const scripts = project
    .findPaths(/^(?!.*migrat)[^:]*\.sql$/)
    .map(path => posix.join(project.path, path))
  const text = `Does ${service} need a command to create or update its database tables? Press Enter if the application does that itself${hasServer && scripts.length > 0 ? ', or if a SQL file creates the tables' : ''}. The command runs before every deploy, so it must not delete existing data.`
  const isLikely =
    hasServer ||
    (database !== 'none' && project.findPaths(/(^|\/)(migrations?|drizzle)$|\.sql$/).length > 0)
  const command = await draft.ask({ text, default: known ?? '' }, known === undefined && isLikely)
  if (command !== '' || !hasServer || scripts.length === 0) return command || undefined
  const script = await draft.ask({
    text: 'The new database starts empty. Should it be initialized from one of these SQL files?',
    choices: { none: 'No', ...Object.fromEntries(scripts.map(path => [path, path])) },
    default: 'none',
  })
  const { volumes } = draft.services[database] ?? draft.services['db'] ?? {}
  if (script !== 'none' && Array.isArray(volumes))
    volumes.push(`./${script}:/docker-entrypoint-initdb.d/${service}.sql:ro`)
  return undefined
}
