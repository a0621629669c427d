/**
 * A release is divided into parts, and processes normally run from the part called `app`. A host whose
 * only processes are static sites gets the `site` part instead, which contains only the directories
 * that those sites need. This file does no I/O.
 */
import { normalizePath } from '../../host/volumes/index.ts'
import { listDataPaths, isContainer, resolvePathInCode } from '../../replicas/applications/index.ts'
import type { ApplicationService, ApplicationSpec } from '../file/file.ts'

/**
 * Returns the part of the release that a host's processes run from: `site` if they are all plain static
 * sites, or `app` for the full code. Returns undefined if the host runs no processes.
 */
export function chooseReleasePartForProcesses(
  { services, lacksSitePart }: ApplicationSpec,
  destination: string,
): 'app' | 'site' | undefined {
  const own = services.filter(service => !isContainer(service) && service.hosts.includes(destination))
  if (own.length === 0) return undefined
  return !lacksSitePart && own.every(isStaticSiteWithoutCommands) ? 'site' : 'app'
}

/**
 * Lists the paths that a host needs if its only processes are static sites: each site's `static`,
 * `assets` and `data` paths. The `data` paths are included because their initial contents come from the
 * release.
 */
export function listSitePaths({ services }: ApplicationSpec): string[] {
  const paths = services
    .filter(isStaticSiteWithoutCommands)
    .flatMap(service => [
      ...[service.static ?? [], service.assets ?? []]
        .flat()
        .map(path => resolvePathInCode(service, path)),
      ...listDataPaths(service),
    ])
  return [...new Set(paths.map(normalizePath))].sort()
}

/**
 * Returns true for a static site that has no `pre_deploy`, `before` or `finish` command. Such a site
 * only needs its own directories, whereas a command could need any file in the repository.
 */
function isStaticSiteWithoutCommands({ static: directory, settings }: ApplicationService): boolean {
  return (
    directory !== undefined && (settings.pre_deploy ?? settings.before ?? settings.finish) === undefined
  )
}
