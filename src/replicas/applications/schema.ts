/** The files of an application on a host. `muster receive` writes the releases, and the agent writes the state. */
import * as z from 'zod'
import type { WrittenService } from '../../host/supervisor/schema.ts'
import type { DataMount } from '../../host/volumes/index.ts'

/** The name has no `_`, because that ends it in the names of services. With `muster-` before it, it is a user's name. */
export const APPLICATION_NAME = /^[a-z](?:[a-z0-9-]{0,22}[a-z0-9])?$/
/**
 * The first 12 digits name a release. They are a hash with a secret salt, so nobody can test guesses of
 * secrets with it. The other digits stand for its hosts and for the files that were built.
 */
export const Id = z.string().regex(/^[0-9a-f]{12,28}$/)
/** The name of a tree: a folder that is never changed. It begins with its part, and ends with its digest. */
export const TreeName = z.string().regex(/^[\w-]{1,64}(\.[0-9a-f]{1,32}){0,2}\.[0-9a-f]{32}$/)

/** True if processes run in this tree. */
export function isProcessTree(name: string): boolean {
  return /^(app|site)\./.test(name)
}

/** Returns the part of an id that people see. It stays the same when hosts come and go. */
export function releaseNameOf(id: string): string {
  return id.slice(0, 12)
}

/** One deploy: a release with a number. A rollback is a new number for an old release. */
export const Deploy = z.object({
  number: z.int().min(1),
  release: Id,
  commit: z.string().optional(),
  /** The first line of the commit's message. */
  subject: z.string().optional(),
  user: z.string(),
  /** The time of the offer, by this host's wall clock. */
  atMs: z.number(),
  /** True for a rollback. The databases then stay as they are. */
  keepsDatabases: z.boolean().optional(),
  /** The release whose databases run from now on, because their images have written the files. */
  databases: Id.optional(),
  /** True if it only runs databases during a build. It never becomes complete. */
  isForBuild: z.boolean().optional(),
  /** True if a rollback has left this release. */
  isLeft: z.boolean().optional(),
})
export type Deploy = z.output<typeof Deploy>

export const BUILD_LINES_MAX = 15
const shortText = z.string().transform(text => text.slice(0, 200))

/** A build, as `muster deploy` tells the balancers of it. Its secrets are masked. */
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

/** The content of `public-ips.json`: this host's addresses for visitors, as the last deploy has confirmed them. */
export const PublicIps = z.object({
  ips: z
    .array(z.union([z.ipv4(), z.ipv6()]))
    .min(1)
    .max(2),
  /** The application whose file has them as `public_ip`. */
  writtenIn: z.string().regex(APPLICATION_NAME).optional(),
})
export type PublicIps = z.output<typeof PublicIps>

export function publicIpsFileOf(stateDir: string): string {
  return `${stateDir}/public-ips.json`
}

/** The content of `state.json`. */
export const SavedApplication = z.object({
  /** The last complete deploys that this host has, newest first. Each release is listed once. */
  complete: z.array(Deploy),
  /** The deploys that root has offered, and that are neither complete nor withdrawn. */
  offers: z.array(Deploy),
  /** The release whose databases run. A rollback does not change it. */
  databases: Id.optional(),
})
export type SavedApplication = z.output<typeof SavedApplication>

/** A service as an application's file declares it. */
export interface DeclaredService {
  readonly name: string
  readonly build: string | DockerBuild | undefined
  readonly domains: readonly string[] | undefined
  readonly assets: string | undefined
  readonly static?: string | undefined
  readonly php?: string | undefined
  readonly data?: true | readonly string[] | undefined
  readonly publicData?: readonly string[] | undefined
  readonly executableData?: readonly string[] | undefined
  readonly secrets?: Readonly<Record<string, string>> | undefined
  /** True if it mounts its files of settings from a part of its own, so that other commits do not restart it. */
  readonly hasSettingsPart?: true | undefined
  /** The settings that a host's own file also takes. */
  readonly settings: WrittenService
}

export interface DockerBuild {
  readonly dockerfile: string
  readonly context: string
  readonly target?: string | undefined
  readonly args: Readonly<Record<string, string>>
}

/** A service as one host runs it. It also has the volumes that it uses and, if it is a process, the path of its writable layer. */
export type ReleasedService = WrittenService & {
  readonly mounts?: readonly DataMount[]
  readonly writable_layer?: string
}

/** The sections of a file besides `services`. The type names the keys that a deploy reads. */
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

/** Keeps a map as it was written, because its digest depends on the order of its keys. `config` and `deploy/protocol` check the content. */
const asWritten = <T>() => z.custom<T>(value => typeof value === 'object' && value !== null)

/** All that a rollback needs to make a release again for other hosts. */
export const Origin = z.object({
  salt: z.string(),
  /** The salt for the names of the files in `secrets`. It outlasts a clean start, which must not change a database. */
  fileSalt: z.string().optional(),
  /** The digest of the code, as the repository has it. */
  code: z.string(),
  /** The commit that has first brought this code. A later commit with the same code restarts nothing. */
  commit: z
    .string()
    .regex(/^[\w-]{1,80}$/)
    .optional(),
  /** The packages of apt, and the runtimes. */
  packages: z.array(z.string().regex(/^[a-z0-9][a-z0-9+.-]+$/)),
  /** The languages that mise has installed for the build, and the versions that it was asked for. */
  downloads: z.partialRecord(z.enum(['python', 'ruby', 'go', 'java']), z.string()).optional(),
  /** The trees of all hosts, by their part and by the kind of host that they fit. */
  trees: z.record(z.string(), TreeName),
  /** The sections that this host gets, as they were written. */
  sections: asWritten<Sections>(),
  /** The values in these settings that have come from variables, or from an `env_file`. */
  secrets: z.array(z.string()).optional(),
  /** The port of its host for each container that other services reach by name. */
  ports: z.record(z.string(), z.int().min(1).max(65_535)).optional(),
  services: z.array(
    z.object({
      name: z.string(),
      /** Undefined for all hosts. */
      hosts: z.array(z.string()).optional(),
      digest: z.string(),
      /** True if it writes to a volume, or has `data`. */
      hasVolumes: z.boolean().optional(),
      /** True if other services reach it by name. */
      hasAddress: z.boolean().optional(),
      /** The names in its `env`. */
      variables: z.array(z.string()).optional(),
      /** The service as it was written. If this host does not run it, its settings have only `pool`. */
      written: asWritten<DeclaredService>(),
    }),
  ),
})
export type Origin = z.output<typeof Origin>

const paths = z.array(z.string()).readonly()

/** A place with data on one host: a volume of the engine, a path of the host, or `DATA_DIR`. */
export const Volume = z.object({
  /** The name in the application's file. */
  name: z.string().regex(/^(\w[\w.-]*|\/[^:]*)$/),
  /** The label of its host. */
  host: z.string(),
  /** The host's address in the cluster. It stays if the label changes. */
  ip: z.string().optional(),
  /** Rises when a volume with this name begins anew or elsewhere, and with each consent of the operator. */
  generation: z
    .int()
    .min(1)
    .max(2 ** 40),
  /** The consent for the restore or import that has just filled it. The deploy that starts the application drops it. */
  filledBy: z.string().optional(),
  users: z.array(
    z.object({
      service: z.string(),
      /** Its paths in the container, or the paths in `data`. */
      paths,
      /** `PGDATA`, if it is none of these paths. */
      pgData: z.string().optional(),
      isDatabase: z.boolean().optional(),
      publicData: paths.optional(),
      executableData: paths.optional(),
    }),
  ),
})
export type Volume = z.output<typeof Volume>

/** The content of `volumes.json`: all volumes that the application has had, on any host. */
export const VolumeTable = z.object({
  /** The number of the last complete deploy with services. */
  deploy: z.int(),
  domains: z.array(z.string()),
  /** Each has the number of the last deploy that has used it. */
  volumes: z.array(Volume.extend({ deploy: z.int() })),
})
export type VolumeTable = z.output<typeof VolumeTable>

/** The data that one replica has written outside of its volumes. */
export const WrittenFiles = z.object({
  /** Such as `web.2`, or `PROCESSES`. */
  replica: z.string(),
  paths: z.array(
    z.object({
      path: z.string(),
      example: z.string(),
      bytes: z.int().min(0).optional(),
      kind: z.enum(['file', 'folder', 'volume']),
    }),
  ),
  /** The reason why nobody knows its files. */
  problem: z.string().optional(),
})
export type WrittenFiles = z.output<typeof WrittenFiles>

/** The content of `releases/ID.json`: this host's part of a release. It has secrets. Only a part that lacks something is ever replaced. */
export const Release = z.object({
  /** The trees that this host needs. */
  trees: z.array(TreeName).optional(),
  /** The trees that it would need to take over from the host whose backups it keeps. */
  standbyTrees: z.array(TreeName).optional(),
  /** The id of the writable layer of its processes. */
  writableLayer: Id.optional(),
  /** The files and folders in the code that are links into `DATA_DIR`. Undefined if no process here has `data`. */
  dataPaths: z.array(z.string()).optional(),
  /** The values in the `secrets` of its containers, by the names of their files. */
  secretFiles: z.record(z.hex(), z.string()).optional(),
  origin: Origin.optional(),
  /** The volumes that it uses, on all hosts. */
  volumes: z.array(Volume).optional(),
  /** The address in the cluster of each host of the application, by its name in the application's file. */
  hosts: z.record(z.string(), z.string()).optional(),
  /** The addresses of those hosts that the application wants as balancers. */
  balancers: z.array(z.string()).optional(),
  /** The services and settings that only the application's own deploy can bring. Another one has copied the rest here. */
  lacks: z.array(z.string().max(100)).max(200).optional(),
  /** The services that run a pulled image and write to a volume. */
  databases: z.array(z.string()),
  /** Settings as in `muster.yaml`, with absolute paths. */
  settings: z.looseObject({
    services: z.record(z.string(), asWritten<ReleasedService>()),
    balancer: z.looseObject({ pools: z.record(z.string(), asWritten<WrittenPool>()) }).optional(),
  }),
})
export type Release = z.output<typeof Release>

/** True if a host's part of a release must be replaced by a complete one. */
export function isPartial(release: Release | null | undefined, isBalancer: boolean): boolean {
  return (
    release?.lacks !== undefined || (isBalancer && release?.origin !== undefined && !hasRoutes(release))
  )
}

/** True if a host was a balancer when it got this part. No other part has the passwords and protections of the pools. */
export function hasRoutes(release: Release | null | undefined): boolean {
  return release?.settings.balancer !== undefined
}

/** Returns the paths of an application's files. */
export function pathsOf(stateDir: string, application: string) {
  const folder = `${applicationsFolderOf(stateDir)}/${application}`
  return {
    folder,
    state: `${folder}/state.json`,
    salt: `${folder}/salt`,
    volumes: `${folder}/volumes.json`,
    /** Only root can enter it. */
    backups: `${folder}/backups`,
    repository: `${folder}/backups/restic`,
    /** Has the number of a complete deploy whose services must not run here, because a restore has taken their data. */
    fence: `${folder}/fence`,
    /** Empty, except for a process: it sees `app/`, `home/` and `tmp/` of its writable layer here. */
    current: `${folder}/current`,
    releases: `${folder}/releases`,
    /** Has the `secretFiles` of the releases. Only root can enter it. */
    secrets: `${folder}/secrets`,
    trees: `${folder}/trees`,
    layers: `${folder}/layers`,
    release: (id: string) => `${folder}/releases/${id}.json`,
    /** Has `files/`, and `list.json` with their hashes. */
    tree: (name: string) => `${folder}/trees/${name}`,
    layer: (id: string) => `${folder}/layers/${id}`,
  }
}

export function applicationsFolderOf(stateDir: string): string {
  return `${stateDir}/apps`
}

/**
 * Returns the path of the file that exists while an application's workers may run. It is gone after a boot
 * or a stop. Then they wait until the agent knows that it has missed no deploy.
 */
export function workersFileOf(runDir: string, application: string): string {
  return `${runDir}/${application}.workers`
}

/** Returns the name of the user that runs an application's processes. */
export function userOf(application: string): string {
  return `muster-${application}`
}

export function buildUserOf(application: string): string {
  return `mbuild-${application}`
}

/** The id of the release without services, which `muster deploy --remove` activates. */
export const EMPTY_RELEASE = '0'.repeat(12)
