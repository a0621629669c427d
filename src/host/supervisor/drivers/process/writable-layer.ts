/**
 * A writable layer gives a process a folder of its own on top of files that it cannot change, as Docker does
 * for a container (docs/decisions/0059). Only root can enter the folder of a layer. It has:
 *
 *     current/app    the files: an overlay, or a copy where overlayfs is missing
 *     current/home   HOME
 *     current/tmp    TMPDIR
 *     lower, files, work    the overlay's folders. With a copy, `files` is a link to it
 *     data           optional: hides the application's own data
 *
 * The process sees `current` in a mount namespace of its own, two levels above the layer. So all layers of an
 * application have the same path, and a process reaches only its own.
 */
import { execFileSync } from 'node:child_process'
import { existsSync, realpathSync, statSync } from 'node:fs'
import { resolve } from 'node:path'
import { systemProgram } from '../../../../base/tools/index.ts'

const MOUNT_MS = 30_000
const MOUNT = `mountpoint -q "$0/current/app" ||
  mount -t overlay -o "nosuid,nodev,lowerdir=$0/lower,upperdir=$0/files,workdir=$0/work" overlay "$0/current/app"`
const ENTER = `"$0" -n --rbind "$1/current" "$2/current" && { [ ! -d "$1/data" ] || "$0" -n --bind "$1/data" "$2/data"; } &&
  shift 2 && exec "$@"`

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
export function enterLayer(path: string): EnteredLayer {
  const [layer, folder] = [realpathSync(path), resolve(path, '../..')]
  mountLayer(layer)
  const unshare = [systemProgram('unshare'), '--mount', '--propagation=slave']
  return {
    command: [...unshare, '/bin/sh', '-c', ENTER, systemProgram('mount'), layer, folder],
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
