/** Node and its package managers. A release lists them among its packages, but they do not come from apt. Pure. */

/** Has one folder for each version. The applications of a host share them, and only root can write there. */
export const RUNTIMES_FOLDER = '/opt/muster'
const SYSTEM_PATH = ['/usr/local/sbin', '/usr/local/bin', '/usr/sbin', '/usr/bin', '/sbin', '/bin']

export interface Runtime {
  readonly name: 'node' | 'npm' | 'pnpm' | 'yarn'
  readonly version: string
}

/** Returns a name such as `muster-node-22.1.0`. */
export function packageOf({ name, version }: Runtime): string {
  return `muster-${name}-${version}`
}

/** Undefined for a package of apt. */
export function runtimeOf(packageName: string): Runtime | undefined {
  const [, name, version] = /^muster-(node|npm|pnpm|yarn)-(\d+\.\d+\.\d+)$/.exec(packageName) ?? []
  return version === undefined ? undefined : { name: name as Runtime['name'], version }
}

/**
 * Returns the variables with which a build or a process finds its runtimes, and the programs of its libraries.
 * @param cwd the absolute path of its folder
 */
export function runtimeVariablesOf(packages: readonly string[], cwd: string): Record<string, string> {
  const runtimes = packages.filter(name => runtimeOf(name) !== undefined)
  const node = runtimes.find(name => runtimeOf(name)?.name === 'node')
  const folders = [
    ...(packages.includes('python3-venv') ? [`${cwd}/.venv/bin`] : []),
    ...runtimes.map(name => `${RUNTIMES_FOLDER}/${name}/.bin`),
    ...(node === undefined ? [] : [`${cwd}/node_modules/.bin`]),
  ]
  return {
    ...(folders.length > 0 && { PATH: [...folders, ...SYSTEM_PATH].join(':') }),
    ...(node !== undefined && {
      // node-gyp then downloads no headers.
      npm_package_config_node_gyp_nodedir: `${RUNTIMES_FOLDER}/${node}`,
      npm_config_update_notifier: 'false',
      // Yarn would keep the libraries in the build's HOME, which is not in the release.
      YARN_ENABLE_GLOBAL_CACHE: 'false',
    }),
  }
}
