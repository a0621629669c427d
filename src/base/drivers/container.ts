import { readFileSync } from 'node:fs'

/** Programs that start the container's command, and end with it. */
const INIT = /^(tini|docker-init|catatonit|dumb-init)$/

/** True if this process is the command of a container, which ends with it. */
export function isMainOfContainer(): boolean {
  return process.pid === 1 || INIT.test(readText(`/proc/${process.ppid}/comm`).trim())
}

export function isRoot(): boolean {
  return process.getuid?.() === 0
}

/** Returns the name of this host. In a container, it is unique even if several have one `hostname`. */
export function uniqueHostName(hostName: string, mounts = readText('/proc/self/mountinfo')): string {
  // Engines mount /etc/hostname from the folder of the container, whose name is its id.
  const id = /\/([0-9a-f]{64})\/(?:userdata\/)?hostname /.exec(mounts)?.[1]
  return id === undefined || id.startsWith(hostName) ? hostName : `${hostName}-${id.slice(0, 4)}`
}

function readText(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return ''
  }
}
