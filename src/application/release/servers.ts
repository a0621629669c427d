/** The commands of the services with `static` or `php`. Debian's nginx and Apache do the work, as the application's user. Pure. */
import { posix } from 'node:path'
import { splitDomain } from '../../base/tools/index.ts'
import type { DeclaredService } from '../../replicas/applications/schema.ts'
import type { ServerFiles } from '../file/file.ts'

type Served = Partial<DeclaredService>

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
  service: Served,
  files: Partial<ServerFiles> = {},
): string[] | undefined {
  const bash = (name: 'php' | 'static', settings: keyof ServerFiles, ...args: string[]) => [
    'bash',
    '-c',
    files[`${name}.sh`] ?? '',
    name,
    files[settings] ?? '',
    ...args,
  ]
  if (service.php !== undefined)
    return bash('php', 'apache.conf', service.php, ...dataPatternsOf(service.php, service.data))
  if (service.static === undefined) return undefined
  const prefixes = (service.domains ?? [])
    .flatMap(domain => splitDomain(domain).path || [])
    .sort((a, b) => b.length - a.length)
    .map(path => path.replaceAll('.', '[.]'))
  const immutable = (service.build ?? service.assets) === undefined ? [] : [IMMUTABLE]
  return bash('static', 'nginx.conf', service.static, anyOf(prefixes), anyOf(immutable))
}

/** Returns a pattern for the URLs of the files in `data`, and one for those of its folders. */
function dataPatternsOf(root: string, data: Served['data']): string[] {
  const paths = (typeof data === 'object' ? data : [])
    .map(path => posix.relative(root, path))
    .filter(path => !path.startsWith('..'))
  const files = paths.filter(path => posix.extname(path) !== '')
  const folders = paths.filter(path => !files.includes(path))
  return [files, folders].map(some => anyOf(some.map(path => path.replace(/[^\w/-]/g, '.'))))
}

/** Joins regular expressions. Without any, the result matches nothing. */
function anyOf(patterns: readonly string[]): string {
  return patterns.join('|') || '(?!)'
}
