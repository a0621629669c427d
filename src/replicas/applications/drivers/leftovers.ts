/** Finds the processes of writable layers by their group, which a process cannot leave. That also works on a host without slices. */
import { readFileSync, statSync } from 'node:fs'
import { findAccount, processIds, readProc } from '../../../base/tools/index.ts'
import { LAYER_GIDS } from '../../../host/supervisor/index.ts'

const DEPTH_MAX = 100

interface Credentials {
  readonly parent: number
  readonly uid: number
  readonly gid: number
}

/** Returns the primary groups of all processes. */
export function gidsInUse(): Set<number> {
  return new Set([...allProcesses().values()].map(({ gid }) => gid))
}

/**
 * Kills what the former releases of an application have left running. A process that root still waits for
 * runs on, such as that of `muster run`.
 * @param userName the application's user
 * @param layers the writable layers whose processes run on
 */
export function killLeftovers(userName: string, layers: readonly string[]): void {
  const user = findAccount(userName)?.uid
  if (user === undefined) return
  const kept = layers.map(layer => statSync(layer).gid)
  const all = allProcesses()
  const isWaitedFor = ({ parent }: Credentials, depth = 0): boolean => {
    const above = parent > 1 && depth < DEPTH_MAX ? all.get(parent) : undefined
    return above !== undefined && (above.uid === 0 || isWaitedFor(above, depth + 1))
  }
  for (const [pid, found] of all)
    if (isInLayer(found, user) && !kept.includes(found.gid) && !isWaitedFor(found)) kill(pid)
}

/** Kills the processes in all layers of a user. A child that is forked meanwhile escapes. @returns false if there was none */
export function killInLayers(user: number): boolean {
  const own = [...allProcesses()].filter(([, found]) => isInLayer(found, user))
  for (const [pid] of own) kill(pid)
  return own.length > 0
}

/** The user's id alone says nothing, because an image can have the same one. */
function isInLayer({ uid, gid }: Credentials, user: number): boolean {
  return uid === user && gid >= LAYER_GIDS.first && gid <= LAYER_GIDS.last
}

function kill(pid: number): void {
  readProc(false, () => process.kill(pid, 'SIGKILL'))
}

function allProcesses(): Map<number, Credentials> {
  const all = new Map<number, Credentials>()
  for (const pid of processIds()) {
    const status = readProc('', () => readFileSync(`/proc/${pid}/status`, 'utf8'))
    const field = (name: string) => Number(new RegExp(`^${name}:\\s+(\\d+)`, 'm').exec(status)?.[1])
    // A process whose first thread has ended looks like a zombie.
    const isAlive = status !== '' && (!/^State:\s+[ZX]/m.test(status) || field('Threads') > 1)
    if (isAlive) all.set(pid, { parent: field('PPid'), uid: field('Uid'), gid: field('Gid') })
  }
  return all
}
