/** Tells data from the other files that a service has written outside of its volumes. Pure. */
import { posix } from 'node:path'
import { groupBy } from '../../base/tools/index.ts'
import { isWithin } from './volumes.ts'

/** A folder or a single file with data. */
export interface WrittenPath {
  readonly path: string
  /** One of its files. */
  readonly example: string
  /** `file`: it lies among the code. `volume`: it is an image's own `VOLUME`. */
  readonly kind: 'file' | 'folder' | 'volume'
}

/** The paths that the settings name. */
export interface NamedPaths {
  /** Each file here is data, whatever its name is. It belongs to the first path that has it. */
  readonly kept: readonly string[]
  readonly ephemeral: readonly string[]
}

/** The well-known caches and temporary files. An application's own `tmp` is not among them: Strapi and AdonisJS keep data there. */
const SCRATCH = [
  /(^|\/)([._]?caches?|__pycache__|node_modules)(\/|$)/i,
  /\.(log(\.\d+)?(\.gz)?|pid|sock|pyc|(?<=[^/]\.)te?mp|cache|tsbuildinfo)$/i,
  /^\/((var\/)?(run|lock)|dev|var\/lib\/(nginx|php\/sessions))(\/|$)/,
  // What Rails, CakePHP and Tomcat keep in their own temporary folder.
  /(^|\/)(tmp\/(pids|sockets|sessions|restart\.txt)|tomcat\/temp)(\/|$)/,
  // The databases of browsers, of caches and of Celery's clock.
  /^\/(var\/)?tmp\/([^/]*(chrom|profile)[^/]*\/|.*(cache|celerybeat))/i,
  // The caches of frameworks and of package managers.
  /(^|\/)(storage\/framework|\.next|\.nuxt|\.npm|\.yarn|\.bundle|\.?venv|\.pm2|\.pki|\.fontconfig)(\/|$)/,
  /(^|\/)\.config\/([\w-]+-nodejs|configstore|psysh|chromium|google-chrome)(\/|$)/,
  /(^|\/)\.(\w+_history|lesshst|viminfo|wget-hsts|mongodb)(\/|$)/,
]

/** In the system's temporary folders and among logs, only a database is data. */
const TEMPORARY_OR_LOGS = /(^\/(var\/)?tmp|(^|\/)logs?)(\/|$)/i
const DATABASE = /\.(db|sqlite3?)$/i

export function isData(path: string, { kept, ephemeral }: NamedPaths): boolean {
  if (kept.some(folder => isWithin(folder, path))) return true
  const main = mainFileOf(path)
  if (ephemeral.some(folder => isWithin(folder, main))) return false
  if (SCRATCH.some(rule => rule.test(path))) return false
  return !TEMPORARY_OR_LOGS.test(path) || DATABASE.test(main)
}

/** False if no file in this folder can be data, so that nobody needs to look. */
export function mayHoldData(folder: string, named: NamedPaths): boolean {
  return isData(`${folder}/any.db`, named)
}

/**
 * Sorts the data among some files by the paths that an operator would name.
 * @param folderOf chooses among the folders above a file, which begin with the highest. Undefined if each has code
 */
export function groupData(
  files: readonly string[],
  named: NamedPaths,
  folderOf: (folders: readonly string[]) => string | undefined,
): (WrittenPath & { readonly files: readonly string[] })[] {
  const pathOf = (file: string) =>
    named.kept.find(folder => isWithin(folder, file)) ?? folderOf(foldersAbove(file)) ?? file
  const data = files.filter(file => isData(file, named)).sort()
  return [...groupBy(data, file => pathOf(mainFileOf(file)))].map(([path, own]) => {
    const [example = ''] = own
    return { path, example, kind: path === mainFileOf(example) ? 'file' : 'folder', files: own }
  })
}

export function foldersAbove(path: string): string[] {
  const parent = posix.dirname(path)
  return parent === '.' || parent === '/' ? [] : [...foldersAbove(parent), parent]
}

/** SQLite has the newest writes in a file beside the database. */
function mainFileOf(path: string): string {
  return path.replace(/(?<=[^/])-(wal|shm|journal)$/, '')
}
