import { type FSWatcher, readFileSync, watch } from 'node:fs'

/**
 * Calls `onDeath` when the last process in a container's cgroup has ended. That is 70 ms before the
 * engine reports the end. Does nothing if the agent cannot see the cgroup.
 * @returns a function that ends the watch
 */
export function watchCgroup(pid: number, onDeath: () => void): () => void {
  let watcher: FSWatcher | undefined
  try {
    const [, path] = /^0::(\/.+)$/m.exec(cgroupOf(pid)) ?? []
    // With version 1 of cgroups, the tree of version 2 is beside it.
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
    // The container has ended, or the limit for inotify is reached. The engine still tells its end.
  }
  return () => watcher?.close()
}

/** Returns the cgroups of a process, one in each line. Empty if there is no such process. */
export function cgroupOf(pid: number): string {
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
    return false // the engine has deleted the cgroup
  }
}

function canRead(file: string): boolean {
  try {
    return readFileSync(file).length > 0
  } catch {
    return false
  }
}
