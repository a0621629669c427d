import { readFileSync, readlinkSync } from 'node:fs'
import { type ProcessIdentity, processIds } from '../../base/tools/index.ts'

/**
 * HAProxy's workers. Old workers, which finish their connections after a reload, are included.
 */
export function workersOf(master: ProcessIdentity): number[] {
  const children = childrenOf(master.pid) ?? processIds()
  return children.filter(pid => parentOf(pid) === master.pid)
}

/**
 * The path of the program that a process runs. It ends in ` (deleted)` when the file was
 * replaced.
 */
export function programOf(identity: ProcessIdentity): string {
  return readlinkSync(`/proc/${identity.pid}/exe`)
}

/**
 * Undefined on a kernel without CONFIG_PROC_CHILDREN. Looking at every process instead takes 50
 * times as long.
 */
function childrenOf(pid: number): number[] | undefined {
  try {
    return readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8')
      .split(' ')
      .filter(Boolean)
      .map(Number)
  } catch {
    return undefined
  }
}

function parentOf(pid: number): number | undefined {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, 'utf8')
    const [state, parent] = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
    return state === 'Z' ? undefined : Number(parent)
  } catch {
    return undefined // it has ended
  }
}
