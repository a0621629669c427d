/** The formats of the files in which a host records an application's volumes and snapshots. */
import * as z from 'zod'

/**
 * What a volume holds: a database that is backed up as a dump (`postgres`, `mysql`), the files of another
 * database server (`paused`), or other files (`files`). The last two are copied in the same way.
 */
export const Engine = z.enum(
  ['postgres', 'mysql', 'paused', 'files'],
  'must be "postgres", "mysql", "paused" or "files"',
)
export type Engine = z.output<typeof Engine>

/**
 * Identifies a directory, so that it can be distinguished from a new directory at the same path. `born`
 * is the creation time, or `0` if the file system doesn't record it.
 */
export const Identity = z.object({ born: z.string(), inode: z.string() })
export type Identity = z.output<typeof Identity>
/** An identity that no directory has. A volume that is recorded with it counts as lost. */
export const DELETED: Identity = { born: 'deleted', inode: '' }

/** A pulled Docker image that a service has run with the volume's current contents. */
export const VolumeImage = z.object({
  service: z.string(),
  name: z.string(),
  id: z.string(),
  isServer: z.boolean(),
})
export type VolumeImage = z.output<typeof VolumeImage>

export const VolumeRecord = z.object({
  name: z.string(),
  /** Absent until `Volumes.identifyDirectories` or `Volumes.open` has seen the volume's directory. */
  identity: Identity.optional(),
  /**
   * True once a database server has stored files in the volume. From then on, the volume counts as lost
   * if it is empty.
   */
  hadData: z.boolean().default(false),
  images: z.array(VolumeImage).default([]),
  /** The result of `hashCredentials` for the database server that last ran on this volume. */
  credentials: z.record(z.string(), z.string()).optional(),
  /**
   * Set once the operator has accepted the volume's loss. It is the number of the last deploy that had
   * completed at that time.
   */
  lostAfterDeploy: z.int().optional(),
  /** The sequence number of the volume's last snapshot. */
  sequence: z.int().default(0),
})
export type VolumeRecord = z.output<typeof VolumeRecord>

/**
 * Why Muster keeps a directory as a snapshot:
 * - `replaced`: a restore, import, move or upgrade replaced these contents.
 * - `image-change`: a new database image was started on a copy of these contents. The last two such
 *   snapshots of each volume are kept.
 * - `removed`: the application was removed.
 * - `set-aside`: a service wrote this data outside its volumes.
 * - `scratch`: caches, logs and temporary files that a service wrote. They are kept for a week.
 */
export const Reason = z.enum(['replaced', 'image-change', 'removed', 'set-aside', 'scratch'])
export type Reason = z.output<typeof Reason>

/** The contents of `snapshot.json`, which describes the directory `files` next to it. */
export const DirectorySnapshot = z.object({
  id: z.hex().length(64),
  /** The format that the snapshot was made in. Absent if it is older than format 2. */
  format: z.int().optional(),
  volume: z.string(),
  /** The volume's generation, or 0 if no completed deploy used these files as a volume. */
  generation: z.int(),
  sequence: z.int(),
  atMs: z.int(),
  bytes: z.number(),
  reason: Reason,
  /** The image of the database server that wrote these files. */
  image: z.string().optional(),
  /** If `reason` is `removed`, the number of the deploy that removed the application. */
  removal: z.int().optional(),
})
export type DirectorySnapshot = z.output<typeof DirectorySnapshot>

/**
 * Files that a replica wrote outside its volumes, and that were moved into a volume when the volume's
 * contents were replaced.
 */
export const MovedFiles = z.object({ replica: z.string(), paths: z.array(z.string()).readonly() })
export type MovedFiles = z.output<typeof MovedFiles>

/**
 * A commit replaces the contents of one or more volumes with their staged contents. It is pending from
 * when it starts until it is finalized or undone.
 */
export const PendingCommit = z.object({
  /**
   * The number of the deploy that stopped the application so that its volumes could be replaced. The
   * replacement becomes final once a deploy with a higher number has recorded the application's
   * volumes.
   */
  stop: z.int(),
  /** The ID of the release that the new contents are for. */
  release: z.string(),
  /**
   * The volumes whose contents are being replaced. `path` is the directory that is replaced, and is
   * absent if the volume keeps its directory. `next` is the volume's record after the replacement.
   */
  volumes: z.array(z.object({ path: z.string().optional(), next: VolumeRecord })),
  movedFiles: z.array(MovedFiles).readonly(),
})
export type PendingCommit = z.output<typeof PendingCommit>

/**
 * The contents of `records.json`. All records are kept in one file, so that a single write can commit
 * several volumes atomically.
 */
export const Records = z.object({
  volumes: z.array(VolumeRecord),
  commit: PendingCommit.optional(),
  /** The bind mounts that a container could write to, but that aren't volumes, such as `/run/shop`. */
  systemPaths: z.array(z.string()).optional(),
})
export type Records = z.output<typeof Records>
