/** Says which written files the settings of an application name. Pure. */
import { posix } from 'node:path'
import { isWithin, type NamedPaths, plainPath, type WrittenPath } from '../../host/volumes/index.ts'
import type { DeclaredService, Release } from './schema.ts'
import { dataPathsOf, isContainer, pathInCode, writableMountsOf } from './volumes.ts'

/** Stands for all processes in place of a replica or a service, because they share their files. */
export const PROCESSES = ''

export const NO_PATHS: NamedPaths = { kept: [], ephemeral: [] }

export type NamedByService = Readonly<Record<string, NamedPaths>>

/** The settings to add to a service in `muster.yaml`, for the data that it wrote outside its volumes. */
export interface Advice {
  readonly service: string
  /** The complete new value of `data` or `volumes`. Empty if no volume can keep any of the paths. */
  readonly keep: readonly string[]
  /** The complete new value of `ephemeral`. */
  readonly ephemeral: readonly string[]
  /** The files that no volume can keep where they are: those among a container's code, or in a process's /tmp. */
  readonly loose: readonly string[]
  readonly hasScale: boolean
  readonly isServed: boolean
}

export function namedPathsOf(services: readonly DeclaredService[]): NamedByService {
  const processes = services.filter(service => !isContainer(service))
  const ofContainers = services.filter(isContainer).map(service => [
    service.name,
    {
      kept: writableMountsOf(service)
        .map(({ target }) => target)
        .sort()
        .reverse(),
      ephemeral: service.settings.ephemeral ?? [],
    },
  ])
  return {
    ...Object.fromEntries(ofContainers),
    [PROCESSES]: {
      kept: processes.flatMap(dataPathsOf).map(plainPath).sort(),
      ephemeral: processes.flatMap(service =>
        (service.settings.ephemeral ?? []).map(path =>
          isWithin('/tmp', path) ? path : pathInCode(service, path),
        ),
      ),
    },
  }
}

export function namedPathsIn(release: Release | undefined): NamedByService {
  return namedPathsOf(release?.origin?.services.map(({ written }) => written) ?? [])
}

/** Returns `web` for `web.2`. */
export function serviceOfReplica(replica: string): string {
  return replica.replace(/\.\d+$/, '')
}

/**
 * Returns undefined if the replica's service is no longer in `services`.
 * @param running the services on the replica's host. Any of the processes may have written the files
 */
export function adviceFor(
  services: readonly DeclaredService[],
  running: readonly string[],
  replica: string,
  paths: readonly WrittenPath[],
): Advice | undefined {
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
      : [...(settings.volumes ?? []), ...mountsFor(services, name, others)]
  return {
    service: name,
    keep: others.length > 0 ? [...new Set(keep)] : [],
    ephemeral: [...(settings.ephemeral ?? []), ...paths.map(asWritten)],
    loose: loose.map(({ path }) => path),
    hasScale: settings.scale !== undefined,
    isServed: php !== undefined,
  }
}

/** Gives each path a new volume. Two paths that shared one would see each other's files. */
function mountsFor(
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

/** Returns the name under which the files that a replica wrote outside its volumes are listed among the snapshots. */
export function writtenVolumeOf(replica: string): string {
  return `written:${replica === PROCESSES ? 'processes' : replica}`
}

export function isWrittenVolume(name: string): boolean {
  return name.startsWith('written:')
}

/** Formats a list for `muster.yaml`. An application chooses the names of its files, so unusual ones are quoted. */
export function yamlList(items: readonly string[]): string {
  return `[${items.map(item => (/^[a-z./][\w./:-]*\w$/i.test(item) ? item : JSON.stringify(item))).join(', ')}]`
}
