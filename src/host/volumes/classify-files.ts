/**
 * Classifies the files that a service wrote outside its volumes, and groups those that are data. This
 * file does no I/O.
 */
import { isWithin } from './mounts.ts'

/** A directory or single file in which a service wrote data outside its volumes. */
export interface WrittenPath {
  readonly path: string
  /** One of the files at this path, preferably a database. */
  readonly example: string
  /** The total size of the files that were measured, which may not be all of the files at this path. */
  readonly bytes?: number | undefined
  /**
   * What `path` refers to. `file` is a single file in a directory that also contains code, `folder` is
   * a whole directory, and `volume` is a `VOLUME` that the image declares.
   */
  readonly kind: 'file' | 'folder' | 'volume'
}

export interface WrittenGroup extends WrittenPath {
  readonly files: readonly string[]
}

/** The paths that a service's settings declare as data or as ephemeral. */
export interface NamedPaths {
  /**
   * Every file below these paths counts as data, and is grouped under the first path that contains it.
   */
  readonly kept: readonly string[]
  readonly ephemeral: readonly string[]
}

/**
 * How a file that a service wrote outside its volumes is treated:
 * - `data` blocks a deploy.
 * - `scratch` looks like a cache, a log or a temporary file. It doesn't block a deploy, but is kept for
 *   a week.
 * - `ephemeral` may be deleted, because the operator listed it in the `ephemeral` setting.
 */
export type FileClass = 'data' | 'scratch' | 'ephemeral'

/**
 * Patterns for caches, logs and temporary files. An application's own `tmp` directory is deliberately
 * missing, because Strapi and AdonisJS store data there.
 */
const SCRATCH = [
  /(^|\/)([._]?caches?|__pycache__|node_modules)(\/|$)/i,
  /\.(log(\.\d+)?(\.gz)?|pid|sock|pyc|(?<=[^/]\.)te?mp|cache|tsbuildinfo)$/i,
  /^\/((var\/)?(run|lock|tmp)|dev|var\/lib\/(nginx|php\/sessions))(\/|$)/,
  /(^|\/)logs?(\/|$)/i,
  // The files that Rails, CakePHP and Tomcat keep in their own temporary directories.
  /(^|\/)(tmp\/(pids|sockets|sessions|restart\.txt)|tomcat\/temp)(\/|$)/,
  // The caches of frameworks and package managers.
  /(^|\/)(storage\/framework|\.next|\.nuxt|\.npm|\.yarn|\.bundle|\.?venv|\.pm2|\.pki|\.fontconfig)(\/|$)/,
  /(^|\/)\.config\/([\w-]+-nodejs|configstore|psysh|chromium|google-chrome)(\/|$)/,
  /(^|\/)\.(\w+_history|lesshst|viminfo|wget-hsts|mongodb)(\/|$)/,
]
/**
 * Matches the file extensions of databases. Besides SQLite, databases such as H2 and bbolt use them
 * too.
 */
const DATABASE_NAME = /\.(db|sqlite3?)$/i
const TEMPORARY_OR_LOGS = /(^\/(var\/)?tmp|(^|\/)logs?)\//i
/**
 * The maximum directory depth at which files are grouped. An application can nest directories thousands
 * of levels deep, but no operator would configure such a path.
 */
const DEPTH_MAX = 16

/**
 * Classifies a file by its path alone. Callers must treat a file with a SQLite header as data, even if
 * this returns `scratch`.
 */
export function classifyPath(path: string, { kept, ephemeral }: NamedPaths): FileClass {
  if (kept.some(directory => isWithin(directory, path))) return 'data'
  const main = stripSqliteSuffix(path)
  if (ephemeral.some(directory => isWithin(directory, main))) return 'ephemeral'
  const isDatabase = DATABASE_NAME.test(main) && TEMPORARY_OR_LOGS.test(main) && !/cache/i.test(main)
  return SCRATCH.some(rule => rule.test(path)) && !isDatabase ? 'scratch' : 'data'
}

/**
 * Chooses the directory under which a file is grouped, given its parent directories from the outermost
 * to the innermost. Returns undefined if all of them contain code.
 */
export type DirectoryChooser = (directories: readonly string[]) => string | undefined

/**
 * Selects the files that are data, and groups them by the paths that an operator would list in the
 * settings. A group of kind `folder` covers everything in that directory, regardless of the file names.
 * @param databases the files that have a SQLite header
 */
export function groupDataFiles(
  files: readonly string[],
  databases: ReadonlySet<string>,
  named: NamedPaths,
  chooseDirectory: DirectoryChooser,
): WrittenGroup[] {
  const isData = (file: string) =>
    databases.has(stripSqliteSuffix(file)) || classifyPath(file, named) === 'data'
  const pathOf = (file: string) =>
    named.kept.find(directory => isWithin(directory, file)) ??
    chooseDirectory(listParentDirectories(file)) ??
    file
  const groups = Map.groupBy(files.filter(isData).sort(), file => pathOf(stripSqliteSuffix(file)))
  return [...groups].map(([path, groupFiles]) => {
    const sorted = groupFiles.toSorted((a, b) => compareImportance({ example: a }, { example: b }))
    const [example = ''] = sorted
    return {
      path,
      example,
      kind: path === stripSqliteSuffix(example) ? 'file' : 'folder',
      files: sorted,
    }
  })
}

/**
 * A comparator that sorts the data that users would miss most to the front: databases first, then by
 * descending size.
 */
export function compareImportance(
  a: Pick<WrittenPath, 'example' | 'bytes'>,
  b: Pick<WrittenPath, 'example' | 'bytes'>,
): number {
  const rank = ({ example }: typeof a) => Number(isDatabaseName(example))
  return rank(b) - rank(a) || (b.bytes ?? 0) - (a.bytes ?? 0)
}

export function isDatabaseName(path: string): boolean {
  return DATABASE_NAME.test(path)
}

/**
 * Lists the parent directories of a path, starting with the outermost, up to a maximum of `DEPTH_MAX`.
 */
export function listParentDirectories(path: string): string[] {
  const names = path.split('/', DEPTH_MAX + 1).slice(0, -1)
  return names.map((_, index) => names.slice(0, index + 1).join('/')).filter(Boolean)
}

/**
 * Strips a `-wal`, `-shm` or `-journal` suffix, so that the files in which SQLite keeps recent writes
 * are treated like their database.
 */
function stripSqliteSuffix(path: string): string {
  return path.replace(/(?<=[^/])-(wal|shm|journal)$/, '')
}
