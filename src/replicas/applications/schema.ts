/**
 * Defines the files that an application has on a host. `muster receive` writes the releases, and the
 * agent writes the state.
 */
import * as z from 'zod'
import type { WrittenService } from '../../host/supervisor/schema.ts'
import type { DataMount } from '../../host/volumes/index.ts'

/**
 * Matches a valid application name. It can't contain `_`, because that separates the application from
 * the service in full service names. Prefixed with `muster-`, it must also be a valid user name.
 */
export const APPLICATION_NAME = /^[a-z](?:[a-z0-9-]{0,22}[a-z0-9])?$/
/**
 * A release ID. The first 12 hex digits are the release's name. They are a hash with a secret salt, so
 * that the name can't be used to verify guesses of the release's secrets. The remaining digits identify
 * the release's hosts and built files.
 */
export const Id = z.string().regex(/^[0-9a-f]{12,28}$/)
/**
 * The name of a tree, which is an immutable directory of release files. The name begins with the part
 * of the release that the tree holds, such as `app`, and ends with the tree's digest.
 */
export const TreeName = z.string().regex(/^[\w-]{1,64}(\.[0-9a-f]{1,32}){0,2}\.[0-9a-f]{32}$/)

/** Returns true if the tree with this name holds code that runs as processes. */
export function isProcessTree(name: string): boolean {
  return /^(app|site)\./.test(name)
}

/**
 * Returns a release's name, which is the prefix of its ID that users see. Adding or removing hosts only
 * changes the rest of the ID, so the name stays the same.
 */
export function releaseNameOf(id: string): string {
  return id.slice(0, 12)
}

/**
 * A deploy, which is a release together with a deploy number. A rollback deploys an old release under a
 * new number.
 */
export const Deploy = z.object({
  number: z.int().min(1),
  release: Id,
  commit: z.string().optional(),
  /** The first line of the commit's message. */
  subject: z.string().optional(),
  user: z.string(),
  /** When the deploy was offered to this host, by this host's wall clock. */
  atMs: z.number(),
  /** True for a rollback, which leaves the running databases unchanged. */
  keepsDatabases: z.boolean().optional(),
  /**
   * The release whose databases must run from now on, because that release's images wrote the data
   * files.
   */
  databases: Id.optional(),
  /** True if the deploy only exists to run databases during a build. Such a deploy never completes. */
  isForBuild: z.boolean().optional(),
  /** True if this release was rolled back. */
  isLeft: z.boolean().optional(),
})
export type Deploy = z.output<typeof Deploy>

export const BUILD_LINES_MAX = 15
const shortText = z.string().transform(text => text.slice(0, 200))

/**
 * The progress of a build, as `muster deploy` reports it to the load balancers. Secrets in it are
 * masked.
 */
export const BuildProgress = z.object({
  id: shortText,
  commit: shortText,
  subject: shortText,
  user: shortText,
  outcome: z.enum(['running', 'complete', 'failed']),
  reason: shortText.optional(),
  lines: z.array(shortText).max(BUILD_LINES_MAX).readonly(),
})
export type BuildProgress = z.output<typeof BuildProgress>

/**
 * The contents of `public-ips.json`: the addresses at which clients reach this host, as confirmed by
 * the last deploy.
 */
export const PublicIps = z.object({
  ips: z
    .array(z.union([z.ipv4(), z.ipv6()]))
    .min(1)
    .max(2),
  /** The application whose `muster.yaml` sets these addresses with `public_ip`. */
  writtenIn: z.string().regex(APPLICATION_NAME).optional(),
})
export type PublicIps = z.output<typeof PublicIps>

export function publicIpsPath(stateDir: string): string {
  return `${stateDir}/public-ips.json`
}

/** The contents of `state.json`. */
export const SavedApplication = z.object({
  /** The most recent completed deploys on this host, newest first. Each release is listed only once. */
  complete: z.array(Deploy),
  /** The deploys that root has offered, and that haven't completed or been withdrawn yet. */
  offers: z.array(Deploy),
  /** The release that the running databases belong to. A rollback normally doesn't change it. */
  databases: Id.optional(),
})
export type SavedApplication = z.output<typeof SavedApplication>

/** A service as it is declared in `muster.yaml`. */
export interface DeclaredService {
  readonly name: string
  readonly build: string | DockerBuild | undefined
  readonly buildEnv?: readonly string[] | undefined
  readonly domains: readonly string[] | undefined
  readonly assets: string | undefined
  readonly static?: string | undefined
  readonly spa?: boolean | undefined
  readonly php?: string | undefined
  readonly data?: true | readonly string[] | undefined
  readonly publicData?: readonly string[] | undefined
  readonly executableData?: readonly string[] | undefined
  readonly secrets?: Readonly<Record<string, string>> | undefined
  /**
   * True if the service mounts its configuration files from a separate part of the release, so that
   * unrelated commits don't restart it.
   */
  readonly hasSettingsPart?: true | undefined
  /** The service settings that are also valid in the agent's configuration. */
  readonly settings: WrittenService
}

export interface DockerBuild {
  readonly dockerfile: string
  readonly context: string
  readonly target?: string | undefined
  readonly args: Readonly<Record<string, string>>
}

/**
 * A service as it runs on one host. In addition to the declared settings, it has the volumes that it
 * mounts and, for a process, the path of its writable layer.
 */
export type ReleasedService = WrittenService & {
  readonly mounts?: readonly DataMount[]
  readonly writable_layer?: string
}

/**
 * The sections of a `muster.yaml` other than `services`. Only the keys that a deploy reads are declared
 * here.
 */
export interface Sections {
  readonly [key: string]: unknown
  readonly balancer?: WrittenBalancer | undefined
}

export interface WrittenBalancer {
  readonly [key: string]: unknown
  readonly address?: unknown
  readonly failover?: { readonly hook?: string; readonly env?: unknown } | undefined
  readonly frontends?: { readonly http?: { readonly bind?: unknown } } | undefined
  readonly pools?: Readonly<Record<string, WrittenPool>> | undefined
}

export interface WrittenPool {
  readonly [key: string]: unknown
  readonly domains?: string | readonly string[]
}

/**
 * A schema that passes an object through unchanged, because the object's digest depends on the order of
 * its keys. `config` and `deploy/protocol` validate the contents.
 */
const asWritten = <T>() => z.custom<T>(value => typeof value === 'object' && value !== null)

/** Everything that a rollback needs to recreate a release for other hosts. */
export const Origin = z.object({
  salt: z.string(),
  /**
   * The salt for the hashes that are used as the names of the files in `secrets`. Unlike `salt`, it is
   * always carried over from earlier releases. A new salt would rename the files, so the container of a
   * database that mounts one of them would have to be recreated.
   */
  fileSalt: z.string().optional(),
  /** The digest of the source code as it is in the repository. */
  code: z.string(),
  /**
   * The first commit that had this code. Services get it as `SOURCE_COMMIT`. It is kept when a later
   * commit has the same code, so that deploying the later commit doesn't restart anything.
   */
  commit: z
    .string()
    .regex(/^[\w-]{1,80}$/)
    .optional(),
  /**
   * Missing in a release from before Muster isolated applications. Such a release keeps its access to
   * other applications, to the cloud's metadata service and to the host's directories.
   */
  isIsolated: z.literal(true).optional(),
  /** The apt packages and language runtimes that the release needs. */
  packages: z.array(z.string().regex(/^[a-z0-9][a-z0-9+.-]+$/)),
  /** The requested version of each language runtime that the tool `mise` installed for the build. */
  downloads: z.partialRecord(z.enum(['python', 'ruby', 'go', 'java']), z.string()).optional(),
  /**
   * The names of the release's file trees, for all hosts. Each key combines the part of the release
   * that the tree holds, such as `app`, with the kind of host that the tree is for.
   */
  trees: z.record(z.string(), TreeName),
  /** The sections of `muster.yaml` that apply to this host, exactly as they were written. */
  sections: asWritten<Sections>(),
  /** The values in these settings that came from environment variables or an `env_file`. */
  secrets: z.array(z.string()).optional(),
  /** Set if a rollback has put newer secrets into `sections`. It is a digest of the result. */
  keptSecrets: z.string().optional(),
  /** The host port of each container that other services reach by name. */
  ports: z.record(z.string(), z.int().min(1).max(65_535)).optional(),
  services: z.array(
    z.object({
      name: z.string(),
      /** The hosts that run the service. Undefined if it runs on all hosts. */
      hosts: z.array(z.string()).optional(),
      digest: z.string(),
      /** True if the service writes to a volume or has a `data` setting. */
      hasVolumes: z.boolean().optional(),
      /** True if other services reach this service by name. */
      hasAddress: z.boolean().optional(),
      /** The names of the environment variables in the service's `env`. */
      variables: z.array(z.string()).optional(),
      /**
       * The service as it is declared in `muster.yaml`. If this host doesn't run the service, its
       * `settings` contain only `pool`, `port`, `ports` and `scale`.
       */
      written: asWritten<DeclaredService>(),
    }),
  ),
})
export type Origin = z.output<typeof Origin>

const paths = z.array(z.string()).readonly()

/** A location on one host that holds data: a Docker volume, a bind mount, or `DATA_DIR`. */
export const Volume = z.object({
  /** The volume's name in `muster.yaml`. */
  name: z.string().regex(/^(\w[\w.-]*|\/[^:]*)$/),
  /** The label of the host that has the volume. */
  host: z.string(),
  /** The host's address in the cluster, which still identifies the host if its label changes. */
  ip: z.string().optional(),
  /**
   * Increases when a volume with this name is recreated or created on another host, and each time the
   * operator consents to a change of the volume.
   */
  generation: z
    .int()
    .min(1)
    .max(2 ** 40),
  /**
   * Set if a restore or an import has just filled the volume. The value is the token with which the
   * operator consented to that operation. The deploy that then starts the application removes this
   * field.
   */
  filledBy: z.string().optional(),
  users: z.array(
    z.object({
      service: z.string(),
      /**
       * The volume's mount points in the service's container, or the paths in the service's `data`
       * setting.
       */
      paths,
      /** The value of `PGDATA`, unless it is one of `paths`. */
      pgData: z.string().optional(),
      isDatabase: z.boolean().optional(),
      publicData: paths.optional(),
      executableData: paths.optional(),
    }),
  ),
})
export type Volume = z.output<typeof Volume>

/** The contents of `volumes.json`: every volume that the application has ever had, on any host. */
export const VolumeTable = z.object({
  /** The number of the last completed deploy that had services. */
  deploy: z.int(),
  domains: z.array(z.string()),
  /** The volumes, each with the number of the last deploy that used it. */
  volumes: z.array(Volume.extend({ deploy: z.int() })),
})
export type VolumeTable = z.output<typeof VolumeTable>

/** The contents of a writable layer's `regenerated.json`: the path and the SHA-256 digest of each file. */
export const RegeneratedFiles = z.array(z.tuple([z.string(), z.string()]))

/** The data that one replica wrote outside its volumes. */
export const WrittenFiles = z.object({
  /**
   * The replica's name, such as `web.2`, or the constant `PROCESSES` for all of the application's
   * processes.
   */
  replica: z.string(),
  paths: z.array(
    z.object({
      path: z.string(),
      example: z.string(),
      bytes: z.int().min(0).optional(),
      kind: z.enum(['file', 'folder', 'volume']),
    }),
  ),
  /** The reason why the replica's files couldn't be listed. */
  problem: z.string().optional(),
})
export type WrittenFiles = z.output<typeof WrittenFiles>

/**
 * One host's part of a release, which contains secrets. `stored-release.ts` defines how it is stored in
 * `releases/ID.json`. That file is only ever replaced if it is incomplete (see `isPartialRelease`), or
 * if the agent can't use it.
 */
export const Release = z.object({
  /** The trees that this host needs. */
  trees: z.array(TreeName).optional(),
  /** The trees that this host would need in order to take over from the host whose backups it keeps. */
  standbyTrees: z.array(TreeName).optional(),
  /** The ID of the writable layer that the release's processes use. */
  writableLayer: Id.optional(),
  /**
   * The files and directories in the code that are symlinks into `DATA_DIR`. Undefined if no process on
   * this host has a `data` setting.
   */
  dataPaths: z.array(z.string()).optional(),
  /** The values of the containers' `secrets`, keyed by file name. */
  secretFiles: z.record(z.hex(), z.string()).optional(),
  origin: Origin.optional(),
  /** The volumes that the release uses, on all hosts. */
  volumes: z.array(Volume).optional(),
  /**
   * The cluster address of each of the application's hosts, keyed by the host's label in `muster.yaml`.
   */
  hosts: z.record(z.string(), z.string()).optional(),
  /** The addresses of the hosts that the application designates as load balancers. */
  balancers: z.array(z.string()).optional(),
  /**
   * The services and settings that are missing from this copy of the release. A copy can be incomplete
   * if it reached the host during another application's deploy. Only a deploy of this application can
   * add the missing parts.
   */
  lacks: z.array(z.string().max(100)).max(200).optional(),
  /** The services that run a pulled image and write to a volume. */
  databases: z.array(z.string()),
  /** Settings as in `muster.yaml`, with absolute paths. */
  settings: z.looseObject({
    services: z.record(z.string(), asWritten<ReleasedService>()),
    /** The secret values that `notify` contains. */
    notify_secrets: z.array(z.string()).optional(),
    balancer: z.looseObject({ pools: z.record(z.string(), asWritten<WrittenPool>()) }).optional(),
  }),
})
export type Release = z.output<typeof Release>

/** Returns true if a host's copy of a release is incomplete and must be replaced. */
export function isPartialRelease(release: Release | null | undefined, isBalancer: boolean): boolean {
  return (
    release?.lacks !== undefined || (isBalancer && release?.origin !== undefined && !hasRoutes(release))
  )
}

/**
 * Returns true if this copy of the release was made for a load balancer. Only such a copy contains the
 * pools' passwords and access restrictions, such as `basic_auth` and `ip_allow_list`.
 */
export function hasRoutes(release: Release | null | undefined): boolean {
  return release?.settings.balancer !== undefined
}

/** Returns the paths of an application's files. */
export function applicationPaths(stateDir: string, application: string) {
  const directory = `${applicationsDirectory(stateDir)}/${application}`
  return {
    directory,
    state: `${directory}/state.json`,
    salt: `${directory}/salt`,
    volumes: `${directory}/volumes.json`,
    /** The directory for backups, which only root can access. */
    backups: `${directory}/backups`,
    repository: `${directory}/backups/restic`,
    /**
     * A file with the number of a completed deploy whose services must not run on this host, because a
     * restore has taken over their data.
     */
    fence: `${directory}/fence`,
    /**
     * A directory that is empty on the host. Each process sees the `app/`, `home/` and `tmp/`
     * directories of its writable layer here.
     */
    current: `${directory}/current`,
    releases: `${directory}/releases`,
    /** The directory that holds the releases' `secretFiles`. Only root can access it. */
    secrets: `${directory}/secrets`,
    trees: `${directory}/trees`,
    layers: `${directory}/layers`,
    release: (id: string) => `${directory}/releases/${id}.json`,
    /**
     * The directory of a tree, which is an immutable set of release files. It contains `files/`, and
     * `list.json` with the hashes of those files.
     */
    tree: (name: string) => `${directory}/trees/${name}`,
    layer: (id: string) => `${directory}/layers/${id}`,
  }
}

export function applicationsDirectory(stateDir: string): string {
  return `${stateDir}/apps`
}

/**
 * Returns the path of the marker file that exists while an application's workers may run. The file is
 * gone after a reboot or after the agent was stopped. Without it, the workers only start once the agent
 * knows that this host hasn't missed a deploy.
 */
export function workersMarkerPath(runDir: string, application: string): string {
  return `${runDir}/${application}.workers`
}

/** Returns the name of the user that runs an application's processes. */
export function applicationUserName(application: string): string {
  return `muster-${application}`
}

export function builderUserName(application: string): string {
  return `mbuild-${application}`
}

/** The ID of the special release that has no services. `muster deploy --remove` activates it. */
export const EMPTY_RELEASE = '0'.repeat(12)
