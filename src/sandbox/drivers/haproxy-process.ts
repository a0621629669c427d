import { readFileSync, readlinkSync } from 'node:fs'
import { type ProcessIdentity, listProcessIds } from '../../base/tools/index.ts'

/**
 * Returns the PIDs of HAProxy's workers, including old workers that are finishing their connections
 * after a reload.
 */
export function listWorkerPids(master: ProcessIdentity): number[] {
  const children = readChildPids(master.pid) ?? listProcessIds()
  return children.filter(pid => readParentPid(pid) === master.pid)
}

/**
 * Returns the path of a process's executable. The path ends in ` (deleted)` if the file was replaced.
 */
export function readExecutablePath(identity: ProcessIdentity): string {
  return readlinkSync(`/proc/${identity.pid}/exe`)
}

/**
 * Returns the PIDs of a process's children, or undefined on a kernel without CONFIG_PROC_CHILDREN. The
 * fallback, scanning all processes, takes 50 times as long.
 */
function readChildPids(pid: number): number[] | undefined {
  try {
    return readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8')
      .split(' ')
      .filter(Boolean)
      .map(Number)
  } catch {
    return undefined
  }
}

function readParentPid(pid: number): number | undefined {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, 'utf8')
    const [state, parent] = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
    return state === 'Z' ? undefined : Number(parent)
  } catch {
    return undefined // The process has exited.
  }
}
