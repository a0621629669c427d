/** A host whose only processes are static sites gets the part `site` in place of `app`. That has only their folders. Pure. */
import { plainPath } from '../../host/volumes/index.ts'
import { dataPathsOf, isContainer, pathInCode } from '../../replicas/applications/index.ts'
import type { ApplicationService, ApplicationSpec } from '../file/file.ts'

/** Returns the part in which the processes of a host run. Undefined if it has none. */
export function processPartOf(
  { services, lacksSitePart }: ApplicationSpec,
  destination: string,
): 'app' | 'site' | undefined {
  const own = services.filter(service => !isContainer(service) && service.hosts.includes(destination))
  if (own.length === 0) return undefined
  return !lacksSitePart && own.every(isPlainSite) ? 'site' : 'app'
}

/** Returns the paths of `app` that `site` has. A path in `data` begins with the files of the release. */
export function sitePathsOf({ services }: ApplicationSpec): string[] {
  const paths = services
    .filter(isPlainSite)
    .flatMap(service => [
      ...[service.static ?? [], service.assets ?? []].flat().map(path => pathInCode(service, path)),
      ...dataPathsOf(service),
    ])
  return [...new Set(paths.map(plainPath))].sort()
}

/** A command can need any file of the code. */
function isPlainSite({ static: folder, settings }: ApplicationService): boolean {
  return (
    folder !== undefined && (settings.pre_deploy ?? settings.before ?? settings.finish) === undefined
  )
}
