/** Finds what an application needs besides its code: a database, variables, and files that must last. */
import { posix } from 'node:path'
import { split } from 'shlex'
import { shell } from '../../base/tools/index.ts'
import { isWithin } from '../../host/volumes/index.ts'
import {
  addDatabase,
  addonsOf,
  addRedis,
  chooseDatabase,
  fieldOf,
  hasAddress,
  kindIn,
} from './databases.ts'
import { type Draft, wordsOf } from './draft.ts'
import type { DatabaseKind, Needs, Part } from './plan.ts'
import type { Project } from './project.ts'
import {
  DATA_NAME,
  envFor,
  escaped,
  isSecret,
  textFor,
  type Variables,
  variablesIn,
  variablesOfApp,
  variablesOfDockerfile,
} from './variables.ts'

/** The variables that these libraries usually get their secrets from. */
const LIBRARY_VARIABLES: readonly (readonly [RegExp, ...string[]])[] = [
  [/^(jsonwebtoken|@nestjs\/jwt|@fastify\/jwt|jwt|pyjwt|python-jose|fastapi-users)$/, 'JWT_SECRET'],
  [/^(express-session|cookie-session|sessions)$/, 'SESSION_SECRET'],
  [/^(flask|pyjwt|python-jose|itsdangerous)$/, 'SECRET_KEY'],
  [/^flask-jwt-extended$/, 'JWT_SECRET_KEY'],
  [/^next-auth$/, 'NEXTAUTH_SECRET', 'NEXTAUTH_URL'],
  [/^better-auth$/, 'BETTER_AUTH_SECRET', 'BETTER_AUTH_URL'],
]
export const EXAMPLE_SETTINGS =
  /(conf|settings)[^/]*[._-](example|sample|skeleton|dist)\b|(example|sample)[._-](conf|settings)/
const READS_VARIABLES =
  /dotenv$|decouple|environ$|^(pydantic-settings|viper|envconfig|@nestjs\/config)$/
const TAKES_UPLOADS =
  /^(multer|formidable|busboy|express-fileupload|@fastify\/multipart|flask-(re)?uploads?|pillow)$/
const HAS_ACCOUNTS = /bcrypt|argon2|^(flask-login|passlib|passport-local)$/
const INSIDE = /^(?![/-]|\.\/?$)(?!(.*\/)?\.\.(\/|$))/

/**
 * Adds the databases to the draft.
 * @param ofImage the variables of its image, if it has one. They beat those for development
 */
export async function needsOf(
  service: string,
  part: Part,
  draft: Draft,
  ofImage?: Record<string, string>,
): Promise<Needs> {
  const { project, plan, libraries } = part
  const { declared, portVariable } = declaredBy(part, draft)
  const isDeclared = Object.keys(declared).length > 0
  const usual = LIBRARY_VARIABLES.flatMap(([pattern, ...names]) =>
    libraries.some(name => pattern.test(name)) ? names : [],
  )
  const variables: Variables = {
    ...Object.fromEntries(usual.map(name => [name, { value: '' }])),
    ...(!ofImage && variablesOfDockerfile(project)),
    ...declared,
  }
  for (const [name, variable] of Object.entries(plan.variables ?? {}))
    if (!variables[name]?.value) variables[name] = variable
  for (const [name, value] of Object.entries(ofImage ?? {}))
    if (name in variables || (isSecret(name, value) && !/GPG/.test(name))) variables[name] = { value }

  if (
    plan.keyFile &&
    project.has(plan.keyFile) &&
    draft.laptop.isTracked(posix.join(project.path, plan.keyFile))
  )
    await draft.warn(
      `${plan.keyFile} is in git, so each reader of the repository can decrypt its secrets.`,
    )

  const database = await chooseDatabase(service, part, variables, draft)
  const hasServer = database !== 'file' && database !== 'none'
  for (const [name, value] of Object.entries(plan.databaseVariables?.(database) ?? {}))
    if (!variables[name]?.isPrivate) variables[name] = { value }
  const told = [...new Set(project.readme().match(/\b[A-Z]{2,}(_[A-Z]+)+\b(?!\.\w)/g))].filter(
    name => !(name in variables) && name !== 'NODE_ENV',
  )
  const lacksAddress = hasServer && !hasAddress(variables)
  const answer = await draft.ask(
    {
      text: `Which ${isDeclared ? 'other ' : ''}variables does ${service} need? Write NAME=VALUE. For a secret, or one about the database, NAME is enough.${told.length > 0 ? ` The README names, among others: ${told.slice(0, 12).join(' ')}` : ''}`,
      default: lacksAddress ? 'DATABASE_URL' : '',
      check: text =>
        /^(\s*[A-Za-z_]\w*(=([^\s"'\\]|"[^"\\]*"|'[^']*')*)?(\s|$))*$/.test(text.trimEnd())
          ? undefined
          : 'Write, for example: DB_HOST JWT_KEY TITLE="My shop"',
    },
    lacksAddress ||
      told.length > 0 ||
      project.find(EXAMPLE_SETTINGS).length > 0 ||
      (!isDeclared &&
        (libraries.some(name => READS_VARIABLES.test(name)) ||
          /environment variable|\.env\b|\bexport [A-Z]/i.test(project.readme()))),
  )
  const typed: Record<string, string> = {}
  for (const [name = '', value] of split(answer).map(word => word.split(/=(.*)/))) {
    variables[name] = { value: value ?? '', isRequired: true }
    if (value !== undefined) typed[name] = textFor(name, value, draft)
  }
  for (const addon of addonsOf(part).filter(name => !kindIn(name) && !name.includes('redis')))
    draft.notes.add(`The add-on ${addon} of app.json is left out.`)

  const places = placesIn(variables, database, part, ofImage)
  const decided = {
    ...plan.env,
    ...(await addDatabase(database, part, variables, draft)),
    ...(await addRedis(service, part, variables, draft)),
    ...typed,
    ...places.env,
  }
  const env = await envFor(service, variables, decided, draft)
  return {
    database,
    env,
    portVariable,
    data: await askData(service, part, database, places, ofImage !== undefined, draft),
  }
}

/** A folder also has the variables of the root. Muster sets the port by itself. */
export function declaredBy(
  { project, plan }: Part,
  draft: Draft,
): { declared: Variables; portVariable: string | undefined } {
  const read = (folder: Project) => ({
    ...variablesIn(folder, '.env', draft),
    ...variablesIn(folder, '.env.production', draft),
    // Next.js and Vite also load this file, if the release has it.
    ...(draft.laptop.isTracked(posix.join(folder.path, '.env.local')) &&
      variablesIn(folder, '.env.local', draft)),
    ...variablesOfApp(folder),
  })
  const own = Object.entries(read(project))
  const shared = Object.entries(read(project.root)).filter(
    ([name]) => !('static' in plan.web) || /^(VITE|\w+_APP|\w*PUBLIC)_/.test(name),
  )
  const all = [...shared, ...own]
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

/** Finds the variables that say where data is. A relative path stays as it is, because the code may join it with others. */
function placesIn(
  variables: Variables,
  database: DatabaseKind,
  { libraries }: Part,
  ofImage: object | undefined,
) {
  const env: Record<string, string> = {}
  const paths: string[] = []
  let hasDatabase = false
  for (const [name, variable] of Object.entries(variables)) {
    const value = variable.value.includes(':memory:') ? '' : variable.value
    const isUrl = fieldOf(name) === 'URL'
    const isFile =
      database === 'file' &&
      (isUrl || /(DB|DATABASE|SQLITE)_(FILE(NAME)?|PATH)$/.test(name) || /\.(db|sqlite3?)$/.test(value))
    if (
      /TEST/.test(name) ||
      !(
        isFile ||
        (value.startsWith('/') && /DIR|PATH/.test(name) && /\/data\/?$/.test(value)) ||
        /(DATA|UPLOADS?|MEDIA|STORAGE|FILES|ATTACHMENTS)_(DIR(ECTORY)?|PATH|FOLDER|ROOT)$/.test(name)
      )
    )
      continue
    hasDatabase ||= isFile || /DATA_/.test(name)
    const usual = libraries.includes('prisma')
      ? 'file:'
      : libraries.includes('aiosqlite')
        ? 'sqlite+aiosqlite:///'
        : 'sqlite:///'
    const example =
      isUrl && kindIn(value) !== 'file' ? `${usual}app.db` : value || (isFile ? '/app.db' : '/files')
    const [, scheme = '', path = '', options = ''] =
      /^(sqlite[\w+]*:\/{0,3}|file:|jdbc:(?:sqlite|h2:\w+):)?([^?;]*)(.*)/s.exec(example) ?? []
    const isInside =
      scheme === '' && INSIDE.test(path) && !(ofImage && isFile && posix.dirname(path) === '.')
    if (isInside || (ofImage && value !== '' && path.startsWith('/'))) {
      env[name] = escaped(value)
      paths.push(isFile && DATA_NAME.test(posix.dirname(path)) ? posix.dirname(path) : path)
    } else
      env[name] =
        `${scheme}\${DATA_DIR}${isFile || !/DATA|data\/?$/.test(name + value) ? escaped(`/${isFile ? posix.basename(path) : name.toLowerCase()}${options}`) : ''}`
  }
  return { env, paths, hasDatabase }
}

async function askData(
  service: string,
  part: Part,
  database: DatabaseKind,
  places: ReturnType<typeof placesIn>,
  isImage: boolean,
  draft: Draft,
): Promise<Needs['data']> {
  const { project, plan, libraries } = part
  const ofRow = plan.data?.(database)
  const known = [...(ofRow ?? []), ...places.paths].map(path =>
    posix.normalize(path).replace(/\/$/, ''),
  )
  const hasPlace = known.length + Object.keys(places.env).length > 0
  const lacksFile = database === 'file' && !places.hasDatabase
  const likely = ofRow
    ? []
    : likelyDataOf(part, lacksFile).filter(path => !known.some(own => isWithin(own, path)))
  const isUnknown =
    ofRow === undefined &&
    (lacksFile || !hasPlace) &&
    (lacksFile ||
      libraries.some(
        name => TAKES_UPLOADS.test(name) || (database === 'none' && HAS_ACCOUNTS.test(name)),
      ) ||
      (database === 'none' &&
        (project.find(/\.php$/).length > 1 ||
          /sqlite|\bupload|\bpersist|\b(stored|saved) (in|as|on|to)\b|flat.file/i.test(
            project.readme(),
          ))))
  const answer = await draft.ask(
    {
      text: `Which files and folders of ${service} must outlast a deploy? Say none, or ? if you do not know: then the next deploy shows what it has written outside of /tmp.`,
      default: [...new Set([...known, ...likely])].join(' ') || (isUnknown || hasPlace ? '?' : 'none'),
      check: text =>
        isImage || wordsOf(text).every(path => INSIDE.test(path))
          ? undefined
          : 'Name paths inside of its folder, or below ~/',
    },
    isUnknown ||
      (!isImage && plan.doubts?.includes('data')) ||
      likely.length > 0 ||
      places.paths.some(path => hasCode(project, path)),
  )
  const paths = wordsOf(answer).filter(word => !/^(none|\?)$/.test(word))
  return answer === 'none' &&
    database !== 'file' &&
    !Object.values(places.env).some(text => text.includes('${DATA_DIR}'))
    ? undefined
    : paths.map(path => posix.normalize(path).replace(/\/$/, ''))
}

/** Returns the paths that git ignores or keeps empty, if their names are those of data. @param lacksFile true if the file of a database is sought */
function likelyDataOf({ project, libraries }: Part, lacksFile: boolean): string[] {
  const prefix = `${project.path}/`
  const lines = (folder: Project) =>
    folder
      .text('.gitignore')
      .split('\n')
      .map(line => line.trim().replace(/^\/|\/(\*[*.\w]*)?$/g, ''))
  const ignored = [
    ...lines(project),
    ...lines(project.root).flatMap(line => (line.startsWith(prefix) ? line.slice(prefix.length) : [])),
  ]
  const empty = project.find(/\/\.(git)?keep$/).map(path => posix.dirname(path))
  const all = [
    // The files that generators write have these lines, whatever the application does.
    ...ignored.filter(line => /^[\w./-]+$/.test(line) && !/^\.|^db\.sqlite3$|thumbs|test/i.test(line)),
    ...empty,
    ...project.find(/(^|\/)uploads$/),
    ...(lacksFile ? project.find(/(?<!thumbs)\.(db|sqlite3?)$/i) : []),
  ].filter(path => DATA_NAME.test(path) && INSIDE.test(path))
  if (lacksFile && libraries.includes('flask')) all.push('instance')
  const usable = [...new Set(all)].filter(path => !hasCode(project, path))
  return usable.filter(path => !usable.some(other => other !== path && isWithin(other, path)))
}

/** No deploy renews a folder that is kept. */
function hasCode(project: Project, folder: string): boolean {
  return project.in(folder).find(/\.([cm]?[jt]sx?|py|php|go|rb|sql|prisma|html|css)$/).length > 0
}

/** Lets only one replica run, if a library keeps its state in the process. */
export function limitReplicas(service: string, { libraries }: Part, draft: Draft): void {
  const has = (pattern: RegExp) => libraries.find(name => pattern.test(name))
  const sockets =
    !has(/^@socket\.io\/.*adapter$|^channels-redis$/) &&
    has(/^(socket\.io|flask-socketio|python-socketio|ws|express-ws|channels|streamlit)$/)
  const sessions =
    !has(/^connect-(?!flash)|session-store|^spring-session/) &&
    has(/^(express-session|flask-session|scs|spring-boot-starter-(security|thymeleaf))$/)
  const reason =
    (sockets && `With ${sockets}, clients reach each other only within one process.`) ||
    (sessions && `With ${sessions}, sessions may be in one process.`) ||
    (has(/^(node-cron|node-schedule|cron|apscheduler)$/) && 'Each replica would run the timed jobs.') ||
    (draft.services[service]?.['php'] !== undefined && 'PHP keeps its sessions on one host.')
  if (!reason) return
  Object.assign(draft.services[service] ?? {}, { scale: 1 })
  draft.comment(service, 'scale', `${reason} So one replica runs.`)
}

/** Asks how the database gets its tables. @param isDoubt true also asks about a command that is known */
export async function migrationOf(
  service: string,
  { project }: Part,
  database: DatabaseKind,
  known: string | undefined,
  isDoubt: boolean,
  draft: Draft,
): Promise<string | undefined> {
  const text = `Which command migrates the database of ${service}, if any? It runs before EACH deploy, so it must keep the data. Run a first set-up later, with: ${shell`muster run ${service} -- COMMAND`}`
  const hasServer = database === 'postgres' || database === 'mysql'
  const isLikely =
    hasServer || (database !== 'none' && project.find(/(^|\/)(migrations?|drizzle)$|\.sql$/).length > 0)
  const command = await draft.ask(
    { text, default: known ?? '' },
    isDoubt || (known === undefined && isLikely),
  )
  const scripts = project.find(/^(?!.*migrat)[^:]*\.sql$/).map(path => posix.join(project.path, path))
  if (command !== '' || !hasServer || scripts.length === 0) return command || undefined
  const choices = { none: 'None', ...Object.fromEntries(scripts.map(path => [path, path])) }
  const script = await draft.ask({
    text: 'Which file should the new database load at its first start?',
    choices,
    default: 'none',
  })
  const { volumes } = draft.services[database] ?? draft.services['db'] ?? {}
  if (script !== 'none' && Array.isArray(volumes))
    volumes.push(`./${script}:/docker-entrypoint-initdb.d/${service}.sql:ro`)
  return undefined
}
