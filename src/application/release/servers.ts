/**
 * Builds the commands for `static` and `php` services, which run Debian's nginx or Apache as the
 * application's user. This file does no I/O.
 */
import { posix } from 'node:path'
import { splitDomain } from '../../base/tools/index.ts'
import { isWithin } from '../../host/volumes/index.ts'
import { listDataPaths } from '../../replicas/applications/index.ts'
import type { DeclaredService } from '../../replicas/applications/schema.ts'
import type { ServerFiles } from '../file/file.ts'

/**
 * Matches files with a content hash in their names, in the output directories of Next.js, Nuxt, Astro,
 * SvelteKit, Vite and Create React App. People also put their own files into the directories of Vite
 * and Create React App, so a hash there must follow a separator and contain a digit or a capital
 * letter.
 */
export const HASHED_ASSET_PATTERN = String.raw`(^|/)((_next/static|_nuxt(?!/builds)|_astro|_app/immutable)/.*|(assets|static/(js|css|media))/.*[.-](?=[\w-]{0,7}[A-Z0-9])([\w-]{8}|[0-9a-f]{9,})(\.chunk)?)\.`
/**
 * Matches the files that browsers may cache for a year. Images are excluded, because a photo's name can
 * look like a hash.
 */
const IMMUTABLE = `${HASHED_ASSET_PATTERN}(m?js|css|wasm|woff2)$`

/**
 * Returns the command that starts the web server of a `static` or `php` service, or undefined for any
 * other service. The command embeds the script and the server's configuration, so that upgrading Muster
 * doesn't change a running release.
 */
export function buildWebServerCommand(
  service: DeclaredService,
  files: ServerFiles | undefined,
  services: readonly DeclaredService[],
): string[] | undefined {
  const bash = (name: 'php' | 'static', settings: keyof ServerFiles, ...args: string[]) => [
    'bash',
    '-c',
    (service.spa === false ? 'is_multi_page=1\n' : '') + (files?.[`${name}.sh`] ?? ''),
    name,
    files?.[settings] ?? '',
    ...args,
  ]
  if (service.php !== undefined)
    return bash('php', 'apache.conf', service.php, ...buildDataPathArguments(service, services))
  if (service.static === undefined) return undefined
  const prefixes = (service.domains ?? [])
    .flatMap(domain => splitDomain(domain).path || [])
    .sort((a, b) => b.length - a.length)
    .map(path => path.replaceAll('.', '[.]'))
  // In a workspace, another service's build command may produce this site's files.
  const isBuilt = service.data === undefined && services.some(({ build }) => typeof build === 'string')
  const immutable = isBuilt || (service.build ?? service.assets) !== undefined ? [IMMUTABLE] : []
  return bash(
    'static',
    'nginx.conf',
    joinPatterns(prefixes),
    joinPatterns(immutable),
    service.static,
    ...buildDataPathArguments(service, services),
  )
}

/**
 * Lists the data directories from which clients can't download anything, even though they overlap the
 * directory that the service serves. As in `link-data.sh`, a path without a file extension is assumed
 * to be a directory.
 */
export function listUnservedDirectories(
  service: DeclaredService,
  services: readonly DeclaredService[],
): string[] {
  const root = service.php ?? service.static
  if (root === undefined) return []
  return listDataPathsNotToServe(service, services)
    .filter(path => posix.extname(path) === '' && !isWithin('..', path))
    .filter(path => isWithin(root, path) || isWithin(path, root))
    .filter(path => !listServedDataPaths(service).some(open => isWithin(path, open)))
}

/**
 * Returns the arguments for `read_paths` in `paths.sh`: the application's root directory, followed by a
 * `KIND:PATH` rule for each data path.
 */
function buildDataPathArguments(
  service: DeclaredService,
  services: readonly DeclaredService[],
): string[] {
  return [
    toRelativeToCwd(service, '.'),
    ...listDataPathsNotToServe(service, services).map(path => `closed:${path}`),
    ...(service.publicData ?? []).map(path => `public:${path}`),
    ...(service.executableData ?? []).map(path => `executable:${path}`),
  ]
}

/**
 * Lists the data paths that the web server must not serve, relative to the service's `cwd`. The list
 * includes the data paths of other services. This is true even on a host that doesn't run those
 * services, although their paths contain only files from the repository there.
 */
function listDataPathsNotToServe(
  service: DeclaredService,
  services: readonly DeclaredService[],
): string[] {
  const paths = new Set(
    services
      .flatMap(listDataPaths)
      .filter(path => !path.startsWith('~'))
      .map(path => toRelativeToCwd(service, path)),
  )
  return [...paths].filter(path => !listServedDataPaths(service).some(open => isWithin(open, path)))
}

function listServedDataPaths({ publicData = [], executableData = [] }: DeclaredService): string[] {
  return [...publicData, ...executableData]
}

/**
 * Converts a path that is relative to the application's root to one that is relative to the service's
 * `cwd`.
 */
function toRelativeToCwd({ settings }: DeclaredService, path: string): string {
  return posix.relative(`/${settings.cwd ?? ''}`, `/${path}`) || '.'
}

/**
 * Combines regular expressions into one that matches any of them. For an empty list, the result matches
 * nothing.
 */
function joinPatterns(patterns: readonly string[]): string {
  return patterns.join('|') || '(?!)'
}
