/**
 * Determines which volumes an application uses, and maintains each host's table of them
 * (docs/decisions/0073). This file does no I/O.
 */
import { posix } from 'node:path'
import { splitDomain } from '../../base/tools/index.ts'
import {
  DATA_DIR,
  type DataMount,
  detectDataMounts,
  envOf,
  isDatabaseServerMount,
  normalizePath,
  filterWritableMounts,
} from '../../host/volumes/index.ts'
import type { Engine } from '../../host/volumes/schema.ts'
import { runsDatabase } from './release-set.ts'
import type { DeclaredService, Release, ReleasedService, Volume, VolumeTable } from './schema.ts'

export const NO_VOLUMES: VolumeTable = { deploy: 0, domains: [], volumes: [] }
/**
 * The maximum number of entries in a volume table. Beyond that, the oldest unused volumes are dropped
 * from the table, but their files are kept.
 */
const VOLUMES_MAX = 1_000

export type VolumeUse = Pick<Volume, 'name' | 'host' | 'users'>

export function isContainer({ build, settings }: DeclaredService): boolean {
  return typeof build === 'object' || settings.image !== undefined
}

export function isDatabase(service: DeclaredService): boolean {
  return runsDatabase({ ...service.settings, mounts: listWritableMounts(service) })
}

/** Returns the volumes that a service writes to. */
export function listWritableMounts(service: DeclaredService): DataMount[] {
  if (isContainer(service)) return filterWritableMounts(detectDataMounts(service.settings))
  return service.data ? [{ volume: DATA_DIR, target: '', isReadOnly: false, engine: 'files' }] : []
}

/**
 * Returns the volumes that must be present before a service starts: those that it writes to, and those
 * that it reads while another service on the host writes to them. A process without `data` still counts
 * as reading `DATA_DIR`, because all processes see the symlinks into that directory.
 */
export function listRequiredMounts(
  service: DeclaredService,
  services: readonly DeclaredService[],
): DataMount[] {
  const written = services.flatMap(listWritableMounts).map(({ volume }) => volume)
  const mounts: DataMount[] = isContainer(service)
    ? detectDataMounts(service.settings)
    : [{ volume: DATA_DIR, target: '', isReadOnly: !service.data, engine: 'files' }]
  return mounts.filter(({ volume }) => written.includes(volume))
}

/**
 * Finds the database server that stores its data on a volume. Returns the service and its database
 * engine, or undefined if the release has no such service.
 */
export function findDatabaseServer(
  volume: string,
  release: Pick<Release, 'settings'> | undefined,
): { name: string; service: ReleasedService; engine: Engine } | undefined {
  for (const [name, service] of Object.entries(release?.settings.services ?? {}))
    for (const mount of service.mounts ?? [])
      if (mount.volume === volume && isDatabaseServerMount(mount))
        return { name, service, engine: mount.engine }
  return undefined
}

/**
 * Returns the paths in a service's `data` setting, relative to the root of the code. Paths in the
 * process's home directory begin with `~/`.
 */
export function listDataPaths(service: DeclaredService): string[] {
  return typeof service.data === 'object'
    ? service.data.map(path => resolvePathInCode(service, path))
    : []
}

/**
 * Converts a path that is relative to the service's `cwd` to a path relative to the root of the code.
 * Paths that begin with `~/` are returned unchanged.
 */
export function resolvePathInCode({ settings }: DeclaredService, path: string): string {
  return /^~(\/|$)/.test(path) ? path : posix.join(settings.cwd ?? '.', path)
}

/**
 * Lists the volumes that the services declare, with one entry per volume and host.
 * @param services the services, each with the labels of its hosts
 */
export function listVolumeUses(
  services: readonly (DeclaredService & { readonly hosts: readonly string[] })[],
): VolumeUse[] {
  return mergeVolumeUses(
    services.flatMap(service =>
      service.hosts.flatMap(host =>
        listVolumeUsers(service).map(([name, user]) => ({ name, host, users: [user] })),
      ),
    ),
  )
}

export function isSameVolume(a: VolumeUse, b: VolumeUse): boolean {
  return a.name === b.name && a.host === b.host
}

/**
 * Merges the entries that refer to the same volume on the same host. The result is sorted, so that it
 * doesn't depend on the order in `muster.yaml`.
 */
export function mergeVolumeUses(uses: readonly VolumeUse[]): VolumeUse[] {
  return [...Map.groupBy(uses, ({ name, host }) => `${name} ${host}`)]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([, same]) => {
      const [{ name, host }] = same as [VolumeUse]
      return {
        name,
        host,
        users: same.flatMap(({ users }) => users).sort((a, b) => (a.service < b.service ? -1 : 1)),
      }
    })
}

/**
 * Returns the volume table updated with a completed deploy. Removing the application leaves the table
 * unchanged, so that the next deploy has to continue with the same volumes.
 */
export function addDeployToVolumeTable(
  table: VolumeTable,
  deploy: number,
  release: Release | undefined,
): VolumeTable {
  const used = release?.volumes ?? (release?.origin && [])
  if (deploy <= table.deploy || used === undefined || release?.lacks !== undefined) return table
  const unused = table.volumes.filter(
    old =>
      !used.some(
        ({ name, ip, host }) => name === old.name && (old.ip ? ip === old.ip : host === old.host),
      ),
  )
  const services = release?.origin?.services.map(({ written }) => written)
  return {
    deploy,
    domains: services ? listDomainNames(services) : table.domains,
    volumes: [...used.map(volume => ({ ...volume, deploy })), ...unused].slice(0, VOLUMES_MAX),
  }
}

export function listDomainNames(services: readonly DeclaredService[]): string[] {
  return services
    .flatMap(({ domains = [] }) => domains.map(splitDomain))
    .map(({ host, path }) => host + path)
}

function listVolumeUsers(declared: DeclaredService): [volume: string, user: Volume['users'][number]][] {
  const { name: service, data, publicData, executableData, settings } = declared
  if (!isContainer(declared))
    return data
      ? [[DATA_DIR, { service, paths: listDataPaths(declared), publicData, executableData }]]
      : []
  return [...Map.groupBy(listWritableMounts(declared), ({ volume }) => volume)].map(
    ([volume, mounts]) => {
      const paths = mounts.map(({ target }) => target)
      const { PGDATA } = mounts.some(isDatabaseServerMount) ? envOf(settings) : {}
      const pgData =
        PGDATA && !paths.includes(normalizePath(PGDATA)) ? normalizePath(PGDATA) : undefined
      return [volume, { service, paths, pgData, isDatabase: isDatabase(declared) || undefined }]
    },
  )
}
