/** Cuts the dump of a whole server into one file for each database. Pure. */

/** The comments with which `pg_dumpall` and `mysqldump` begin a database. */
const DATABASE = /^-- (?:Database "(.*)" dump|Current Database: `(.*)`)\n$/
const LINE_BYTES_MAX = 2 ** 16
const FILES_MAX = 9_999

/**
 * Yields the text unchanged, each part with the name of its file, such as `0002-shop.sql`. So the files, joined in the
 * order of their names, are the dump again. `0000-server.sql` has the roles or accounts. A MySQL database with views
 * gets a second file, because `mysqldump` creates those last.
 */
export async function* splitDump(
  chunks: AsyncIterable<Buffer> | Iterable<Buffer>,
): AsyncGenerator<{ readonly name: string; readonly text: Buffer }> {
  let name = '0000-server.sql'
  let count = 0
  /** True among the rows of a COPY statement, where any text can begin a line. */
  let isInRows = false
  let isAtLineStart = true
  let rest: Buffer = Buffer.alloc(0)
  for await (const chunk of chunks) {
    const data: Buffer = Buffer.concat([rest, chunk])
    let yielded = 0
    let start = 0
    for (
      let end: number;
      (end = data.indexOf(0x0a, start) + 1) > 0;
      start = end, isAtLineStart = true
    ) {
      if (!isAtLineStart || (isInRows ? end - start !== 3 : end - start > LINE_BYTES_MAX)) continue
      const line = data.toString('utf8', start, end)
      const match = isInRows ? null : DATABASE.exec(line)
      isInRows = isInRows ? line !== '\\.\n' : /^COPY .* FROM stdin;\n$/.test(line)
      if (match === null || count === FILES_MAX) continue
      yield { name, text: data.subarray(yielded, start) }
      yielded = start
      const database = (match[1] ?? match[2] ?? '').replace(/[^\w.-]/g, '_').slice(0, 64)
      name = `${String(++count).padStart(4, '0')}-${database}.sql`
    }
    // The beginning of a line waits for its end, unless it is too long to be one that matters.
    const isLong = data.length - start > LINE_BYTES_MAX
    if (isLong) isAtLineStart = false
    rest = data.subarray(isLong ? data.length : start)
    yield { name, text: data.subarray(yielded, data.length - rest.length) }
  }
  yield { name, text: rest }
}
