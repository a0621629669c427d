/**
 * A writable layer gives a process a folder of its own on top of files that it cannot change, as Docker does
 * for a container (docs/decisions/0059). Only root can enter the folder of a layer. It has:
 *
 *     current/app    the files: an overlay, or a copy where overlayfs is missing
 *     current/home   HOME
 *     current/tmp    TMPDIR, /tmp and /var/tmp
 *     lower, files, work    the overlay's folders. With a copy, `files` is a link to it
 *     data           optional: hides the application's own data
 *
 * The process sees `current` in a mount namespace of its own, two levels above the layer. So all layers of an
 * application have the same path, and a process reaches only its own. That namespace also hides what a default
 * container hides (docs/decisions/0072).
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
import { shellQuote, systemProgram } from '../../../../base/tools/index.ts'

/**
 * The groups of writable layers. They have no names, and Debian does not give them away. The firewall knows a socket's
 * group. It refuses a cloud's metadata service from `firstWithoutMetadata` on, so it needs no list of releases or builds.
 */
export const LAYER_GIDS = { first: 60_400, firstWithoutMetadata: 60_578, last: 61_183 }

/** Each user can write into these folders of a host. */
const TEMPORARY = ['/tmp', '/var/tmp', '/run/lock']
/** Over D-Bus, systemd shows the command lines of all processes. It and cron would start a process outside of the layer. */
const DBUS = '/run/dbus'
const HIDDEN = ['/home', '/root', '/run/user', '/dev/mqueue', '/var/spool/cron', DBUS]
const PHP_SESSIONS = '/var/lib/php/sessions'
/** A share of the host's memory. Docker's 64 MB are too few for Chromium. */
const SHM_SIZE = '25%'

const MOUNT_MS = 30_000
const MOUNT = `mountpoint -q "$0/current/app" ||
  mount -t overlay -o "nosuid,nodev,lowerdir=$0/lower,upperdir=$0/files,workdir=$0/work" overlay "$0/current/app"`

interface LayerUser {
  readonly uid: number
  /** False if it may run a setuid program, such as `sendmail`. That one must write to the host's files. */
  readonly noNewPrivileges: boolean
}

interface EnteredLayer {
  /** A command prefix for root. */
  readonly command: readonly string[]
  /**
   * The process's primary group. Each layer has its own, because the kernel then keeps the processes of one
   * layer from the memory, the variables and the folders of another (ptrace(2), "access mode checking").
   */
  readonly gid: number
  readonly env: { readonly HOME: string; readonly TMPDIR: string }
}

/** Returns what runs a command in a layer. Mounts the layer, as it must after a boot. @throws the errors of `mountLayer` */
export function enterLayer(path: string, user: LayerUser): EnteredLayer {
  const [layer, folder] = [realpathSync(path), resolve(path, '../..')]
  mountLayer(layer)
  const mounts = [
    ['--rbind', `${layer}/current`, `${folder}/current`],
    ['--rbind', `${existsSync(`${layer}/data`) ? layer : folder}/data`, `${folder}/data`],
    ...hidingMounts(layer, user),
  ]
  const lines = mounts.map(words => [systemProgram('mount'), '-n', ...words].map(shellQuote).join(' '))
  const unshare = [systemProgram('unshare'), '--mount', '--ipc', '--propagation=slave']
  return {
    command: [...unshare, '/bin/sh', '-ec', [...lines, 'exec "$@"'].join('\n'), 'muster'],
    gid: statSync(layer).gid,
    env: { HOME: `${folder}/current/home`, TMPDIR: `${folder}/current/tmp` },
  }
}

/**
 * Mounts the overlay of a layer, unless it is mounted or a copy. systemd gives each agent a new mount namespace,
 * and an overlay must be mounted only once. So this mounts it in the namespace of process 1.
 * @throws an error with the words of `mount`
 */
export function mountLayer(layer: string): void {
  if (!existsSync(`${layer}/work`) || statSync(`${layer}/current/app`).dev !== statSync(layer).dev)
    return
  const args = ['--target=1', '--mount', 'flock', layer, 'sh', '-c', MOUNT, layer]
  try {
    const env = { PATH: '/usr/bin:/bin:/usr/sbin:/sbin' }
    execFileSync(systemProgram('nsenter'), args, { env, stdio: 'pipe', timeout: MOUNT_MS })
  } catch (cause) {
    const words = String((cause as { stderr?: Buffer }).stderr ?? cause).trim()
    throw new Error(`cannot mount ${layer}: ${words}`, { cause })
  }
}

/** Reads the /dev/shm of a process in a layer. Undefined if the process has ended, or has the folder of the host. */
export function sharedMemoryOf(pid: number): { usedBytes: number; isFull: boolean } | undefined {
  try {
    const folder = `/proc/${pid}/root/dev/shm`
    if (statSync(folder).dev === statSync('/dev/shm').dev) return undefined
    const { blocks, bfree, bsize } = statfsSync(folder)
    return { usedBytes: (blocks - bfree) * bsize, isFull: bfree < blocks / 100 }
  } catch {
    return undefined
  }
}

/**
 * Returns the folder with an application's sessions of PHP. They outlast a deploy, and Debian's timer deletes the
 * expired ones. Undefined if the host has no PHP, or if another user has taken the name.
 */
export function sessionsFolderOf(application: string): string | undefined {
  const all = `${PHP_SESSIONS}/muster`
  if (!existsSync(PHP_SESSIONS)) return undefined
  makeFolder(all, 0o700)
  const found = lstatSync(all, { throwIfNoEntry: false })
  return found?.isDirectory() && found.uid === 0 ? `${all}/${application}` : undefined
}

/** Returns the arguments of `mount` that hide the host and the neighbours. A folder with Muster's own state must stay. */
function hidingMounts(layer: string, { uid, noNewPrivileges }: LayerUser): string[][] {
  makeFolder(DBUS, 0o755) // apt may install D-Bus while the process runs
  const present = (...folders: string[]) =>
    folders.filter(folder => existsSync(folder) && !layer.startsWith(`${realpathSync(folder)}/`))
  const tmp = `${layer}/current/tmp`
  const fresh = (type: string, options: string) => ['-t', type, '-o', `nosuid,nodev,${options}`, type]
  return [
    [...fresh('proc', 'noexec,hidepid=invisible'), '/proc'],
    ...present('/dev/shm').map(folder => [...fresh('tmpfs', `size=${SHM_SIZE}`), folder]),
    ...present(...HIDDEN).map(folder => [...fresh('tmpfs', 'ro,mode=755'), folder]),
    ...present(...TEMPORARY).map(folder => ['--bind', tmp, folder]),
    ...present(PHP_SESSIONS).map(folder => ['--bind', ownSessions(layer, uid) ?? tmp, folder]),
    // This changes no other mount, so a disk that the operator has mounted for the application stays writable.
    ...(noNewPrivileges ? [['-o', 'remount,bind,ro', '/']] : []),
  ]
}

function ownSessions(layer: string, uid: number): string | undefined {
  if (existsSync(`${layer}/data`)) return undefined // a build gets no data
  const folder = sessionsFolderOf(basename(dirname(dirname(layer))))
  if (folder === undefined || !makeFolder(folder, 0o700)) return undefined
  chownSync(folder, uid, 0)
  return folder
}

/** Returns false if the folder cannot be made. A full disk must not keep a service from starting. */
function makeFolder(path: string, mode: number): boolean {
  try {
    mkdirSync(path, { recursive: true, mode })
    return true
  } catch {
    return false
  }
}
