import { type FSWatcher, readFileSync, watch } from 'node:fs'

/**
 * Calls `onDeath` when the last process in a container's cgroup exits, which is about 70 ms before
 * Docker reports the exit. Does nothing if the agent can't see the cgroup.
 * @returns a function that stops watching
 */
export function watchCgroup(pid: number, onDeath: () => void): () => void {
  let watcher: FSWatcher | undefined
  try {
    const [, path] = /^0::(\/.+)$/m.exec(readProcessCgroups(pid)) ?? []
    // On hosts that use cgroups v1, the v2 hierarchy is mounted under `unified`.
    const file = ['/sys/fs/cgroup', '/sys/fs/cgroup/unified']
      .map(root => `${root}${path}/cgroup.events`)
      .find(canRead)
    if (path === undefined || file === undefined) return () => undefined
    const check = () => {
      if (isPopulated(file)) return
      watcher?.close()
      onDeath()
    }
    watcher = watch(file, { persistent: false }, check)
    watcher.on('error', () => watcher?.close())
    check()
  } catch {
    // Either the container has exited or the inotify limit was reached. Docker still reports the exit.
  }
  return () => watcher?.close()
}

/** Returns the cgroups of a process, one per line, or an empty string if there is no such process. */
export function readProcessCgroups(pid: number): string {
  try {
    return readFileSync(`/proc/${pid}/cgroup`, 'utf8')
  } catch {
    return ''
  }
}

function isPopulated(file: string): boolean {
  try {
    return /^populated 1$/m.test(readFileSync(file, 'utf8'))
  } catch {
    return false // Docker has deleted the cgroup.
  }
}

function canRead(file: string): boolean {
  try {
    return readFileSync(file).length > 0
  } catch {
    return false
  }
}
