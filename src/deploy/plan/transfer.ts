/** One volume's new contents, as data and as text. `transfers.ts` has the rules that find them. */
import { formatAge, formatBytes, joinNames } from '../../base/tools/index.ts'
import type { Engine, MovedFiles } from '../../host/volumes/schema.ts'
import { type Copy as SnapshotCopy, shortIdOf } from '../../replicas/backups/index.ts'
import { timeText } from '../../replicas/cron/sentences.ts'

/** The way of a volume's data to its next generation. */
export interface Transfer {
  readonly volume: string
  readonly to: string
  /** Undefined if no host remembers the volume. */
  readonly formerHost: string | undefined
  /** The generation of the contents that it replaces on `to`, or 0. */
  readonly replacedGeneration: number
  readonly source: TransferSource
  /** The consent for a restore or an import. The volume's record gets it, which shows that this transfer is done. */
  readonly token?: string | undefined
}

export type TransferSource =
  /** The volume on another host, once its writers have stopped. */
  | { kind: 'files'; from: string }
  /** A dump of the volume, for another major version of PostgreSQL. */
  | { kind: 'dump'; from: string; major: number }
  /** The volume itself, for a new image. `in-place` tries the image without a copy. */
  | { kind: 'copy' | 'in-place' }
  /** The volume itself, with files that a replica wrote outside it. */
  | ({ kind: 'written' } & MovedFiles)
  /** A path on the operator's machine. */
  | { kind: 'archive'; path: string; engine: Engine }
  /** If one copy is damaged, the next one is tried. `image` wrote the files of a database. */
  | {
      kind: 'snapshot'
      id: string
      atMs: number
      method: Engine
      bytes: number
      image: string | undefined
      copies: readonly SnapshotCopy[]
    }

/** With `nowMs`, it also says how old the data is. */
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
      return `dump the volume ${volume} on ${source.from}, and load it into PostgreSQL ${source.major} on ${to}. The new database uses the image's default postgresql.conf and pg_hba.conf`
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
