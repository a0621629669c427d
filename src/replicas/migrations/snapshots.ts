/** Reads the snapshots of earlier formats, which can't be rewritten and outlive their hosts. */
import { FORMAT, VERSION } from '../../base/tools/index.ts'

/**
 * The values of the restic tags that format 0 didn't write. All copies of a snapshot must get the same
 * sequence number, so all such snapshots get 0, and are ordered by time.
 */
export const OLDER_SNAPSHOT_TAGS = { sequence: 0 }

/**
 * A confined shell script that gives a restored snapshot of files today's layout. The snapshot is in
 * its working directory. Format 0 kept the SQLite databases in `sqlite` instead of `copies/sqlite`, and
 * had no archive of sparse files.
 */
export const CONVERT_SNAPSHOT_LAYOUT = `if [ ! -d copies ]; then
  mkdir -p sqlite copies && mv -T sqlite copies/sqlite && tar -cf copies/sparse.tar -T /dev/null; fi`

/** Adds what format 0 didn't record to a snapshot in a catalog, or in another agent's response. */
export function withSequenceNumber(snapshot: object): object {
  return { ...OLDER_SNAPSHOT_TAGS, ...snapshot }
}

/** @throws if a newer version of Muster took the snapshot, because its layout is then unknown */
export function assertReadableSnapshot({ format = 0 }: { readonly format?: number | undefined }): void {
  if (format > FORMAT.number)
    throw new Error(
      `the snapshot has format ${format}, but Muster ${VERSION} only knows formats up to ${FORMAT.number}. Upgrade Muster to the version that took the snapshot`,
    )
}
