/** Splits the dump of a whole database server into one file per database. This file does no I/O. */

/** Matches the comment with which `pg_dumpall` or `mysqldump` starts each database. */
const DATABASE = /^-- (?:Database "(.*)" dump|Current Database: `(.*)`)\n$/
const LINE_BYTES_MAX = 2 ** 16
const FILES_MAX = 9_999

/**
 * Yields the dump unchanged in pieces, each with the name of the file that it belongs in, such as
 * `0002-shop.sql`. Concatenating the files in name order reproduces the dump. `0000-server.sql`
 * contains the roles or accounts. A MySQL database with views gets a second file, because `mysqldump`
 * creates views last.
 */
export async function* splitDump(
  chunks: AsyncIterable<Buffer> | Iterable<Buffer>,
): AsyncGenerator<{ readonly name: string; readonly text: Buffer }> {
  let name = '0000-server.sql'
  let count = 0
  /** True inside the data rows of a COPY statement, where a line can contain any text. */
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
    // Hold back an incomplete line until the next chunk, unless it is already too long to be a database
    // header or a COPY statement.
    const isLong = data.length - start > LINE_BYTES_MAX
    if (isLong) isAtLineStart = false
    rest = data.subarray(isLong ? data.length : start)
    yield { name, text: data.subarray(yielded, data.length - rest.length) }
  }
  yield { name, text: rest }
}
