/**
 * Chooses the database and Redis server for an application, and points its environment variables at
 * them.
 */
import type { DraftConfig } from './draft.ts'
import type { DatabaseKind, DetectedApp } from './plan.ts'
import { go, ruby } from './languages.ts'
import { askForVariableValue, pointsToRemoteServer, type Variables } from './variables.ts'

const CHOICES: Record<DatabaseKind, string> = {
  postgres: 'A new PostgreSQL database, which Muster runs and backs up',
  mysql: 'A new MariaDB (MySQL) database, which Muster runs and backs up',
  file: 'SQLite or other local files',
  elsewhere: 'An existing database server elsewhere',
  none: 'None',
}

const DRIVERS = {
  postgres: /^(pg|postgres(ql)?|pg-promise|psycopg.*|asyncpg|pq|pgx|ext-(pdo_)?pgsql)$/,
  mysql:
    /^(mysql2?|mysqlclient|(py|aio)mysql|flask-mysql.*|mysql-connector.*|mariadb.*|ext-(pdo_mysql|mysqli))$/,
  file: /sqlite|^(@libsql\/client|h2|b?bolt|badger|lowdb|nedb|tinydb|sql\.js)$/,
  elsewhere: /mongo|^motor$/,
}
/**
 * Matches Python database libraries that fall back to Python's built-in SQLite unless a database driver
 * is installed.
 */
const PYTHON_ORMS = /sqlalchemy|^(django|sqlmodel|peewee|tortoise-orm|cs50)$/

const SERVERS = {
  postgres: {
    image: 'postgres:18',
    port: 5432,
    directory: '/var/lib/postgresql',
    env: (password: string) => ({ POSTGRES_USER: 'app', POSTGRES_PASSWORD: password }),
  },
  mysql: {
    image: 'mariadb:11',
    port: 3306,
    directory: '/var/lib/mysql',
    env: (password: string) => ({
      MARIADB_DATABASE: 'app',
      MARIADB_USER: 'app',
      MARIADB_PASSWORD: password,
      MARIADB_RANDOM_ROOT_PASSWORD: '1',
    }),
  },
}

/**
 * Returns the kind of database that a connection URL or driver name refers to, or undefined if it isn't
 * recognized.
 */
export function detectDatabaseKind(text: string): DatabaseKind | undefined {
  const word =
    /^(?:jdbc:|django\.db\.backends\.|heroku-|better-)?([a-z]+)/i.exec(text)?.[1]?.toLowerCase() ?? ''
  if (/^(postg|pg)/.test(word)) return 'postgres'
  if (/^(mysql|mariadb|trilogy|jawsdb|cleardb)/.test(word)) return 'mysql'
  if (/^(sqlite|file$)/.test(word) || /^jdbc:h2|\.(db|sqlite3?)$/.test(text)) return 'file'
  return word.startsWith('mongo') ? 'elsewhere' : undefined
}

/**
 * Returns which database setting an environment variable holds, judging by its name: for example
 * `HOST`, `URL` or `TYPE`. Returns undefined if the variable isn't about the main database.
 */
export function findDatabaseField(name: string): string | undefined {
  const field =
    /(?:^|_)(?:DB|DATABASE|DATASOURCE|POSTGRES(?:QL)?|PG|MYSQL|MARIADB|MONGO(?:DB)?|SQL)_{0,2}(HOST(?:NAME)?|SERVER|PORT|USER(?:NAME)?|PASS(?:WORD)?|NAME|DB|DATABASE|UR[LI]|DSN|CONNECTION(?:_STRING)?|CLIENT|TYPE|DIALECT|DRIVER|ENGINE)$/.exec(
      name,
    )?.[1]
  if (/TEST|SHADOW|REDIS|^(CACHE|QUEUE|CABLE)_/.test(name)) return undefined
  if (/^(DSN|DIRECT_URL)$/.test(name)) return 'URL'
  return field
    ?.replace(/^(URI|DSN|CONNECTION_STRING)$/, 'URL')
    .replace(/^(CONNECTION|CLIENT|DIALECT|DRIVER|ENGINE)$/, 'TYPE')
    .replace(/^(HOSTNAME|SERVER)$/, 'HOST')
}

export function hasDatabaseAddress(variables: Variables): boolean {
  return Object.keys(variables).some(isAddressVariable)
}

function isAddressVariable(name: string): boolean {
  return ['URL', 'HOST'].includes(findDatabaseField(name) ?? '')
}

/**
 * Decides which kind of database a service needs, and asks the user if the repository doesn't make it
 * clear. A driver alone doesn't prove that the application needs its own database server, because it
 * may only connect to other people's databases.
 */
export async function chooseDatabase(
  service: string,
  part: DetectedApp,
  variables: Variables,
  draft: DraftConfig,
): Promise<DatabaseKind> {
  const { libraries, plan } = part
  const named = Object.entries(variables).flatMap(([name, variable]) =>
    ['URL', 'TYPE'].includes(findDatabaseField(name) ?? '') ? variable : [],
  )
  const isElsewhere = Object.entries(variables).some(
    ([name, variable]) => isAddressVariable(name) && pointsToRemoteServer(variable),
  )
  const declared = new Set(
    [plan.database ?? [], ...named.map(({ value }) => value), ...listHerokuAddons(part)]
      .flat()
      .flatMap(text => detectDatabaseKind(text) ?? []),
  )
  const drivers = Object.entries(DRIVERS).flatMap(([kind, pattern]) =>
    libraries.some(name => pattern.test(name)) ? kind : [],
  )
  // If an example file mentions PostgreSQL or MySQL, but the application only has drivers for other
  // databases, ignore the mention.
  for (const kind of ['postgres', 'mysql'] as const)
    if (plan.database === undefined && drivers.length > 0 && !drivers.includes(kind))
      declared.delete(kind)
  // Don't move an in-memory database to a file, because that can break the application. For example,
  // Spring only runs `schema.sql` for in-memory databases.
  if (plan.isInMemory && named.every(({ value }) => detectDatabaseKind(value) === undefined))
    return await askAboutInMemoryDatabase(service, drivers, draft)
  const hasFile =
    drivers.includes('file') || (drivers.length !== 1 && libraries.some(name => PYTHON_ORMS.test(name)))
  const [likely = hasFile ? 'file' : drivers.length === 1 ? (drivers[0] as string) : 'none'] =
    isElsewhere ? ['elsewhere'] : declared
  const isUnclear =
    drivers.some(kind => kind !== 'file') ||
    (!hasFile && (hasDatabaseAddress(variables) || part.project.findPaths(/\.sql$/).length > 0))
  const text = `Which database should ${service} use? Muster can't tell from the repository.`
  const question = { text, choices: CHOICES, default: likely }
  return (await draft.ask(
    question,
    isElsewhere || declared.size > 1 || (declared.size === 0 && isUnclear),
  )) as DatabaseKind
}

/**
 * Offers to replace an in-memory database with one of the database servers for which the application
 * has a driver.
 * @returns `none` if the database stays in memory.
 */
async function askAboutInMemoryDatabase(
  service: string,
  drivers: readonly string[],
  draft: DraftConfig,
): Promise<DatabaseKind> {
  const servers = Object.entries(CHOICES).filter(([kind]) => kind in SERVERS && drivers.includes(kind))
  const fact = `${service} keeps its database in memory, so its data won't survive a restart or a deploy.`
  const choices = { none: 'Keep it in memory', ...Object.fromEntries(servers) }
  const question = { text: `${fact} Which database should it use?`, choices, default: 'none' }
  const kind = (await draft.ask(question, servers.length > 0)) as DatabaseKind
  if (kind !== 'none') return kind
  draft.notes.add(fact)
  Object.assign(draft.services[service] ?? {}, { scale: 1 })
  draft.comment(service, 'scale', 'Each replica would have a separate database, so only one runs.')
  return kind
}

/**
 * Adds a database service to the draft if `kind` is PostgreSQL or MySQL.
 * @returns the values for the application's database environment variables.
 */
export async function addDatabase(
  kind: DatabaseKind,
  part: DetectedApp,
  variables: Variables,
  draft: DraftConfig,
): Promise<Record<string, string>> {
  const env: Record<string, string> = {}
  const databaseVariables = selectDatabaseVariables(kind, variables)
  for (const [name, { value, isPrivate }] of kind === 'none' ? [] : databaseVariables)
    if (kind === 'elsewhere' && !isPrivate) env[name] = await askForVariableValue(name, '', draft)
    else if (
      kind !== 'elsewhere' &&
      findDatabaseField(name) === 'TYPE' &&
      detectDatabaseKind(value) !== kind
    )
      env[name] = await askForVariableValue(name, kind.replace('file', 'sqlite'), draft)
  for (const [name, { value }] of kind === 'file' ? databaseVariables : [])
    if (value === '' && /PASS|USER/.test(name)) env[name] = ''
  if (kind !== 'postgres' && kind !== 'mysql') return env
  const { image, port: containerPort, directory, env: envOf } = SERVERS[kind]
  const service = (draft.services['db']?.['image'] ?? image) === image ? 'db' : kind
  const password = draft.generateSecret('DB_PASSWORD')
  const prefix = `${service.toUpperCase()}_SERVICE`
  draft.services[service] ??= {
    image,
    port: containerPort,
    volumes: [`${service}:${directory}`],
    env: envOf(password),
  }
  draft.comment(
    service,
    'image',
    `A new, empty database called "app", at \${${prefix}_HOST}:\${${prefix}_PORT}. It stays on one host, and is backed up.`,
  )
  const host = `\${${prefix}_HOST}`
  const port = `\${${prefix}_PORT}`
  for (const [name, { value }] of databaseVariables) {
    const field = findDatabaseField(name) ?? ''
    if (field === 'URL')
      env[name] = buildDatabaseUrl(kind, value, part, `app:${password}`, `${host}:${port}`)
    else if (field !== 'TYPE')
      env[name] = { HOST: host, PORT: port, PASS: password, PASSWORD: password }[field] ?? 'app'
  }
  draft.comment(
    service,
    'ports',
    'The database uses its default port, because no environment variable sets another one. Only your hosts can connect.',
  )
  if (!databaseVariables.some(([name]) => ['URL', 'PORT'].includes(findDatabaseField(name) ?? '')))
    Object.assign(draft.services[service], { ports: [`${containerPort}:${containerPort}`] })
  return env
}

/**
 * Returns the environment variables that configure the chosen database. An application may have
 * settings for several databases, so a variable whose name refers to another kind of database isn't
 * returned, and keeps its declared value.
 */
function selectDatabaseVariables(kind: DatabaseKind, variables: Variables) {
  const isOther = (name: string) => kind in SERVERS && (detectDatabaseKind(name) ?? kind) !== kind
  return Object.entries(variables).filter(
    ([name]) => findDatabaseField(name) !== undefined && !isOther(name),
  )
}

/**
 * Builds the database connection URL. The format depends on the driver, so the scheme is copied from
 * the repository's `example` URL where possible.
 * @param user The credentials, as `user:password`.
 * @param address The server, as `host:port`.
 */
function buildDatabaseUrl(
  kind: keyof typeof SERVERS,
  example: string,
  { language, libraries }: DetectedApp,
  user: string,
  address: string,
): string {
  const declared =
    detectDatabaseKind(example) === kind ? /^([\w+:]+):\/\//.exec(example)?.[1] : undefined
  const plain = kind === 'postgres' ? 'postgresql' : language === ruby ? 'mysql2' : 'mysql'
  if (example.startsWith('jdbc:')) return `${declared ?? `jdbc:${plain}`}://${address}/app`
  if (language === go)
    return kind === 'mysql'
      ? `${user}@tcp(${address})/app?parseTime=true`
      : `${declared ?? 'postgres'}://${user}@${address}/app?sslmode=disable`
  const drivers = kind === 'postgres' ? ['asyncpg', 'psycopg2', 'psycopg'] : ['aiomysql', 'pymysql']
  const driver =
    libraries.some(name => /sqlalchemy|sqlmodel/.test(name)) &&
    drivers.find(name => libraries.includes(name) || libraries.includes(`${name}-binary`))
  return `${declared ?? (driver ? `${plain}+${driver}` : plain)}://${user}@${address}/app`
}

/**
 * Adds a Redis service to the draft if the application needs one.
 * @returns the values for the application's Redis environment variables, or an empty object if no
 *   service was added.
 */
export async function addRedis(
  service: string,
  part: DetectedApp,
  variables: Variables,
  draft: DraftConfig,
): Promise<Record<string, string>> {
  const all = Object.entries(variables)
  const isUrl = (name: string, value: string) =>
    /^rediss?:/.test(value) || (/(REDIS|BROKER)_+UR[LI]$/.test(name) && value === '')
  const has = (pattern: RegExp) => all.some(([name]) => pattern.test(name))
  const hasHost = has(/REDIS_+(HOST|ADDR)/)
  const isDeclared =
    hasHost ||
    all.some(([name, { value }]) => isUrl(name, value)) ||
    listHerokuAddons(part).some(name => name.includes('redis'))
  const isNeeded =
    part.libraries.some(name => /^(bullmq|bull|sidekiq|rq|celery)$/.test(name)) ||
    all.some(([, { value }]) => value === 'redis')
  if (!isNeeded && !part.libraries.some(name => name.endsWith('redis'))) return {}
  const isElsewhere = all.some(
    ([name, variable]) => /REDIS|BROKER/.test(name) && pointsToRemoteServer(variable),
  )
  const isOff = all.some(
    ([name, { value }]) => /REDIS/.test(name) && /ENABLE|USE_/.test(name) && /^(false|0)$/i.test(value),
  )
  if (isOff) return {}
  const lacksPassword = hasHost && !has(/REDIS_+PASS/)
  const warning = lacksPassword
    ? ' The application has no setting for a Redis password, so other applications on these hosts could use that server too.'
    : ''
  const question = {
    text: `${service} can use Redis. Should Muster run a new Redis server for it?${warning}`,
    choices: { yes: 'Yes', no: 'No' },
    default: (isNeeded || isDeclared) && !isElsewhere ? 'yes' : 'no',
  }
  if ((await draft.ask(question, !isDeclared || lacksPassword || isElsewhere)) === 'no') return {}
  const password = lacksPassword ? '' : draft.generateSecret('REDIS_PASSWORD')
  draft.services['redis'] = {
    image: 'redis:7',
    command: [
      'sh',
      '-c',
      'exec docker-entrypoint.sh redis-server --appendonly yes --requirepass "$PASSWORD"',
    ],
    port: 6379,
    ports: has(/REDIS_+HOST/) && !has(/REDIS_+PORT/) ? ['6379:6379'] : undefined,
    volumes: ['redis:/data'],
    env: { PASSWORD: password },
  }
  const HOST = '${REDIS_SERVICE_HOST}'
  const PORT = '${REDIS_SERVICE_PORT}'
  const url = `redis://${password && `:${password}@`}${HOST}:${PORT}`
  const fields: Record<string, string> = { HOST, PORT, ADDR: `${HOST}:${PORT}`, PASS: password }
  const env = all.flatMap(([name, { value }]) => {
    const text = isUrl(name, value)
      ? url + (/\/\d+$/.exec(value)?.[0] ?? '')
      : fields[/REDIS_+([A-Z]{4})/.exec(name)?.[1] ?? '']
    return text === undefined ? [] : [[name, text]]
  })
  return {
    ...(env.length === 0 && { REDIS_URL: url }),
    ...(part.libraries.includes('celery') && { CELERY_BROKER_URL: url }),
    ...Object.fromEntries(env),
  }
}

/** Returns the names of the add-ons in Heroku's `app.json`. */
export function listHerokuAddons({ project }: DetectedApp): string[] {
  const { addons } = project.readJson<{ addons: (string | { plan?: string } | null)[] }>('app.json')
  return Array.isArray(addons)
    ? addons.map(addon => (typeof addon === 'string' ? addon : String(addon?.plan)))
    : []
}
