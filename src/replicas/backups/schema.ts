/** The setting `backup`, and the files of an application's backups on a host. */
import * as z from 'zod'
import { duration, line, listOf, section, text } from '../../base/tools/schema.ts'
import { Engine, Reason } from '../../host/volumes/schema.ts'
import { pathsOf } from '../applications/schema.ts'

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
    .describe(
      'The interval between snapshots. Default: `15m`, or once a night for a database that has to be paused.',
    ),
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

/** A repository, as restic reaches it. */
export const Location = z.object({
  repository: text,
  password: text,
  env: z.record(text, text).optional(),
})
export type Location = z.output<typeof Location>

/** The content of `settings.json`. It is no part of a release, so a rollback leaves it as it is. */
export const BackupSettings = z.object({
  /** The password of this host's repository. It never changes. */
  password: Password,
  interval: z.number().optional(),
  exclude: z.array(text),
  include: z.array(text),
  offsite: Location.optional(),
  /** The label of the host that pulls this host's snapshots. */
  copyHost: text.optional(),
  /** Maps the address of each host whose snapshots this one pulls to the password of its repository. */
  sources: z.record(text, Password),
})
export type BackupSettings = z.output<typeof BackupSettings>

export const SnapshotId = z.hex().length(64)

/** The copy of one volume at one time. */
export const Snapshot = z.object({
  id: SnapshotId,
  /** A volume, or a name from `writtenVolumeOf`. */
  volume: text.max(4_096),
  /** The address of the volume's host. */
  ip: text.max(64),
  /** The generation and the sequence number give the order of a volume's snapshots. No clock does. */
  generation: count,
  sequence: count,
  /** `postgres` and `mysql` mean that it is a dump. */
  method: Engine,
  /** It has each write that was confirmed before this time. */
  atMs: time,
  /** The volume was still unchanged at this time. */
  untilMs: time,
  /** The time of its arrival in this repository. Only this counts for retention, because another host can lie. */
  storedMs: time,
  /** The size of the volume's files. */
  bytes: z.number().min(0),
  /** For a copy: its ID on the host that made it. People only ever see that ID. */
  original: SnapshotId.optional(),
  /** Set if it is a directory on its host, instead of being in a restic repository. */
  reason: Reason.optional(),
  /** For a directory: the image of the database server that wrote its files. */
  image: text.max(500).optional(),
  /** True if only the operator deletes it. */
  isPinned: z.boolean().optional(),
})
export type Snapshot = z.output<typeof Snapshot>

export const Problem = z.object({
  kind: z.enum(['failed', 'no-room', 'damaged']),
  text: text.max(1_000),
})
export type Problem = z.output<typeof Problem>

/** The last run of a task. */
export const Run = z.object({
  startMs: time,
  durationMs: z.number(),
  /** Stands for what the last good run has copied. */
  digest: text.optional(),
  problem: Problem.optional(),
  /** The failures in a row. */
  failures: z.int(),
})
export type Run = z.output<typeof Run>

/** The content of `catalog.json`. Each start of restic costs half a second of CPU, for its key. */
export const Catalog = z.object({
  /** The last one to arrive comes first. */
  snapshots: z.array(Snapshot),
  runs: z.record(text, Run),
  bytes: z.number(),
  /** The snapshots that `backup.repository` must have, and when some were last found missing. `place` is a digest of its address. */
  offsite: z
    .object({ place: text, expected: z.array(Snapshot), missingAtMs: time.optional() })
    .optional(),
})
export type Catalog = z.output<typeof Catalog>

export function backupPathsOf(stateDir: string, application: string) {
  const { backups: folder, repository } = pathsOf(stateDir, application)
  return {
    folder,
    repository,
    password: `${folder}/password`,
    settings: `${folder}/settings.json`,
    catalog: `${folder}/catalog.json`,
    /** Has an empty file for each pinned snapshot, named by its ID. */
    pinned: `${folder}/pinned`,
    lock: `${folder}/lock`,
    /** A restore touches this file while it waits for the lock. */
    waiting: `${folder}/waiting`,
    work: `${folder}/work`,
  }
}
