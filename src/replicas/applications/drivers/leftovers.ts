/** Finds the processes of writable layers by their group, which a process cannot leave. */
import { readFileSync, statSync } from 'node:fs'
import { processIds, readProc } from '../../../base/tools/index.ts'

/** The groups of writable layers. They have no names. Neither Debian nor systemd gives these ids away. */
export const LAYER_GIDS = { first: 60_578, last: 61_183 }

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
 * @param data the application's data folder, which tells its user
 * @param layers the writable layers whose processes run on
 */
export function killLeftovers(data: string, layers: readonly string[]): void {
  const user = statSync(data, { throwIfNoEntry: false })?.uid
  if (user === undefined) return
  const kept = layers.map(layer => statSync(layer).gid)
  const all = allProcesses()
  const isWaitedFor = ({ parent }: Credentials, depth = 0): boolean => {
    const above = parent > 1 && depth < DEPTH_MAX ? all.get(parent) : undefined
    return above !== undefined && (above.uid === 0 || isWaitedFor(above, depth + 1))
  }
  for (const [pid, found] of all) {
    const { uid, gid } = found
    const isOfLayer = uid === user && gid >= LAYER_GIDS.first && gid <= LAYER_GIDS.last
    if (isOfLayer && !kept.includes(gid) && !isWaitedFor(found)) kill(pid)
  }
}

/** Kills the processes that a user has now. A child that is forked meanwhile escapes. @returns their number */
export function killProcessesOf(user: number): number {
  const own = [...allProcesses()].filter(([, { uid }]) => uid === user)
  for (const [pid] of own) kill(pid)
  return own.length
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
