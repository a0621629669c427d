/** Says which written files the settings of an application name. Pure. */
import { isWithin, mountsOf, type NamedPaths, plainPath } from '../../host/supervisor/index.ts'
import type { DeclaredService, Release } from './schema.ts'
import { dataPathsOf, isContainer, pathInCode } from './volumes.ts'

/** Stands for all processes in place of a replica or a service, because they share their files. */
export const PROCESSES = ''

export type NamedByService = Readonly<Record<string, NamedPaths>>

export function namedPathsOf(services: readonly DeclaredService[]): NamedByService {
  const processes = services.filter(service => !isContainer(service))
  const ofContainers = services.filter(isContainer).map(({ name, settings }) => [
    name,
    {
      kept: mountsOf(settings)
        .map(({ target }) => target)
        .sort()
        .reverse(),
      ephemeral: settings.ephemeral ?? [],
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
