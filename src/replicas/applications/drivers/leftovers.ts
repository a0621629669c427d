/**
 * Finds the processes that use a writable layer. Each layer has its own group ID, which its processes
 * run with and can't change. This method also works on hosts without systemd slices.
 */
import { readFileSync, statSync } from 'node:fs'
import { findAccount, listProcessIds, tryProcAccess } from '../../../base/tools/index.ts'
import { LAYER_GIDS } from '../../../host/supervisor/index.ts'

const DEPTH_MAX = 100

interface Credentials {
  readonly parent: number
  readonly uid: number
  readonly gid: number
}

/** Returns the primary group IDs of all running processes. */
export function gidsInUse(): Set<number> {
  return new Set([...readAllProcesses().values()].map(({ gid }) => gid))
}

/**
 * Kills the processes that an application's previous releases left running. A process is spared if one
 * of its ancestors, other than init, runs as the root user. This protects commands that were started
 * with `muster run`, for example.
 * @param userName the application's user
 * @param layers the writable layers whose processes must keep running
 */
export function killLeftoverProcesses(userName: string, layers: readonly string[]): void {
  const user = findAccount(userName)?.uid
  if (user === undefined) return
  const kept = layers.map(layer => statSync(layer).gid)
  const all = readAllProcesses()
  const isWaitedFor = ({ parent }: Credentials, depth = 0): boolean => {
    const above = parent > 1 && depth < DEPTH_MAX ? all.get(parent) : undefined
    return above !== undefined && (above.uid === 0 || isWaitedFor(above, depth + 1))
  }
  for (const [pid, credentials] of all)
    if (
      runsInWritableLayer(credentials, user) &&
      !kept.includes(credentials.gid) &&
      !isWaitedFor(credentials)
    )
      kill(pid)
}

/**
 * Kills a user's processes in all writable layers. A child process that is forked during the call is
 * missed.
 * @returns false if there were no processes to kill
 */
export function killProcessesInLayers(uid: number): boolean {
  const layerProcesses = [...readAllProcesses()].filter(([, found]) => runsInWritableLayer(found, uid))
  for (const [pid] of layerProcesses) kill(pid)
  return layerProcesses.length > 0
}

/**
 * Returns true if a process runs as `user` in a writable layer, which its group ID shows. The user ID
 * alone isn't enough, because a process in a container can have the same user ID.
 */
function runsInWritableLayer({ uid, gid }: Credentials, user: number): boolean {
  return uid === user && gid >= LAYER_GIDS.first && gid <= LAYER_GIDS.last
}

function kill(pid: number): void {
  tryProcAccess(false, () => process.kill(pid, 'SIGKILL'))
}

function readAllProcesses(): Map<number, Credentials> {
  const all = new Map<number, Credentials>()
  for (const pid of listProcessIds()) {
    const status = tryProcAccess('', () => readFileSync(`/proc/${pid}/status`, 'utf8'))
    const field = (name: string) => Number(new RegExp(`^${name}:\\s+(\\d+)`, 'm').exec(status)?.[1])
    // A process whose main thread has exited looks like a zombie, even though its other threads are
    // still running.
    const isAlive = status !== '' && (!/^State:\s+[ZX]/m.test(status) || field('Threads') > 1)
    if (isAlive) all.set(pid, { parent: field('PPid'), uid: field('Uid'), gid: field('Gid') })
  }
  return all
}
