import { readdirSync } from 'node:fs'
import { type Clock, isAlive, type ProcessIdentity, sleep } from '../../base/tools/index.ts'

/**
 * Time for HAProxy to notice that the kernel has closed a killed process's sockets. On a busy
 * machine it may still send a request on one of them. Such a request counts as in flight at the
 * kill.
 */
const NEWS_MS = 20

/** Waits until killed processes are gone and their peers have noticed. */
export async function untilGone(clock: Clock, identities: readonly ProcessIdentity[]): Promise<void> {
  while (identities.some(identity => isAlive(identity) || hasThreads(identity.pid)))
    await sleep(clock, 2)
  await sleep(clock, NEWS_MS)
}

/**
 * Whether other threads still hold the process's sockets open. The first thread is a zombie
 * then.
 */
function hasThreads(pid: number): boolean {
  try {
    return readdirSync(`/proc/${pid}/task`).length > 1
  } catch {
    return false // the process has ended
  }
}
