/** The volumes of an application, and how a host remembers them (docs/decisions/0073). Pure. */
import { posix } from 'node:path'
import { groupBy, splitDomain } from '../../base/tools/index.ts'
import { fullNameOf } from '../../cluster/tags/tags.ts'
import { envOf, mountsOf, plainPath, serverMountsOf } from '../../host/supervisor/index.ts'
import { runsDatabase } from './release-set.ts'
import { type DeclaredService, pathsOf, type Release, type Volume, type VolumeTable } from './schema.ts'

/** The name of the volume that all processes with `data` share on a host. */
export const DATA_DIR = 'DATA_DIR'
export const NO_VOLUMES: VolumeTable = { deploy: 0, domains: [], volumes: [] }
/** A table forgets the oldest unused volumes beyond this number. Their files stay. */
const VOLUMES_MAX = 1_000

export type VolumeUse = Pick<Volume, 'name' | 'host' | 'users'>

export function isContainer({ build, settings }: DeclaredService): boolean {
  return typeof build === 'object' || settings.image !== undefined
}

export function isDatabase({ settings }: DeclaredService): boolean {
  return runsDatabase(settings)
}

/** Returns the paths in `data`, as seen from the top of the code. Those in the process's HOME begin with `~/`. */
export function dataPathsOf(service: DeclaredService): string[] {
  return typeof service.data === 'object' ? service.data.map(path => pathInCode(service, path)) : []
}

export function pathInCode({ settings }: DeclaredService, path: string): string {
  return /^~(\/|$)/.test(path) ? path : posix.join(settings.cwd ?? '.', path)
}

/** Lists the volumes that some services declare. @param services each with the labels of its hosts */
export function usesOf(
  services: readonly (DeclaredService & { readonly hosts: readonly string[] })[],
): VolumeUse[] {
  return joinUses(
    services.flatMap(service =>
      service.hosts.flatMap(host =>
        usersOf(service).map(([name, user]) => ({ name, host, users: [user] })),
      ),
    ),
  )
}

export function isSameVolume(a: VolumeUse, b: VolumeUse): boolean {
  return a.name === b.name && a.host === b.host
}

/** Lists each volume once, in an order that does not depend on the file. */
export function joinUses(uses: readonly VolumeUse[]): VolumeUse[] {
  return [...groupBy(uses, ({ name, host }) => `${name} ${host}`)]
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

/** Returns the name that the engine has for a volume, or its path. */
export function sourceOf(stateDir: string, application: string, volume: string): string {
  if (volume === DATA_DIR) return pathsOf(stateDir, application).data
  return volume.startsWith('/') ? volume : fullNameOf(application, volume)
}

/** Adds a complete deploy to a table. A removal changes nothing, so the next deploy must go on with the same volumes. */
export function withDeploy(
  table: VolumeTable,
  deploy: number,
  release: Release | undefined,
): VolumeTable {
  const used = release?.volumes ?? (release && formerVolumesOf(release))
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
    domains: services ? domainNamesOf(services) : table.domains,
    volumes: [...used.map(volume => ({ ...volume, deploy })), ...unused].slice(0, VOLUMES_MAX),
  }
}

export function domainNamesOf(services: readonly DeclaredService[]): string[] {
  return services
    .flatMap(({ domains = [] }) => domains.map(splitDomain))
    .map(({ host, path }) => host + path)
}

/** Reads a release of a Muster that had no volumes yet. */
function formerVolumesOf({ origin, hosts: ips = {} }: Release): Volume[] | undefined {
  const services = origin?.services.map(({ hosts = Object.keys(ips), written }) => ({
    ...written,
    hosts,
  }))
  return services && usesOf(services).map(use => ({ ...use, ip: ips[use.host], generation: 1 }))
}

function usersOf(declared: DeclaredService): [volume: string, user: Volume['users'][number]][] {
  const { name: service, data, publicData, executableData, settings } = declared
  if (!isContainer(declared))
    return data
      ? [[DATA_DIR, { service, paths: dataPathsOf(declared), publicData, executableData }]]
      : []
  return [...groupBy(mountsOf(settings), ({ source }) => source)].map(([source, mounts]) => {
    const paths = mounts.map(({ target }) => target)
    const { PGDATA } = serverMountsOf(settings).some(mount => mount.source === source)
      ? envOf(settings)
      : {}
    const pgData = PGDATA && !paths.includes(plainPath(PGDATA)) ? plainPath(PGDATA) : undefined
    return [source, { service, paths, pgData, isDatabase: isDatabase(declared) || undefined }]
  })
}
