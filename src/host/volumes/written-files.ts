/** Sorts the files that a service wrote outside its volumes. Pure. */
import { groupBy } from '../../base/tools/index.ts'
import { isWithin } from './mounts.ts'

/** A directory or a single file with data. */
export interface WrittenPath {
  readonly path: string
  /** One of its files: a database if it has one. */
  readonly example: string
  /** The size of the files that the search measured, which may not be all of them. */
  readonly bytes?: number | undefined
  /** A `file` is in a directory that also has code. A `volume` is an image's own `VOLUME`. */
  readonly kind: 'file' | 'folder' | 'volume'
}

export interface WrittenGroup extends WrittenPath {
  readonly files: readonly string[]
}

/** The paths that a service's settings name. */
export interface NamedPaths {
  /** Every file below these paths is data, and belongs to the first of them that contains it. */
  readonly kept: readonly string[]
  readonly ephemeral: readonly string[]
}

/**
 * - `data` stops a deploy.
 * - `scratch` looks like a cache, a log or a temporary file. It doesn't stop a deploy, but is kept for a week.
 * - `ephemeral` may be deleted, because the operator said so.
 */
export type FileClass = 'data' | 'scratch' | 'ephemeral'

/** An application's own `tmp` is not in this list, because Strapi and AdonisJS keep data there. */
const SCRATCH = [
  /(^|\/)([._]?caches?|__pycache__|node_modules)(\/|$)/i,
  /\.(log(\.\d+)?(\.gz)?|pid|sock|pyc|(?<=[^/]\.)te?mp|cache|tsbuildinfo)$/i,
  /^\/((var\/)?(run|lock|tmp)|dev|var\/lib\/(nginx|php\/sessions))(\/|$)/,
  /(^|\/)logs?(\/|$)/i,
  // What Rails, CakePHP and Tomcat keep in their own temporary directory.
  /(^|\/)(tmp\/(pids|sockets|sessions|restart\.txt)|tomcat\/temp)(\/|$)/,
  // The caches of frameworks and package managers.
  /(^|\/)(storage\/framework|\.next|\.nuxt|\.npm|\.yarn|\.bundle|\.?venv|\.pm2|\.pki|\.fontconfig)(\/|$)/,
  /(^|\/)\.config\/([\w-]+-nodejs|configstore|psysh|chromium|google-chrome)(\/|$)/,
  /(^|\/)\.(\w+_history|lesshst|viminfo|wget-hsts|mongodb)(\/|$)/,
]
/** Databases that are not SQLite, such as those of H2 and bbolt, have these names too. */
const DATABASE_NAME = /\.(db|sqlite3?)$/i
const TEMPORARY_OR_LOGS = /(^\/(var\/)?tmp|(^|\/)logs?)\//i
/** An application can nest directories thousands of levels deep, and no operator would name such a path. */
const DEPTH_MAX = 16

/** Classifies a file by its path alone. A file with a SQLite header is data even if this returns `scratch`. */
export function classifyPath(path: string, { kept, ephemeral }: NamedPaths): FileClass {
  if (kept.some(directory => isWithin(directory, path))) return 'data'
  const main = mainFileOf(path)
  if (ephemeral.some(directory => isWithin(directory, main))) return 'ephemeral'
  const isDatabase = DATABASE_NAME.test(main) && TEMPORARY_OR_LOGS.test(main) && !/cache/i.test(main)
  return SCRATCH.some(rule => rule.test(path)) && !isDatabase ? 'scratch' : 'data'
}

/** Chooses one of the directories above a file, which are listed from the top. Returns undefined if each has code. */
export type DirectoryChooser = (directories: readonly string[]) => string | undefined

/**
 * Groups the data among some files by the paths that an operator would name. A group of the kind `folder` stands for
 * everything below it, whatever the names are.
 * @param databases the files that have a SQLite header
 */
export function groupData(
  files: readonly string[],
  databases: ReadonlySet<string>,
  named: NamedPaths,
  chooseDirectory: DirectoryChooser,
): WrittenGroup[] {
  const isData = (file: string) =>
    databases.has(mainFileOf(file)) || classifyPath(file, named) === 'data'
  const pathOf = (file: string) =>
    named.kept.find(directory => isWithin(directory, file)) ??
    chooseDirectory(directoriesAbove(file)) ??
    file
  const groups = groupBy(files.filter(isData).sort(), file => pathOf(mainFileOf(file)))
  return [...groups].map(([path, own]) => {
    const sorted = own.toSorted((a, b) => compareImportance({ example: a }, { example: b }))
    const [example = ''] = sorted
    return { path, example, kind: path === mainFileOf(example) ? 'file' : 'folder', files: sorted }
  })
}

/** Sorts what a person would miss most to the front: databases, and then the largest files. */
export function compareImportance(
  a: Pick<WrittenPath, 'example' | 'bytes'>,
  b: Pick<WrittenPath, 'example' | 'bytes'>,
): number {
  const rank = ({ example }: typeof a) => Number(DATABASE_NAME.test(example))
  return rank(b) - rank(a) || (b.bytes ?? 0) - (a.bytes ?? 0)
}

/** Lists the directories above a path, from the top, but at most `DEPTH_MAX` of them. */
export function directoriesAbove(path: string): string[] {
  const names = path.split('/', DEPTH_MAX + 1).slice(0, -1)
  return names.map((_, index) => names.slice(0, index + 1).join('/')).filter(Boolean)
}

/** SQLite keeps its newest writes in a file next to the database. */
function mainFileOf(path: string): string {
  return path.replace(/(?<=[^/])-(wal|shm|journal)$/, '')
}
