/**
 * Determines which paths an application's settings declare as kept or ephemeral, and suggests settings
 * for data that was written elsewhere. This file does no I/O.
 */
import { posix } from 'node:path'
import { isWithin, type NamedPaths, normalizePath, type WrittenPath } from '../../host/volumes/index.ts'
import type { DeclaredService, Release } from './schema.ts'
import { listDataPaths, isContainer, resolvePathInCode, listWritableMounts } from './volume-usage.ts'

/**
 * Stands for all of an application's processes (as opposed to its containers) where a replica or
 * service name is expected. The processes are treated as one because they share their files.
 */
export const PROCESSES = ''

export const NO_PATHS: NamedPaths = { kept: [], ephemeral: [] }

export type DeclaredPathsByService = Readonly<Record<string, NamedPaths>>

/**
 * The settings to add to a service in `muster.yaml`, for the data that it wrote outside its volumes.
 */
export interface DataAdvice {
  readonly service: string
  /**
   * The complete new value of `data` or `volumes`. Empty if none of the paths can be kept in a volume.
   */
  readonly keep: readonly string[]
  /** The suggested `ephemeral` setting, including the paths that it already lists. */
  readonly ephemeral: readonly string[]
  /**
   * The files that can't be kept in a volume at their current location, because they are mixed in with
   * a container's code or are in a process's `/tmp`.
   */
  readonly loose: readonly string[]
  readonly hasScale: boolean
  readonly isServed: boolean
}

/**
 * Returns the paths that each service declares as kept or ephemeral, keyed by service name. All
 * processes share the key `PROCESSES`.
 */
export function listDeclaredPaths(services: readonly DeclaredService[]): DeclaredPathsByService {
  const processes = services.filter(service => !isContainer(service))
  const ofContainers = services.filter(isContainer).map(service => [
    service.name,
    {
      kept: listWritableMounts(service)
        .map(({ target }) => target)
        .sort()
        .reverse(),
      ephemeral: service.settings.ephemeral ?? [],
    },
  ])
  return {
    ...Object.fromEntries(ofContainers),
    [PROCESSES]: {
      kept: processes.flatMap(listDataPaths).map(normalizePath).sort(),
      ephemeral: processes.flatMap(service =>
        (service.settings.ephemeral ?? []).map(path =>
          isWithin('/tmp', path) ? path : resolvePathInCode(service, path),
        ),
      ),
    },
  }
}

export function listDeclaredPathsInRelease(release: Release | undefined): DeclaredPathsByService {
  return listDeclaredPaths(release?.origin?.services.map(({ written }) => written) ?? [])
}

/** Returns the service name for a replica name, for example `web` for `web.2`. */
export function serviceOfReplica(replica: string): string {
  return replica.replace(/\.\d+$/, '')
}

/**
 * Suggests the settings that would keep, or mark as ephemeral, the paths that a replica wrote to.
 * Returns undefined if the replica's service is no longer in `services`.
 * @param running the names of the services on the replica's host. Services that run as processes share
 *   one layer, so any of them may have written the files. This list helps to guess which one did.
 */
export function suggestDataSettings(
  services: readonly DeclaredService[],
  running: readonly string[],
  replica: string,
  paths: readonly WrittenPath[],
): DataAdvice | undefined {
  const rank = ({ name, settings, data, static: site }: DeclaredService) =>
    8 * Number(running.includes(name)) +
    4 * Number(!site) +
    2 * Number(isWithin(settings.cwd ?? '.', paths[0]?.path ?? '')) +
    Number(!!data)
  const [service] = services
    .filter(each => (isContainer(each) ? each.name : PROCESSES) === serviceOfReplica(replica))
    .sort((a, b) => rank(b) - rank(a))
  if (service === undefined) return undefined
  const { name, settings, data, php } = service
  const asWritten = ({ path }: WrittenPath) =>
    /^[~/]/.test(path) ? path : posix.relative(`/${settings.cwd ?? ''}`, `/${path}`)
  const loose = paths.filter(({ path, kind }) => kind === 'file' && path.startsWith('/'))
  const others = paths.filter(path => !loose.includes(path))
  const keep =
    replica === PROCESSES
      ? [...(typeof data === 'object' ? data : []), ...others.map(asWritten)]
      : [...(settings.volumes ?? []), ...suggestMounts(services, name, others)]
  return {
    service: name,
    keep: others.length > 0 ? [...new Set(keep)] : [],
    ephemeral: [...(settings.ephemeral ?? []), ...paths.map(asWritten)],
    loose: loose.map(({ path }) => path),
    hasScale: settings.scale !== undefined,
    isServed: php !== undefined,
  }
}

/**
 * Returns a `volumes` entry with a new volume for each path. Paths can't share a volume, because they
 * would see each other's files.
 */
function suggestMounts(
  services: readonly DeclaredService[],
  service: string,
  paths: readonly WrittenPath[],
): string[] {
  const taken = new Set(
    services.flatMap(({ settings }) => settings.volumes ?? []).map(mount => mount.split(':')[0]),
  )
  return paths.map(({ path }) => {
    let volume = service + path.replace(/\W+/g, '-')
    while (taken.has(volume)) volume += '-2'
    taken.add(volume)
    return `${volume}:${path}`
  })
}

/**
 * Returns the pseudo-volume name for snapshots of the files that a replica wrote outside its volumes,
 * such as `written:web.2`.
 */
export function toWrittenFilesVolumeName(replica: string): string {
  return `written:${replica === PROCESSES ? 'processes' : replica}`
}

export function isWrittenFilesVolume(name: string): boolean {
  return name.startsWith('written:')
}

/**
 * Formats a list as YAML for `muster.yaml`. Unusual items are quoted, because they can be arbitrary
 * file names that the application chose.
 */
export function formatYamlList(items: readonly string[]): string {
  return `[${items.map(item => (/^[a-z./][\w./:-]*\w$/i.test(item) ? item : JSON.stringify(item))).join(', ')}]`
}
