/**
 * Describes an application's language runtimes. A release's list of packages contains the runtimes from
 * the npm registry as well as the apt packages. This file does no I/O.
 */
import satisfies from 'semver/functions/satisfies.js'
import intersects from 'semver/ranges/intersects.js'
import minVersion from 'semver/ranges/min-version.js'
import subset from 'semver/ranges/subset.js'
import type { Origin } from '../../replicas/applications/schema.ts'

export const RUNTIME_NAMES = ['node', 'bun', 'python', 'ruby', 'go', 'java'] as const
export type RuntimeName = (typeof RUNTIME_NAMES)[number]

/**
 * The package name of mise, which is only installed on a host that builds. Its hash is in
 * `packaging/node.json`.
 */
export const MISE = 'muster-mise-2026.9.15'
/** The cache of mise's downloads, in a build's HOME. */
export const DOWNLOADS_CACHE = '.cache/muster-runtimes'

/**
 * The directory that contains a subdirectory for each runtime version. All applications on a host share
 * these runtimes, and only root can modify them.
 */
export const RUNTIMES_DIRECTORY = '/opt/muster'
const SYSTEM_PATH = ['/usr/local/sbin', '/usr/local/bin', '/usr/sbin', '/usr/bin', '/sbin', '/bin']

export interface Runtime {
  readonly name: 'node' | 'npm' | 'pnpm' | 'yarn' | 'bun' | 'mise'
  readonly version: string
}

/** Returns the package name of a runtime, such as `muster-node-22.1.0`. */
export function toRuntimePackageName({ name, version }: Runtime): string {
  return `muster-${name}-${version}`
}

/** Parses a package name such as `muster-node-22.1.0`. Returns undefined for an apt package. */
export function parseRuntimePackageName(packageName: string): Runtime | undefined {
  const [, name, version] =
    /^muster-(node|npm|pnpm|yarn|bun|mise)-(\d+\.\d+\.\d+)$/.exec(packageName) ?? []
  return version === undefined ? undefined : { name: name as Runtime['name'], version }
}

/**
 * Returns the semver range of the versions that satisfy all the given ranges, or undefined if no
 * version does.
 */
export function intersectRanges(ranges: readonly string[]): string | undefined {
  const partsOf = (range: string) =>
    range.split('||').map(part => part.trim().replace(/(\S+) - (\S+)/, '>=$1 <=$2'))
  const both = (a: string, b: string) =>
    !intersects(a, b) ? [] : subset(a, b) ? a : subset(b, a) ? b : `${a} ${b}`
  const parts = ranges.reduce(
    (common, range) => [...new Set(common.flatMap(a => partsOf(range).flatMap(b => both(a, b))))],
    ['*'],
  )
  return parts.join(' || ') || undefined
}

/**
 * Returns the release line, such as Node `22` or Python `3.12`, that is nearest to the version `near`.
 * Only lines whose newest version satisfies `range` are considered. If there is no such line, returns a
 * more specific version.
 */
export function chooseNearestVersionSeries(name: RuntimeName, range: string, near: string): string {
  const { major = 0, minor = 0, patch = 0 } = minVersion(range) ?? {}
  const [nearMajor = 0, nearMinor = 0] = near.split('.').map(Number)
  const isByMajor = name === 'node' || name === 'java'
  const middle = isByMajor ? nearMajor : nearMajor === major ? nearMinor : minor
  const lines = [...Array(100).keys()]
    .sort((a, b) => Math.abs(a - middle) - Math.abs(b - middle) || b - a)
    .map(number => (isByMajor ? `${number}` : `${major}.${number}`))
  const newestOf = (line: string) => (line.includes('.') ? `${line}.999` : `${line}.999.0`)
  return (
    [...lines, `${major}.${minor}`].find(line => satisfies(newestOf(line), range)) ??
    `${major}.${minor}.${patch}`
  )
}

/**
 * Returns the directory into which mise installs a language. Languages are part of the release, except
 * for Go, which only the build needs.
 */
export function resolveDownloadDirectory(language: string, current: string): string {
  return `${current}/${language === 'go' ? 'tmp' : 'app'}/.muster-runtimes/${language}`
}

/**
 * Returns the environment variables, such as `PATH`, that let a build or a process find its runtimes
 * and the executables of its dependencies.
 * @param current The directory that contains the release's `app` directory.
 * @param cwd The absolute path of the working directory of the build or process.
 */
export function buildRuntimeEnv(
  { packages, downloads = {} }: Pick<Origin, 'packages' | 'downloads'>,
  current: string,
  cwd: string,
): Record<string, string> {
  const runtimes = packages.filter(
    name => ![undefined, 'mise'].includes(parseRuntimePackageName(name)?.name),
  )
  const node = runtimes.find(name => parseRuntimePackageName(name)?.name === 'node')
  const binDirectories = [
    ...(packages.includes('python3-venv') || downloads.python ? [`${cwd}/.venv/bin`] : []),
    ...Object.keys(downloads)
      .sort()
      .map(language => `${resolveDownloadDirectory(language, current)}/bin`),
    ...runtimes.map(name => `${RUNTIMES_DIRECTORY}/${name}/.bin`),
    ...(runtimes.length === 0 ? [] : [`${cwd}/node_modules/.bin`]),
  ]
  return {
    ...(binDirectories.length > 0 && { PATH: [...binDirectories, ...SYSTEM_PATH].join(':') }),
    ...(packages.includes('default-jdk-headless') && { JAVA_HOME: '/usr/lib/jvm/default-java' }),
    ...(downloads.java && { JAVA_HOME: resolveDownloadDirectory('java', current) }),
    ...(node !== undefined && {
      // Point node-gyp at the installed Node, so that it doesn't download headers.
      npm_package_config_node_gyp_nodedir: `${RUNTIMES_DIRECTORY}/${node}`,
      ...(/-1[0-7]\./.test(node) && { npm_config_nodedir: `${RUNTIMES_DIRECTORY}/${node}` }), // for npm before 10
      npm_config_update_notifier: 'false',
      // Yarn's global cache would keep the dependencies in the build's HOME, which is not part of the
      // release.
      YARN_ENABLE_GLOBAL_CACHE: 'false',
    }),
  }
}
