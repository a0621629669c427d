/**
 * The shape of `test/fixtures/formats/N/manifest.json`, which describes `host.tar.gz` next to it. All
 * paths are absolute paths on the host, and the archive has them without the leading slash.
 */
export interface Manifest {
  readonly format: number
  readonly commit: string
  /** When the archive was made, in ISO 8601 format. */
  readonly time: string
  /** The host that the archive comes from. It has all the volumes, and is a load balancer. */
  readonly host: { readonly name: string; readonly ip: string }
  readonly backupHost: { readonly name: string; readonly ip: string }
  readonly virtualIp: string
  /** The users that Muster created on the host, by name. */
  readonly users: Readonly<Record<string, { readonly uid: number; readonly gid: number }>>
  /** The domain of `wiki`, which has a certificate. */
  readonly domain: string
  /** The secret of a key that `muster dashboard --metrics` created. It never expires. */
  readonly dashboardKey: string
  readonly drain: { readonly server: string; readonly pool: string; readonly reason: string }
  readonly scale: { readonly service: string; readonly replicas: number }
  /** A scheduled job that has run once. */
  readonly job: string
  /** The `backup.repository` of `wiki`. */
  readonly offsite: { readonly path: string; readonly password: string }
  /** The volumes that are in the archive. */
  readonly volumes: readonly Directory[]
  /** Every snapshot in the host's repositories and in the off-site repository, oldest first. */
  readonly resticSnapshots: readonly ResticSnapshot[]
  /** Every directory that Muster has set aside, or keeps as a snapshot. */
  readonly setAside: readonly SetAsideDirectory[]
}

/**
 * The row numbers in each file, keyed by the file's path in the volume. A `.db` file is a SQLite
 * database and `dump.sql` is a PostgreSQL dump, both with the table `orders (number)`. Any other file
 * has one line such as `<7>` for each row. Files without rows aren't listed.
 */
export type Rows = Readonly<Record<string, readonly number[]>>

export interface Directory {
  readonly application: string
  /** `written:processes` stands for the files that a process wrote outside its volume. */
  readonly volume: string
  /** The directory that the keys of `rows` are relative to. */
  readonly path: string
  readonly rows: Rows
}

export interface SetAsideDirectory extends Directory {
  /** The command that set the files aside. */
  readonly cause: 'restore' | 'deploy' | 'remove'
}

export interface ResticSnapshot {
  readonly application: string
  readonly volume: string
  readonly location: 'local' | 'offsite'
  /** The path of the repository. */
  readonly repository: string
  /** `id`, `original`, `time` and `tags` are the fields that `restic snapshots --json` prints. */
  readonly id: string
  readonly original?: string | undefined
  readonly time: string
  readonly tags: readonly string[]
  readonly rows: Rows
}
