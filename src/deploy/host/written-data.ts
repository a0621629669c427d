/** Tells data from the other files that an application has written beside its code. Pure. */
import type { RequestFor } from '../protocol/operations.ts'
import type { WrittenData } from '../protocol/survey.ts'

const DATABASE = /\.(sqlite\d?|db3?|rdb|aof|duckdb|mdb)$/i
const DATA_FOLDER = /(^|\/)(uploads?|media|attachments|storage|data)\//i
/** These may be uploads, but also results that the application makes again. */
const DOCUMENT = /\.(jpe?g|png|gif|webp|heic|pdf|docx?|xlsx?|mp[34]|zip)$/i

/**
 * @param listing the output of `list-files.sh`
 * @param built the files of the release, with their times in seconds
 */
export function writtenDataIn(
  listing: string,
  built: readonly { readonly path: string; readonly mtime: number }[],
  { assets, paths: named }: NonNullable<RequestFor<'survey'>['data']>,
): Omit<WrittenData, 'folder'> {
  const times = new Map(built.map(({ path, mtime }) => [path, mtime]))
  const isIn = (folders: readonly string[], path: string) =>
    folders.some(folder => `${path}/`.startsWith(folder.replace(/\/?$/, '/')))
  const isNeeded = (path: string) => DATABASE.test(path) || DATA_FOLDER.test(path) || isIn(named, path)
  const paths = listing
    .split('\0')
    .flatMap(line => {
      const path = line.slice(line.indexOf(' ') + 1)
      return times.get(path) === Number.parseFloat(line) ? [] : path
    })
    .filter(path => !isIn(assets, path) && (isNeeded(path) || DOCUMENT.test(path)))
    .sort((a, b) => Number(DATABASE.test(b)) - Number(DATABASE.test(a)))
  return { paths: paths.slice(0, 3), count: paths.length, isNeeded: paths.some(isNeeded) }
}
