/**
 * Defines a transfer, which gives one volume new contents, and describes it to the user. The rules that
 * decide on transfers are in `find-transfers.ts`.
 */
import { formatAge, formatBytes, joinNames } from '../../base/tools/index.ts'
import type { Engine, MovedFiles } from '../../host/volumes/schema.ts'
import { type ListedCopy, shortIdOf } from '../../replicas/backups/index.ts'
import { timeText } from '../../replicas/cron/sentences.ts'

/** A replacement of a volume's contents, which starts the volume's next generation. */
export interface Transfer {
  readonly volume: string
  readonly to: string
  /** The host that had the volume until now. Undefined if no host has a record of the volume. */
  readonly formerHost: string | undefined
  /** The generation of the contents that are replaced on the host `to`, or 0 if there are none. */
  readonly replacedGeneration: number
  readonly source: TransferSource
  /**
   * The consent token of a restore or an import. It is saved in the volume's record to mark this
   * transfer as done.
   */
  readonly token?: string | undefined
}

export type TransferSource =
  /** The volume's files on another host, copied after the application has stopped writing to them. */
  | { kind: 'files'; from: string }
  /** A dump of the volume's database, for loading into a different major version of PostgreSQL. */
  | { kind: 'dump'; from: string; major: number }
  /** The volume's own contents, when the service changes to a new image, which is tried on a copy. */
  | { kind: 'copy' }
  /** Like `copy`, but the image is tried on the original, after a backup if `takesBackup` is true. */
  | { kind: 'in-place'; takesBackup: boolean }
  /** The volume's own contents, plus files that a replica wrote outside the volume. */
  | ({ kind: 'written' } & MovedFiles)
  /** Files to import from a path on the user's machine. */
  | { kind: 'archive'; path: string; engine: Engine }
  /**
   * A snapshot from the backups. Its `copies` are tried in order, in case one is damaged. `image` is
   * the image that wrote the files, if they belong to a database.
   */
  | {
      kind: 'snapshot'
      id: string
      format?: number | undefined
      atMs: number
      method: Engine
      bytes: number
      image: string | undefined
      copies: readonly ListedCopy[]
    }

/**
 * Describes a transfer to the user. If `nowMs` is given, the description includes the age of a
 * snapshot.
 */
export function transferText(
  { volume, to, source }: Pick<Transfer, 'volume' | 'to' | 'source'>,
  nowMs?: number,
): string {
  const when = (ms: number) =>
    `${timeText(ms)}` + (nowMs ? `, ${formatAge(Math.max(0, nowMs - ms))} ago` : '')
  switch (source.kind) {
    case 'files':
      return `copy the volume ${volume} from ${source.from} to ${to}, including the latest writes`
    case 'dump':
      return `dump the volume ${volume} on ${source.from}, and load it into PostgreSQL ${source.major} on ${to}. The new database uses the image's default postgresql.conf`
    case 'copy':
      return `copy the volume ${volume} on ${to}, and run the new image on the copy`
    case 'in-place':
      return `run the new image directly on the volume ${volume} on ${to}, WITHOUT a copy`
    case 'written':
      return `move ${joinNames(source.paths)} into the volume ${volume} on ${to}`
    case 'archive':
      return `replace the contents of the volume ${volume} on ${to} with ${source.path}`
    case 'snapshot': {
      const [first] = source.copies
      return `restore the volume ${volume} on ${to} as it was at ${when(source.atMs)}, from the snapshot ${shortIdOf(source)} (${formatBytes(source.bytes)}) in ${first?.isOffsite ? 'backup.repository' : first?.host}${source.image ? `, and run the image ${source.image}, which wrote that data` : ''}. Anything written after that time is not in the snapshot`
    }
  }
}
