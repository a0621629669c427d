/**
 * Measures files that were deleted while they are open or mapped. They take disk space, but `du`
 * doesn't find them.
 */
import { execFile } from 'node:child_process'
import { statfs } from 'node:fs/promises'
import { sumOf, findSystemProgram } from '../../../base/tools/index.ts'

const SEARCH_MS_MAX = 30_000
const OUTPUT_BYTES_MAX = 16 * 2 ** 20
/** The unit of `%b` in the output of `find`. */
const BLOCK_BYTES = 512

interface DeletedFile {
  readonly device: string
  readonly inode: string
  readonly bytes: number
  /** A link to the file, such as `/proc/4711/fd/3`. */
  readonly link: string
}

/**
 * Returns the total bytes or inodes of the deleted files that these processes hold open on the disk
 * that contains `path`. Doesn't open any of the files.
 */
export async function measureDeletedFiles(
  pids: readonly number[],
  path: string,
  unit: 'bytes' | 'inodes',
  signal: AbortSignal,
): Promise<number> {
  if (pids.length === 0) return 0
  const disk = await identifyDisk(path)
  let amount = 0
  for (const files of Map.groupBy(
    await findDeletedFiles(pids, signal),
    ({ device }) => device,
  ).values()) {
    if (!(await isOnDisk(files, disk))) continue
    const distinct = [...new Map(files.map(file => [file.inode, file])).values()]
    amount += unit === 'bytes' ? sumOf(distinct, 'bytes') : distinct.length
  }
  return amount
}

function findDeletedFiles(pids: readonly number[], signal: AbortSignal): Promise<DeletedFile[]> {
  const directories = pids.flatMap(pid => [`/proc/${pid}/fd`, `/proc/${pid}/map_files`])
  const tests = ['-maxdepth', '1', '-type', 'f', '-links', '0']
  const find = [findSystemProgram('find'), '-L', ...directories, ...tests, '-printf', '%D %i %b %p\\n']
  const options = { timeout: SEARCH_MS_MAX, maxBuffer: OUTPUT_BYTES_MAX, signal }
  return new Promise(resolve => {
    // `find` fails if a process exits during the search, but the rest of its output is still valid.
    execFile(findSystemProgram('nice'), find, options, (_error, output) =>
      resolve(output.split('\n').slice(0, -1).map(parseLine)),
    )
  })
}

function parseLine(line: string): DeletedFile {
  const [device = '', inode = '', blocks, link = ''] = line.split(' ')
  return { device, inode, bytes: Number(blocks) * BLOCK_BYTES, link }
}

/**
 * Returns true if the files are on `disk`. All `files` must be on the same device, so it is enough to
 * check the first file that is still open.
 */
async function isOnDisk(files: readonly DeletedFile[], disk: string): Promise<boolean> {
  for (const { link } of files) {
    const found = await identifyDisk(link).catch(() => undefined)
    if (found !== undefined) return found === disk
  }
  return false
}

/**
 * Identifies the disk that contains `path` by its total size. The device number wouldn't work, because
 * each writable layer has its own device number. A layer does, however, report the size of the disk
 * that it is stored on.
 */
async function identifyDisk(path: string): Promise<string> {
  const { blocks, bsize } = await statfs(path)
  return `${blocks} blocks of ${bsize} bytes`
}
