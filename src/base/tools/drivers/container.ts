import { readFileSync } from 'node:fs'

/**
 * Matches the init programs used in containers, which start the container's command and exit when it
 * does.
 */
const INIT = /^(tini|docker-init|catatonit|dumb-init)$/
/**
 * Extracts the container's ID from `/proc/self/mountinfo`. Container runtimes mount /etc/hostname from
 * a directory that is named after the ID.
 */
const CONTAINER_ID = /\/([0-9a-f]{64})\/(?:userdata\/)?hostname /

/**
 * Returns true if this is the main process of a container, which means that the container stops when
 * this process exits.
 */
export function isContainerMainProcess(): boolean {
  return process.pid === 1 || INIT.test(readText(`/proc/${process.ppid}/comm`).trim())
}

export function isRoot(): boolean {
  return process.getuid?.() === 0
}

/**
 * Returns the host name. In a container, it appends the first four characters of the container's ID,
 * because several containers can have the same `hostname`.
 */
export function makeHostNameUnique(
  hostName: string,
  mounts = readText('/proc/self/mountinfo'),
): string {
  const id = CONTAINER_ID.exec(mounts)?.[1]
  return id === undefined || id.startsWith(hostName) ? hostName : `${hostName}-${id.slice(0, 4)}`
}

/** True if `makeHostNameUnique` could have made `name` from `hostName`, such as `s2-e8ec` from `s2`. */
export function isDerivedFromHostName(name: string, hostName: string): boolean {
  return name.startsWith(hostName) && /^-[0-9a-f]{4}$/.test(name.slice(hostName.length))
}

/**
 * A kind of storage whose files don't persist: a tmpfs, a container's writable layer, or an anonymous
 * Docker volume.
 */
export type TemporaryStorage = 'memory' | 'container' | 'anonymous-volume'

/**
 * Returns the kind of temporary storage that a directory is on. See proc_pid_mountinfo(5).
 * @returns undefined if the storage is permanent, or if its kind is not known
 */
export function detectTemporaryStorage(
  directory: string,
  mounts = readText('/proc/self/mountinfo'),
): TemporaryStorage | undefined {
  const enclosingMounts = mounts
    .split('\n')
    .map(line => {
      const [, , , root = '', point = '?'] = line.split(' ')
      return { root, point: point.replaceAll('\\040', ' '), type: / - (\S+)/.exec(line)?.[1] }
    })
    .filter(({ point }) => point === '/' || `${directory}/`.startsWith(`${point}/`))
  // The innermost mount applies. If two mounts have the same mount point, the later one hides the
  // earlier one.
  const mount = enclosingMounts.toSorted((a, b) => a.point.length - b.point.length).at(-1)
  if (mount?.type === 'tmpfs' || mount?.type === 'ramfs') return 'memory'
  if (/\/volumes\/[0-9a-f]{64}\/_data$/.test(mount?.root ?? '')) return 'anonymous-volume'
  return mount?.point === '/' && CONTAINER_ID.test(mounts) ? 'container' : undefined
}

function readText(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return ''
  }
}
