/**
 * A writable layer gives a process its own writable directory on top of files that it can't change, as
 * Docker does for a container (docs/decisions/0059). Only root can enter a layer's directory,
 * `APPLICATION/layers/ID`, which contains:
 * - `current/app`: the application's files, as an overlay, or as a copy if overlayfs isn't available.
 * - `current/home`: the process's HOME.
 * - `current/tmp`: the process's TMPDIR, /tmp and /var/tmp.
 * - `lower`, `files` and `work`: the overlay's directories. With a copy, `files` is a link to that
 *   copy.
 * - `data` (optional): hides the application's real data.
 *
 * The process runs in its own mount namespace, where the layer's `current` is mounted at
 * `APPLICATION/current`. All processes of an application therefore use the same path, but each can only
 * reach its own layer. `host-view.ts` decides what else the namespace contains.
 */
import { execFileSync } from 'node:child_process'
import {
  chownSync,
  existsSync,
  lstatSync,
  mkdirSync,
  realpathSync,
  statfsSync,
  statSync,
} from 'node:fs'
import { basename, dirname, resolve } from 'node:path'
import { findSystemProgram } from '../../../../base/tools/index.ts'
import { buildEnterScript, DBUS } from './host-view.ts'

/**
 * The range of group IDs for writable layers. These groups have no names, and Debian doesn't allocate
 * their IDs. A layer that must not reach the cloud metadata service gets an ID from
 * `firstWithoutMetadata` upward. The firewall blocks sockets with those group IDs, so it doesn't need a
 * list of releases or builds.
 */
export const LAYER_GIDS = { first: 60_400, firstWithoutMetadata: 60_578, last: 61_183 }

/** The host directories that every user can write to. */
const TEMPORARY_DIRECTORIES = ['/tmp', '/var/tmp', '/run/lock']
const PHP_SESSIONS = '/var/lib/php/sessions'

const MOUNT_MS = 30_000
const MOUNT = `mountpoint -q "$0/current/app" ||
  mount -t overlay -o "nosuid,nodev,lowerdir=$0/lower,upperdir=$0/files,workdir=$0/work" overlay "$0/current/app"`

interface LayerUser {
  readonly uid: number
  /**
   * False if the process may run setuid programs such as `sendmail`, which need to write to the host's
   * files.
   */
  readonly noNewPrivileges: boolean
  readonly hostPaths: readonly string[] | undefined
  readonly inherited: NodeJS.ProcessEnv
}

interface EnteredLayer {
  /** The command prefix that enters the layer. It must be run as root. */
  readonly command: readonly string[]
  /**
   * The process's primary group. Each layer has a different group, so that the kernel prevents one
   * layer's processes from accessing the memory, environment variables and directories of another's
   * (ptrace(2), "access mode checking").
   */
  readonly gid: number
  readonly env: { readonly HOME: string; readonly TMPDIR: string }
}

/**
 * Returns the command prefix, group and environment variables needed to run a command in a layer. Also
 * mounts the layer if it isn't mounted yet, for example after a reboot.
 * @throws any error from `mountLayer` or `buildEnterScript`
 */
export function enterLayer(path: string, user: LayerUser): EnteredLayer {
  const layer = realpathSync(path)
  const applicationDirectory = resolve(path, '../..')
  mountLayer(layer)
  tryCreateDirectory(DBUS, 0o755) // Create it so it can be hidden, in case apt installs D-Bus later.
  const script = buildEnterScript({
    applicationDirectory,
    own: listOwnDirectories(layer, realpathSync(applicationDirectory), user.uid),
    hostPaths: user.hostPaths,
    inherited: user.inherited,
    isReadOnly: user.noNewPrivileges,
  })
  const unshare = [findSystemProgram('unshare'), '--mount', '--ipc', '--propagation=slave']
  return {
    command: [...unshare, '/bin/sh', '-ec', script, 'muster'],
    gid: statSync(layer).gid,
    env: {
      HOME: `${applicationDirectory}/current/home`,
      TMPDIR: `${applicationDirectory}/current/tmp`,
    },
  }
}

/**
 * Mounts a layer's overlay file system. Does nothing if it is already mounted, or if the layer uses a
 * plain copy of the files instead. The overlay is mounted in the namespace of PID 1, because systemd
 * gives each agent a new mount namespace and an overlay must only be mounted once.
 * @throws an error that includes the error output of `mount`
 */
export function mountLayer(layer: string): void {
  if (!existsSync(`${layer}/work`) || statSync(`${layer}/current/app`).dev !== statSync(layer).dev)
    return
  const args = ['--target=1', '--mount', 'flock', layer, 'sh', '-c', MOUNT, layer]
  try {
    const env = { PATH: '/usr/bin:/bin:/usr/sbin:/sbin' }
    execFileSync(findSystemProgram('nsenter'), args, { env, stdio: 'pipe', timeout: MOUNT_MS })
  } catch (cause) {
    const errorOutput = String((cause as { stderr?: Buffer }).stderr ?? cause).trim()
    throw new Error(`cannot mount ${layer}: ${errorOutput}`, { cause })
  }
}

/**
 * Returns the /dev/shm usage of a process in a layer. Returns undefined if the process has exited, or
 * if it shares the host's /dev/shm.
 */
export function readSharedMemoryUsage(pid: number): { usedBytes: number; isFull: boolean } | undefined {
  try {
    const directory = `/proc/${pid}/root/dev/shm`
    if (statSync(directory).dev === statSync('/dev/shm').dev) return undefined
    const { blocks, bfree, bsize } = statfsSync(directory)
    return { usedBytes: (blocks - bfree) * bsize, isFull: bfree < blocks / 100 }
  } catch {
    return undefined
  }
}

/**
 * Returns the path of the directory for an application's PHP sessions, and creates its parent if
 * necessary. The sessions survive a deploy, and Debian's timer deletes the expired ones. Returns
 * undefined if PHP isn't installed, or if another user has already created the parent directory.
 */
export function resolvePhpSessionsDirectory(application: string): string | undefined {
  const parent = `${PHP_SESSIONS}/muster`
  if (!existsSync(PHP_SESSIONS)) return undefined
  tryCreateDirectory(parent, 0o700)
  const stats = lstatSync(parent, { throwIfNoEntry: false })
  return stats?.isDirectory() && stats.uid === 0 ? `${parent}/${application}` : undefined
}

/**
 * Maps the paths that a process writes to, to the directories behind them. A temporary directory that
 * contains the layer itself isn't replaced.
 */
function listOwnDirectories(layer: string, application: string, uid: number): Record<string, string> {
  const tmp = `${layer}/current/tmp`
  const temporary = TEMPORARY_DIRECTORIES.filter(existsSync).map(path => realpathSync(path))
  return {
    ...Object.fromEntries(temporary.map(path => [path, layer.startsWith(`${path}/`) ? path : tmp])),
    ...(existsSync(PHP_SESSIONS) && {
      [realpathSync(PHP_SESSIONS)]: prepareSessionsDirectory(layer, uid) ?? tmp,
    }),
    [`${application}/current`]: `${layer}/current`,
    [`${application}/data`]: `${existsSync(`${layer}/data`) ? layer : application}/data`,
  }
}

function prepareSessionsDirectory(layer: string, uid: number): string | undefined {
  // Builds must not see the application's PHP sessions. A build's layer is the only kind of layer that
  // has a `data` directory.
  if (existsSync(`${layer}/data`)) return undefined
  const directory = resolvePhpSessionsDirectory(basename(dirname(dirname(layer))))
  if (directory === undefined || !tryCreateDirectory(directory, 0o700)) return undefined
  chownSync(directory, uid, 0)
  return directory
}

/**
 * Creates a directory, and returns false if that fails. It doesn't throw, because a full disk must not
 * prevent a service from starting.
 */
function tryCreateDirectory(path: string, mode: number): boolean {
  try {
    mkdirSync(path, { recursive: true, mode })
    return true
  } catch {
    return false
  }
}
