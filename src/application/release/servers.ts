/** The commands of the services with `static` or `php`. Debian's nginx and Apache do the work, as the application's user. Pure. */
import { posix } from 'node:path'
import { splitDomain } from '../../base/tools/index.ts'
import { isWithin } from '../../host/volumes/index.ts'
import { dataPathsOf } from '../../replicas/applications/index.ts'
import type { DeclaredService } from '../../replicas/applications/schema.ts'
import type { ServerFiles } from '../file/file.ts'

/**
 * Matches the files with a hash in their names, in the folders of Next.js, Nuxt, Astro, SvelteKit, Vite and Create React App.
 * People also put their own files into the last two, so a hash there needs a separator, and a digit or a capital.
 */
export const HASHED = String.raw`(^|/)((_next/static|_nuxt(?!/builds)|_astro|_app/immutable)/.*|(assets|static/(js|css|media))/.*[.-](?=[\w-]{0,7}[A-Z0-9])([\w-]{8}|[0-9a-f]{9,})(\.chunk)?)\.`
/** Browsers keep these files for a year. A photo's name can look like a hash. */
const IMMUTABLE = `${HASHED}(m?js|css|wasm|woff2)$`

/**
 * Returns undefined if the service has its own command. The command has the texts of the script and of the server's
 * settings, so an upgrade of Muster changes no release that runs.
 */
export function serverCommandOf(
  service: DeclaredService,
  files: ServerFiles | undefined,
  services: readonly DeclaredService[],
): string[] | undefined {
  const bash = (name: 'php' | 'static', settings: keyof ServerFiles, ...args: string[]) => [
    'bash',
    '-c',
    files?.[`${name}.sh`] ?? '',
    name,
    files?.[settings] ?? '',
    ...args,
  ]
  if (service.php !== undefined)
    return bash('php', 'apache.conf', service.php, ...pathArgumentsOf(service, services))
  if (service.static === undefined) return undefined
  const prefixes = (service.domains ?? [])
    .flatMap(domain => splitDomain(domain).path || [])
    .sort((a, b) => b.length - a.length)
    .map(path => path.replaceAll('.', '[.]'))
  // In a workspace, the build of another service makes these files.
  const isBuilt = service.data === undefined && services.some(({ build }) => typeof build === 'string')
  const immutable = isBuilt || (service.build ?? service.assets) !== undefined ? [IMMUTABLE] : []
  return bash(
    'static',
    'nginx.conf',
    anyOf(prefixes),
    anyOf(immutable),
    service.static,
    ...pathArgumentsOf(service, services),
  )
}

/** Returns the folders of data in a service's served folder of which visitors get nothing. As in `link-data.sh`, a folder has no extension. */
export function closedFoldersOf(
  service: DeclaredService,
  services: readonly DeclaredService[],
): string[] {
  const root = service.php ?? service.static
  if (root === undefined) return []
  return closedDataOf(service, services)
    .filter(path => posix.extname(path) === '' && !isWithin('..', path))
    .filter(path => isWithin(root, path) || isWithin(path, root))
    .filter(path => !openDataOf(service).some(open => isWithin(path, open)))
}

/** Returns TOP and each KIND:PATH for `paths.sh`. */
function pathArgumentsOf(service: DeclaredService, services: readonly DeclaredService[]): string[] {
  return [
    seenFrom(service, '.'),
    ...closedDataOf(service, services).map(path => `closed:${path}`),
    ...(service.publicData ?? []).map(path => `public:${path}`),
    ...(service.executableData ?? []).map(path => `executable:${path}`),
  ]
}

/** The data of other services counts, too. On a host without them, it is no link, and has what the repository has. */
function closedDataOf(service: DeclaredService, services: readonly DeclaredService[]): string[] {
  const paths = new Set(
    services
      .flatMap(dataPathsOf)
      .filter(path => !path.startsWith('~'))
      .map(path => seenFrom(service, path)),
  )
  return [...paths].filter(path => !openDataOf(service).some(open => isWithin(open, path)))
}

function openDataOf({ publicData = [], executableData = [] }: DeclaredService): string[] {
  return [...publicData, ...executableData]
}

/** Returns the way from a service's `cwd` to a path of the application. */
function seenFrom({ settings }: DeclaredService, path: string): string {
  return posix.relative(`/${settings.cwd ?? ''}`, `/${path}`) || '.'
}

/** Joins regular expressions. Without any, the result matches nothing. */
function anyOf(patterns: readonly string[]): string {
  return patterns.join('|') || '(?!)'
}
