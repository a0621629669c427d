import { readdirSync } from 'node:fs'
import { type Clock, isAlive, type ProcessIdentity, sleep } from '../../base/tools/index.ts'

/**
 * The time that HAProxy needs to notice that the kernel closed a killed process's sockets. Until then,
 * HAProxy on a busy machine may still send a request to one of those sockets. Such a request counts as
 * having been in flight at the time of the kill.
 */
const SOCKET_CLOSE_DELAY_MS = 20

/** Waits until killed processes are gone and their peers have noticed. */
export async function waitUntilGone(
  clock: Clock,
  identities: readonly ProcessIdentity[],
): Promise<void> {
  while (identities.some(identity => isAlive(identity) || hasOtherThreads(identity.pid)))
    await sleep(clock, 2)
  await sleep(clock, SOCKET_CLOSE_DELAY_MS)
}

/**
 * Returns true if the process still has other threads. They can keep its sockets open while the main
 * thread is already a zombie.
 */
function hasOtherThreads(pid: number): boolean {
  try {
    return readdirSync(`/proc/${pid}/task`).length > 1
  } catch {
    return false // The process has exited.
  }
}
