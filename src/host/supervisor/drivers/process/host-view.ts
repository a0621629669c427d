/**
 * Builds the root directory of an application's process. It only contains the system, the directories of
 * installed packages, the application's own files and its `host_paths` (docs/decisions/0072).
 */
import { spawnSync } from 'node:child_process'
import { existsSync, readdirSync, realpathSync, statSync } from 'node:fs'
import { dirname, resolve } from 'node:path'
import { findSystemProgram, shellQuote } from '../../../../base/tools/index.ts'
import { LaunchError } from '../../errors.ts'

export interface HostView {
  readonly applicationDirectory: string
  /** The directories to mount over the view, keyed by the real path at which they appear. */
  readonly own: Readonly<Record<string, string>>
  /** Undefined for a release from before Muster isolated applications, which sees most of the host. */
  readonly hostPaths: readonly string[] | undefined
  /** The variables that the process inherits from the host. It sees the certificates that they name. */
  readonly inherited: NodeJS.ProcessEnv
  /** False if the process may run setuid programs such as `sendmail`, which write to the host's files. */
  readonly isReadOnly: boolean
}

type Mount = readonly [source: string, target: string, type: string, options: string]

const SYSTEM_DIRECTORIES = [
  '/usr',
  '/bin',
  '/sbin',
  '/lib',
  '/lib32',
  '/lib64',
  '/etc',
  '/dev',
  '/sys',
  '/run',
  '/var/run',
  '/var/lock',
  '/var/cache/fontconfig',
  '/opt/muster',
]
const TRUST_VARIABLE = /(CA_CERTS|CA_BUNDLE|CAINFO|CAFILE|^SSL_CERT_(FILE|DIR)|^PIP_CERT)$/i
const PACKAGES = '/var/lib/dpkg'
const PACKAGE_DIRECTORY = '^/(opt|var/(lib|cache|spool))/[^/]+$'
/**
 * systemd exposes the command lines of all processes over D-Bus, and could start a process outside the
 * layer. So could a crontab.
 */
export const DBUS = '/run/dbus'
const HIDDEN_DIRECTORIES = ['/run/user', '/dev/mqueue', '/var/spool/cron', DBUS]
/** The size of /dev/shm, as a share of the host's memory. Docker's 64 MB are too little for Chromium. */
const SHM_SIZE = '25%'
/** No user of an application or a build has a lower ID. */
export const APPLICATION_UID_MIN = 60_001

/**
 * Returns the shell script that replaces the root directory. It must run in a new mount namespace.
 * @throws LaunchError if one of `hostPaths` is missing, or if an application could replace it
 */
export function buildEnterScript({
  applicationDirectory,
  own,
  hostPaths,
  inherited,
  isReadOnly,
}: HostView): string {
  for (const path of hostPaths ?? []) assertTrustedPath(resolve(path))
  const given = (hostPaths ?? []).map(path => resolve(path))
  const system = (hostPaths ? listSystemDirectories(isReadOnly) : listTopDirectories()).filter(path =>
    existsSync(path),
  )
  const certificates = listCertificatePaths(inherited)
  const visible = [...system, ...given].map(path => realpathSync(path))
  const hiddenCertificates = withoutNested([
    ...visible,
    ...certificates.map(path => realpathSync(path)),
  ]).filter(path => !visible.includes(path))
  const files = hiddenCertificates.filter(path => !statSync(path).isDirectory())
  const rootDevice = statSync('/').dev
  const bind = (path: string, isWritable: boolean): Mount => [
    path,
    path,
    'none',
    isWritable ? 'rbind' : 'rbind,ro',
  ]
  const fresh = (type: string, target: string, options: string): Mount => [
    type,
    target,
    type,
    `nosuid,nodev,${options}`,
  ]
  const mounts = [
    ...hiddenCertificates.map(path => bind(path, false)),
    // A disk that is mounted in one of these directories stays writable.
    ...withoutNested(system.map(path => realpathSync(path))).map(path =>
      bind(path, !isReadOnly || statSync(path).dev !== rootDevice),
    ),
    ...withoutNested(given.map(path => realpathSync(path))).map(path => bind(path, true)),
    fresh('proc', '/proc', 'noexec,hidepid=invisible'),
    ...['/dev/shm']
      .filter(existsSync)
      .map(path => fresh('tmpfs', realpathSync(path), `size=${SHM_SIZE}`)),
    ...HIDDEN_DIRECTORIES.filter(existsSync).map(path =>
      fresh('tmpfs', realpathSync(path), 'ro,mode=755'),
    ),
    ...Object.entries(own).map(([target, source]): Mount => [source, target, 'none', 'rbind']),
  ]
  // This directory is empty on the host, so the new root can be assembled there.
  const root = `${realpathSync(applicationDirectory)}/current`
  const outside = withoutNested([...system, ...given, ...certificates]).filter(path =>
    certificates.includes(path),
  )
  const links = withoutNested(
    [...system, ...given, ...outside, applicationDirectory].filter(path => realpathSync(path) !== path),
  )
  const escape = (path: string) =>
    path.replace(/[\s\\#]/g, each => `\\${each.charCodeAt(0).toString(8).padStart(3, '0')}`)
  const table = mounts.map(
    ([source, target, type, options]) =>
      `${escape(source)} ${escape(root + target)} ${type} ${options},X-mount.mkdir`,
  )
  const command = (program: string, ...args: string[]) =>
    [findSystemProgram(program), ...args].map(shellQuote).join(' ')
  return [
    'mask=$(umask); umask 022',
    command('mount', '-n', '-t', 'tmpfs', '-o', 'nosuid,nodev,mode=755,unbindable', 'tmpfs', root),
    command('mkdir', '-p', `${root}/.host`, ...[...links, ...files].map(path => root + dirname(path))),
    ...files.map(path => `: >${shellQuote(root + path)}`),
    ...links.map(path => command('ln', '-sT', realpathSync(path), root + path)),
    `printf '%s\\n' ${table.map(shellQuote).join(' ')} >${shellQuote(`${root}/.host/fstab`)}`,
    command('mount', '-n', '--all', '--fstab', `${root}/.host/fstab`),
    command('pivot_root', root, `${root}/.host`),
    'cd /; umask "$mask"',
    command('umount', '-n', '--lazy', '/.host'),
    'exec "$@"',
  ].join('\n')
}

function listSystemDirectories(isReadOnly: boolean): string[] {
  const isReadable = (path: string) =>
    ((statSync(path, { throwIfNoEntry: false })?.mode ?? 0) & 0o40_004) === 0o40_004
  const packages = listPackageDirectories()
  return [
    ...SYSTEM_DIRECTORIES,
    ...(isReadOnly ? packages.filter(isReadable) : [...packages, '/var/log']),
  ]
}

function listTopDirectories(): string[] {
  return readdirSync('/')
    .map(name => `/${name}`)
    .filter(
      path =>
        !['/home', '/root', '/proc'].includes(path) &&
        statSync(path, { throwIfNoEntry: false })?.isDirectory(),
    )
}

let packageDirectories: { readonly changedMs: number | undefined; readonly paths: string[] } | undefined

function listPackageDirectories(): string[] {
  const changedMs = statSync(`${PACKAGES}/status`, { throwIfNoEntry: false })?.mtimeMs
  if (packageDirectories === undefined || packageDirectories.changedMs !== changedMs) {
    const args = ['-rhsE', '--include=*.list', PACKAGE_DIRECTORY, `${PACKAGES}/info`]
    const { stdout } = spawnSync(findSystemProgram('grep'), args, { env: {}, encoding: 'utf8' })
    packageDirectories = { changedMs, paths: [...new Set(stdout.split('\n').filter(Boolean))] }
  }
  return packageDirectories.paths
}

/** Root mounts the path, so a symlink in it could open a directory that only root may enter. */
function assertTrustedPath(path: string): void {
  if (!existsSync(path)) throw new LaunchError(`host_paths: ${path} doesn't exist on this host`)
  const parent = findChangeableParent(path)
  if (parent !== undefined)
    throw new LaunchError(
      `host_paths: an application can change ${parent}. List that directory instead of ${path}`,
    )
}

function listCertificatePaths(variables: NodeJS.ProcessEnv): string[] {
  return Object.entries(variables)
    .flatMap(([name, value = '']) =>
      TRUST_VARIABLE.test(name) ? value.split(':') : (value.match(/(?<=\.trustStore=)\S+/g) ?? []),
    )
    .flatMap(path => (path.startsWith('/') && existsSync(path) ? resolve(path) : []))
    .filter(path => findChangeableParent(path) === undefined)
}

function findChangeableParent(path: string): string | undefined {
  for (const each of new Set([path, realpathSync(path)]))
    for (let parent = dirname(each); parent !== '/'; parent = dirname(parent)) {
      const { uid, gid, mode } = statSync(parent)
      if (uid >= APPLICATION_UID_MIN || mode & 0o002 || (gid >= APPLICATION_UID_MIN && mode & 0o020))
        return parent
    }
  return undefined
}

function withoutNested(paths: readonly string[]): string[] {
  return [...new Set(paths)].filter(path => !paths.some(other => path.startsWith(`${other}/`)))
}
