/**
 * Parses a container's `volumes` setting, and detects which volumes belong to a database server. This
 * file does no I/O.
 */
import { createHash } from 'node:crypto'
import { posix } from 'node:path'
import type { Engine } from './schema.ts'

/** The name of the volume that all of an application's processes share. */
export const DATA_DIR = 'DATA_DIR'

/** One line of `volumes`, such as `data:/var/lib/app:ro`. */
export interface Mount {
  /** The name of a volume, or the path of a bind mount. */
  readonly volume: string
  readonly target: string
  readonly isReadOnly: boolean
  /** Docker's options, such as `ro` and `z`. */
  readonly options: readonly string[]
}

/**
 * Describes how a service uses a volume. These are stored in the release, so that hosts don't have to
 * parse `volumes` or detect database servers themselves.
 */
export interface DataMount extends Omit<Mount, 'options'> {
  /**
   * The kind of database server that this service runs on the volume, or `files` if it isn't the
   * volume's database server.
   */
  readonly engine: Engine
}

/** The service settings that `detectDataMounts` needs. */
export interface MountSettings {
  readonly image?: string | undefined
  readonly command?: string | readonly string[] | undefined
  readonly entrypoint?: string | readonly string[] | undefined
  readonly volumes?: readonly string[] | undefined
  readonly engine?: Engine | undefined
  readonly env?: unknown
}

/** Matches host paths that contain sockets, devices or system settings rather than data. */
const SYSTEM_PATH = /^\/((var\/)?run|dev|proc|sys|etc\/(localtime|timezone))(\/|$)/
/**
 * Matches the directories in which the common images of PostgreSQL, MySQL, MariaDB, MongoDB and Redis
 * store their data.
 */
const SERVER_DIRECTORY =
  /^\/(var\/lib\/(postgresql(\/data|\/\d+\/\w+)?|mysql)|data\/db|bitnami\/(postgresql|mysql|mariadb|mongodb|redis)(\/data)?)$/
const REDIS_IMAGE = /(^|\/)(redis|valkey)([:@]|$)/
/** Matches the official image, and the popular images that are built on it and keep its paths. */
const POSTGRES_IMAGE = /(^|\/)(postgres|postgis|pgvector):/
/** From this major version on, the official image refuses a volume at `/var/lib/postgresql/data`. */
export const POSTGRES_NEW_LAYOUT = 18
const SERVER_COMMAND =
  /^$|^-|(^|(-c|exec|&&|;|\.sh) +["']?)(\S*\/)?(postgres|mysqld|mariadbd|mongod|(redis|valkey)-server)\b/
const SERVER_AT_END =
  /(?<=(?:^|&&|;|(?<!\\)\n)\s*)(?=(?:\S*\/)?(?:postgres|mysqld|mariadbd|mongod|(?:redis|valkey)-server)(?: (?:\\\n|[^;&|\n])*)?\s*$)/
/**
 * Matches the environment variables that the common database images read only when they create a new
 * database.
 */
const CREDENTIAL =
  /^(POSTGRES|MYSQL|MARIADB|MONGO_INITDB)_(ROOT_)?(PASSWORD|USER|USERNAME|DB|DATABASE)$/

export function parseMount(line: string): Mount {
  const [volume = '', target = '', flags] = line.split(':')
  const options = flags?.split(',') ?? []
  return {
    // Don't normalize a relative path, because its leading `./` is what marks it as a bind mount.
    volume: volume.startsWith('.') ? volume : normalizePath(volume),
    target: normalizePath(target),
    isReadOnly: options.includes('ro'),
    options,
  }
}

export function formatMount({ volume, target, options }: Omit<Mount, 'isReadOnly'>): string {
  return [volume, target, ...(options.length > 0 ? [options.join(',')] : [])].join(':')
}

export function isBindMount(volume: string): boolean {
  return volume.startsWith('/')
}

/** Returns the bind mounts among the lines of `volumes`. */
export function parseBindMounts(lines: readonly string[] = []): Mount[] {
  return lines.map(parseMount).filter(({ volume }) => isBindMount(volume))
}

/**
 * Returns those of a container's mounts that can hold data, each with its detected database engine.
 *
 * The `engine` setting overrides the detection. It applies to the mounts in which a database server was
 * detected or, if there are none, to all writable mounts.
 */
export function detectDataMounts(settings: MountSettings): DataMount[] {
  const mounts = (settings.volumes ?? [])
    .map(parseMount)
    .filter(({ volume }) => !SYSTEM_PATH.test(volume) && !volume.startsWith('.'))
    .map(({ volume, target, isReadOnly }) => ({ volume, target, isReadOnly }))
    .map(mount => ({ ...mount, engine: detectEngine(mount, settings) }))
  const { engine } = settings
  if (engine === undefined) return mounts
  const chosen = mounts.some(isDatabaseServerMount)
    ? mounts.filter(isDatabaseServerMount)
    : filterWritableMounts(mounts)
  return mounts.map(mount => (chosen.includes(mount) ? { ...mount, engine } : mount))
}

export function filterWritableMounts<T extends { readonly isReadOnly: boolean }>(
  mounts: readonly T[] = [],
): T[] {
  return mounts.filter(({ isReadOnly }) => !isReadOnly)
}

export function isDatabaseServerMount({ engine }: { readonly engine: Engine }): boolean {
  return engine !== 'files'
}

export function supportsSqlDump(engine: Engine | undefined): engine is 'postgres' | 'mysql' {
  return engine === 'postgres' || engine === 'mysql'
}

/**
 * Adds `exec` before the database server in an `sh -c` command, so that the server replaces the shell.
 * A shell doesn't forward the stop signal, which would make Redis lose its unsaved data. Other commands
 * are returned unchanged.
 */
export function addExecToServerCommand(words: readonly string[]): readonly string[] {
  const [shell = '', option = '', script = '', ...others] = words
  if (!/(^|\/)(ba|da|a)?sh$/.test(shell) || !/^-\w*c$/.test(option)) return words
  return [shell, option, script.replace(SERVER_AT_END, 'exec '), ...others]
}

/**
 * Returns the names under which a Redis or Valkey finds its data, or nothing for any other service or if they
 * are unknown. With `--appendonly yes`, the server ignores a `dump.rdb`, and starts empty.
 */
export function listRedisDataFiles({ image = '', command = [] }: MountSettings): string[] {
  const line = [command].flat().join(' ')
  if (/--(append(dir|file)name|dbfilename|dir) /.test(line)) return []
  const appendOnly = ['appendonlydir', 'appendonly.aof']
  if (/--appendonly ["']?yes/.test(line)) return appendOnly
  if (!REDIS_IMAGE.test(image) || /bitnami/.test(image)) return []
  return line.includes('.conf') ? [] : ['dump.rdb']
}

/** PostgreSQL and PostGIS image tags begin with the major version. Other extensions' tags have it after `pg`. */
export function parsePostgresMajor(image: string): number | undefined {
  return Number((/:[^/]*pg(\d\d)\b/.exec(image) ?? /:(\d\d)(?!\d)[^/]*$/.exec(image))?.[1]) || undefined
}

/**
 * Returns a service's `volumes`, with the data at the mount point that the official PostgreSQL image of its
 * version uses. Other services' volumes, and those of a server with its own `PGDATA`, are unchanged.
 */
export function fitPostgresMounts(settings: MountSettings): string[] {
  const { image = '', volumes = [] } = settings
  const major = parsePostgresMajor(image)
  if (major === undefined || !POSTGRES_IMAGE.test(image) || envOf(settings)['PGDATA'])
    return [...volumes]
  const paths = ['/var/lib/postgresql/data', '/var/lib/postgresql']
  const [wrong = '', right = ''] = major >= POSTGRES_NEW_LAYOUT ? paths : paths.toReversed()
  const mounts = volumes.map(parseMount)
  if (mounts.some(({ target }) => target === right)) return [...volumes]
  return mounts.map((mount, index) =>
    mount.target === wrong ? formatMount({ ...mount, target: right }) : (volumes[index] ?? ''),
  )
}

/**
 * Returns SHA-256 digests of the environment variables that hold a database's credentials, keyed by
 * variable name. The digests reveal when these variables change, which matters because a database that
 * already exists ignores such a change.
 * @param secrets the contents of the container's secret files, keyed by path. They are needed because
 *   the images also read a variable `NAME` from the file given in `NAME_FILE`.
 */
export function hashCredentials(
  settings: MountSettings,
  secrets: Readonly<Record<string, string>>,
): Record<string, string> {
  const digests = Object.entries(envOf(settings)).flatMap(([key, text]) => {
    const name = key.replace(/_FILE$/, '')
    const value = name === key ? text : secrets[text]?.replace(/\n+$/, '')
    if (!CREDENTIAL.test(name) || value === undefined) return []
    return [[name, createHash('sha256').update(value).digest('hex')]]
  })
  return Object.fromEntries(digests)
}

/** True if `path` is `directory`, or is below it. */
export function isWithin(directory: string, path: string): boolean {
  const start = posix.normalize(`${directory}/`)
  return start === './' || posix.normalize(`${path}/`).startsWith(start)
}

/** Normalizes a path, and removes a trailing slash. */
export function normalizePath(path: string): string {
  return posix.normalize(path).replace(/(.)\/$/, '$1')
}

export function envOf({ env = {} }: MountSettings): Record<string, string> {
  return env as Record<string, string>
}

function detectEngine({ target, isReadOnly }: Omit<Mount, 'options'>, settings: MountSettings): Engine {
  const { image = '', command = [], entrypoint = [] } = settings
  const commandLine = [command].flat().join(' ') || [entrypoint].flat().join(' ')
  if (isReadOnly || !SERVER_COMMAND.test(commandLine.trim())) return 'files'
  if (isWithin(target, envOf(settings)['PGDATA'] ?? '')) return 'postgres'
  if (target === '/var/lib/mysql') return 'mysql'
  if (SERVER_DIRECTORY.test(target))
    return isWithin('/var/lib/postgresql', target) ? 'postgres' : 'paused'
  return target === '/data' && /(^|\/)(redis|valkey|postgres)([:@]|$)/.test(image) ? 'paused' : 'files'
}
