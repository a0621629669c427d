/** Restores a backup into a scratch directory, to find out whether it would work on the day it is needed. */
import { existsSync } from 'node:fs'
import { BASH } from '../../../base/tools/index.ts'
import { revealPath, runConfined } from './app-directory.ts'
import type { Volumes } from './application-volumes.ts'
import { type PrivateServer, verifyDatabaseFiles } from './private-server.ts'
import { prepareForDatabaseInit, type Source } from './replacement.ts'
import { makeDirectory } from './snapshots.ts'

/**
 * A script that runs SQLite's integrity check on every database in `/files`. Errors other than damage are
 * ignored, because a healthy database may need a collation or a function that only its application has.
 */
const CHECK_SQLITE = String.raw`set -eo pipefail; cd /files
  find . -type f -size +511c -print0 | while IFS= read -r -d '' file; do
    header=; read -r -d '' -n 15 header <"$file" || :
    [ "$header" = 'SQLite format 3' ] || continue
    if result=$(sqlite3 -bail "$file" 'PRAGMA ignore_check_constraints = 1' 'PRAGMA integrity_check(1)' 2>&1 </dev/null)
    then [ "$result" != ok ] || continue
    else [[ $result = *malformed* || $result = *'not a database'* ]] || continue
    fi
    printf '%q: %.200s\n' "$file" "$result" >&2; exit 1
  done`

/**
 * Lets `source` fill a scratch directory, checks the result, and deletes it again. No volume is touched.
 * @param server the volume's database server, which must load the dump or start on the files
 * @throws an error that says what is wrong with the data
 */
export async function testRestore(
  volumes: Volumes,
  { volume, source, server }: { volume: string; source: Source; server: PrivateServer | undefined },
  signal: AbortSignal,
): Promise<void> {
  await using scratch = await volumes.snapshots.createTemporaryDirectory()
  const disk = revealPath(scratch.directory)
  const files = makeDirectory(`${disk}/files`)
  const dump = `${disk}/dump.sql`
  await source({ volume, files, dump, disk }, signal)
  const hasDump = existsSync(dump)
  if (hasDump) await prepareForDatabaseInit(files, server?.user, disk)
  else
    await runConfined(['nice', ...BASH, '-c', CHECK_SQLITE], {
      write: { '/files': files }, // SQLite has to apply a database's log.
      failure: 'a SQLite database is damaged:',
      signal,
    })
  const restored = { volume, directory: files, isLive: false, ...(hasDump && { dump }) }
  if (server !== undefined) await verifyDatabaseFiles(volumes, server, [restored], signal)
}
