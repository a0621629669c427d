/**
 * Schemas for the `backup` setting, and for the files in which a host stores the state of an
 * application's backups.
 */
import * as z from 'zod'
import { duration, line, listOf, section, text } from '../../base/tools/schema.ts'
import { Engine, Reason } from '../../host/volumes/schema.ts'
import { applicationPaths } from '../applications/schema.ts'

const volumes = listOf('must be a volume', line).prefault([])

export const backup = section({
  host: line
    .optional()
    .describe(
      "The backup host, which keeps a copy of the backups and takes over in a restore if the host that stores the data is lost. Default: the first host that doesn't store the data.",
    ),
  interval: duration
    .refine(ms => ms >= 60_000, 'must be at least 1m')
    .optional()
    .describe('The interval between snapshots. Default: `15m`.'),
  exclude: volumes.describe(
    "Volumes to exclude from backups. The volume that the application's processes use is called `DATA_DIR`.",
  ),
  include: volumes.describe(
    'Bind mounts in `volumes` to include in backups and to move with their service.',
  ),
  repository: line
    .optional()
    .describe('A restic repository for off-site backups, such as `s3:s3.example.com/shop`.'),
  password: line
    .optional()
    .describe(
      'The password for the off-site repository. If you lose it, nobody can read the backups in that repository.',
    ),
  env: z
    .record(text.regex(/^\w+$/), line)
    .default({})
    .describe(
      'The environment variables that restic needs for the off-site repository, such as `AWS_ACCESS_KEY_ID`.',
    ),
}).describe(
  'Adjusts how [backups](../guides/backups.md) are made. Backups also work without any of these settings.',
)
export type Backup = z.output<typeof backup>

const Password = z.hex().length(32)
const count = z
  .int()
  .min(0)
  .max(2 ** 45)
const time = count

/** The address and credentials that restic needs to access a repository. */
export const Location = z.object({
  repository: text,
  password: text,
  env: z.record(text, text).optional(),
})
export type Location = z.output<typeof Location>

/**
 * The contents of `settings.json`. Backup settings are not part of a release, so a rollback doesn't
 * change them.
 */
export const BackupSettings = z.object({
  /** The password of this host's repository. It never changes. */
  password: Password,
  interval: z.number().optional(),
  exclude: z.array(text),
  include: z.array(text),
  offsite: Location.optional(),
  /** The label of the host that pulls this host's snapshots. */
  copyHost: text.optional(),
  /**
   * The key with which this host and `copyHost` authenticate their requests for files. No other host gets it.
   * If it is absent, because no deploy has reached both hosts since an upgrade, they use `password`.
   */
  copyKey: Password.optional(),
  /**
   * The hosts whose snapshots this host pulls. Maps each host's address to the password of its
   * repository.
   */
  sources: z.record(text, Password),
  /** The `copyKey` of each host in `sources` that has one. */
  sourceKeys: z.record(text, Password).optional(),
  /**
   * Which of the files that were written outside the volumes are backed up. They may contain secrets, so
   * they only go to hosts that have the secrets of the service that wrote them. Absent if none are backed up.
   */
  written: z
    .object({
      /** The services whose secrets `copyHost` lacks. An empty name stands for all processes. */
      excluded: z.array(text),
      /** True if every host that can read `offsite` has the secrets of the other services. */
      isUploaded: z.boolean(),
    })
    .optional(),
})
export type BackupSettings = z.output<typeof BackupSettings>

export const SnapshotId = z.hex().length(64)

/** The contents of a volume at a point in time. */
export const Snapshot = z.object({
  id: SnapshotId,
  /**
   * The ID of a second restic snapshot in the same repository, with the changes that were made while the
   * files were copied. If it is set, the snapshot `id` is not consistent by itself.
   */
  changes: SnapshotId.optional(),
  /** The format that the snapshot was taken in. Absent if it is older than format 2. */
  format: count.optional(),
  /**
   * The volume's name. For files that were written outside the volumes, this is the name that
   * `toWrittenFilesVolumeName` returns.
   */
  volume: text.max(4_096),
  /** The address of the volume's host. */
  ip: text.max(64),
  /** A volume's snapshots are ordered by generation and then by sequence number (see `byNewest`). */
  generation: count,
  sequence: count,
  /** How the snapshot was taken. `postgres` and `mysql` mean that the snapshot is a database dump. */
  method: Engine,
  /** The snapshot includes every write that was acknowledged before this time. */
  atMs: time,
  /** The latest time at which the volume was found to be unchanged since the snapshot. */
  untilMs: time,
  /**
   * When the snapshot arrived in this repository. Retention uses only this time, because another host
   * could report false times.
   */
  storedMs: time,
  /** The size of the volume's files. */
  bytes: z.number().min(0),
  /**
   * If this is a copy, the snapshot's ID on the host that took it. Muster only ever shows that ID to
   * the operator.
   */
  original: SnapshotId.optional(),
  /**
   * Why the snapshot was kept. Only set for snapshots that are stored as a directory instead of in a
   * restic repository.
   */
  reason: Reason.optional(),
  /** For a directory snapshot, the image of the database server that wrote the files. */
  image: text.max(500).optional(),
  /** True if the snapshot is never deleted automatically. */
  isPinned: z.boolean().optional(),
})
export type Snapshot = z.output<typeof Snapshot>

/** A snapshot that a host has written straight to its inbox on the backup host, or to `backup.repository`. */
export const DirectSnapshot = Snapshot.extend({
  place: z.enum(['inbox', 'bucket']),
  /** Identifies the state of the files, as `Run.digest` does. */
  digest: text,
})
export type DirectSnapshot = z.output<typeof DirectSnapshot>

/** The contents of `linked/ID/snapshot.json`, which describes the repository that it is in. */
export const LinkedSnapshot = z.object({ snapshot: Snapshot, password: Password })

/** An entry in the shared state: the time of each volume's last copy, by the volume's name. */
export const CopyTimes = z.record(z.string(), time)

export const Problem = z.object({
  kind: z.enum(['failed', 'no-room', 'damaged']),
  text: text.max(1_000),
})
export type Problem = z.output<typeof Problem>

/** The last run of a task. */
export const Run = z.object({
  startMs: time,
  durationMs: z.number(),
  /** Identifies the data that the last successful run processed. */
  digest: text.optional(),
  problem: Problem.optional(),
  /** The number of consecutive failures. */
  failures: z.int(),
})
export type Run = z.output<typeof Run>

/**
 * The contents of `catalog.json`. The catalog avoids starting restic, which spends half a second of CPU
 * time on deriving its key at every start.
 */
export const Catalog = z.object({
  /** Sorted by arrival, most recent first. */
  snapshots: z.array(Snapshot),
  runs: z.record(text, Run),
  bytes: z.number(),
  /** The volumes that this host has no room to back up locally. */
  lacksRoom: z.array(text).optional(),
  /** The snapshots that this host has taken of those volumes, most recent first. */
  direct: z.array(DirectSnapshot).optional(),
  /**
   * The state of `backup.repository`: a digest of its address (`place`), the snapshots that it should
   * contain, and when any of them were last found to be missing.
   */
  offsite: z
    .object({ place: text, expected: z.array(Snapshot), missingAtMs: time.optional() })
    .optional(),
})
export type Catalog = z.output<typeof Catalog>

export function buildBackupPaths(stateDir: string, application: string) {
  const { backups: directory, repository } = applicationPaths(stateDir, application)
  return {
    directory,
    repository,
    password: `${directory}/password`,
    settings: `${directory}/settings.json`,
    catalog: `${directory}/catalog.json`,
    /** A directory with an empty file for each pinned snapshot, named after the snapshot's ID. */
    pinned: `${directory}/pinned`,
    /** Like `pinned`, for the last snapshots from before a changed start. Each file has the volume's name. */
    beforeChange: `${directory}/before-change`,
    /** A repository for each host that backs up directly to this host, named after its address. */
    inboxes: `${directory}/inboxes`,
    /** A repository for each snapshot that came through an inbox, named after the snapshot's ID. */
    linked: `${directory}/linked`,
    /** The files that the backup host is fetching for this host's inbox. */
    outgoing: `${directory}/work/outgoing`,
    lock: `${directory}/lock`,
    /** A restore touches this file while it waits for the lock. */
    waiting: `${directory}/waiting`,
    work: `${directory}/work`,
  }
}
